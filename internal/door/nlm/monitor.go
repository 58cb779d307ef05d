package nlm

import (
	"context"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// serveMonitor dispatches a call of the NSM program. It acts on SM_NOTIFY, and refuses to monitor hosts for
// other programs.
func (d *Door) serveMonitor(_ context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	refused := nlm.MonRes{Failed: true, State: d.state}
	switch r.Procedure {
	case nlm.ProcRestarted:
		if n := nlm.ReadNotify(&r.Args); r.Args.End() == nil {
			d.hostRestarted(r.Client.Addr(), n.Name, n.State)
		}
	case nlm.ProcStat:
		r.Args.String(nlm.MaxName)
		r.Results = refused.Append(r.Results)
	case nlm.ProcMon:
		nlm.ReadMon(&r.Args)
		r.Results = refused.Append(r.Results)
	case nlm.ProcUnmon:
		nlm.ReadMonitored(&r.Args)
		r.Results = xdr.AppendUint32(r.Results, d.state)
	case nlm.ProcUnmonAll:
		nlm.ReadCallback(&r.Args)
		r.Results = xdr.AppendUint32(r.Results, d.state)
	default:
		return rpcmsg.ProcUnavail
	}
	if r.Args.End() != nil {
		return rpcmsg.GarbageArgs
	}
	return rpcmsg.Success
}

// notify sends SM_NOTIFY to a host until it responds or has nothing left to reclaim.
func (d *Door) notify(h *host) {
	h.mu.Lock()
	to := h.peer
	h.mu.Unlock()
	_, name := d.callerFor(&to)
	n := nlm.Notify{Name: name, State: d.state}
	c := rpcmsg.Call{Program: nlm.MonitorProgram, Version: nlm.MonitorVersion, Procedure: nlm.ProcRestarted}
	for pause := time.Second; ; pause = min(2*pause, 15*time.Second) {
		_, err := d.callProgram(d.ctx, to, c, n.Append(nil))
		if err == nil || d.ctx.Err() != nil {
			return
		}
		d.o.Log.Debug("nlm: cannot notify a client of the restart; retrying", "client", h.addr, "err", err)
		if clock.Sleep(d.ctx, d.o.Clock, pause) != nil {
			return
		}
		if d.grace.pendingFor(h.hostKey) == nil {
			d.o.Log.Info("nlm: could not notify a client of the restart within the grace period: it has lost its locks",
				"client", h.addr, "name", h.name, "err", err)
			return
		}
	}
}

// monitor is a client of the machine's own status monitor (rpc.statd). If one is running, it receives the
// clients' SM_NOTIFY calls instead of this door, and passes them on through a callback.
type monitor struct {
	at atomic.Pointer[netip.AddrPort]
}

// UseMonitor delegates the monitoring of current and future lock holders to the status monitor at the given
// address. With the zero address, the door relies on its own NSM program.
func (d *Door) UseMonitor(at netip.AddrPort) {
	if !at.IsValid() {
		d.monitor.at.Store(nil)
		return
	}
	if was := d.monitor.at.Swap(&at); was != nil && *was == at {
		return
	}
	for _, h := range d.allHosts() {
		h.mu.Lock()
		if h.record.Version != 0 {
			if err := d.monitor.watch(d.ctx, h); err != nil {
				d.o.Log.Warn("nlm: restarts of clients will not be reported", "client", h.addr, "err", err)
			}
		}
		h.mu.Unlock()
	}
}

// callback returns the procedure that the status monitor calls when a host restarts.
func callback() nlm.Callback {
	return nlm.Callback{Host: "localhost", Program: nlm.Program, Version: nlm.Version3, Procedure: nlm.ProcNotify}
}

// watch sends SM_MON for a host, if the machine has a status monitor. REQUIRES h.mu.
func (m *monitor) watch(ctx context.Context, h *host) error {
	at := m.at.Load()
	if at == nil {
		return nil
	}
	mon := nlm.Mon{Monitored: nlm.Monitored{Name: h.addr.String(), Callback: callback()}, Priv: h.hash()}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	header := rpcmsg.Call{Program: nlm.MonitorProgram, Version: nlm.MonitorVersion, Procedure: nlm.ProcMon}
	res, err := oncrpc.Caller{Reserved: true}.Call(ctx, "udp", at.String(), header, mon.Append(nil))
	if err != nil {
		return err
	}
	r := nlm.ReadMonRes(&res)
	if err := res.End(); err != nil {
		return err
	}
	if r.Failed {
		return fsapi.Errorf(fsapi.NotSupported, "the status monitor of this machine refuses to watch %v", h.addr)
	}
	return nil
}

// unwatch sends SM_UNMON for a host. A failure is only logged. REQUIRES h.mu.
func (m *monitor) unwatch(h *host) {
	at := m.at.Load()
	if at == nil {
		return
	}
	mon := nlm.Monitored{Name: h.addr.String(), Callback: callback()}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	header := rpcmsg.Call{Program: nlm.MonitorProgram, Version: nlm.MonitorVersion, Procedure: nlm.ProcUnmon}
	_, err := oncrpc.Caller{Reserved: true}.Call(ctx, "udp", at.String(), header, mon.Append(nil))
	if err != nil {
		h.d.o.Log.Info("nlm: cannot unregister a client from the status monitor", "client", h.addr, "err", err)
	}
}

// monitorCallback handles the status monitor's report that a host has restarted. It accepts the call only
// from a privileged port on this machine.
func (c *call) monitorCallback() []byte {
	s := nlm.ReadStatus(&c.r.Args)
	if from := c.r.Client; c.malformed() || !from.Addr().IsLoopback() || from.Port() >= 1024 {
		return nil
	}
	for _, h := range c.d.allHosts() {
		if h.hash() == s.Priv {
			c.d.hostRestarted(h.addr, h.name, s.State)
		}
	}
	return nil
}
