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

// serveMonitor answers the calls of the status monitor. It monitors hosts for this door alone.
func (d *Door) serveMonitor(_ context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	refused := nlm.MonRes{Failed: true, State: d.state}
	switch r.Procedure {
	case nlm.ProcRestarted:
		if n := nlm.ReadNotify(&r.Args); r.Args.End() == nil {
			d.restarted(r.Client.Addr(), n.Name, n.State)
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

// notify tells a host that the server was restarted, until it answers or the time to reclaim
// locks is over.
func (d *Door) notify(h *host) {
	h.mu.Lock()
	to := h.peer
	h.mu.Unlock()
	_, name := d.from(&to)
	n := nlm.Notify{Name: name, State: d.state}
	c := rpcmsg.Call{Program: nlm.MonitorProgram, Version: nlm.MonitorVersion, Procedure: nlm.ProcRestarted}
	for pause := time.Second; ; pause = min(2*pause, 15*time.Second) {
		_, err := d.callProgram(d.ctx, to, c, n.Append(nil))
		if err == nil || d.ctx.Err() != nil {
			return
		}
		d.o.Log.Debug("nlm: a client does not hear that the server was restarted", "client", h.addr, "err", err)
		if clock.Sleep(d.ctx, d.o.Clock, pause) != nil {
			return
		}
		if d.grace.left(h.hostKey) == nil {
			d.o.Log.Info("nlm: a client did not hear that the server was restarted: its locks are gone",
				"client", h.addr, "name", h.name, "err", err)
			return
		}
	}
}

// monitor is the machine's own status monitor, where it has one: it hears of clients' restarts
// in place of this door's, and tells the door.
type monitor struct {
	at atomic.Pointer[netip.AddrPort]
}

// UseMonitor makes the machine's status monitor watch clients from now on, those that have
// locks included; not valid: the door does it itself.
func (d *Door) UseMonitor(at netip.AddrPort) {
	if !at.IsValid() {
		d.monitor.at.Store(nil)
		return
	}
	if was := d.monitor.at.Swap(&at); was != nil && *was == at {
		return
	}
	for _, h := range d.all() {
		h.mu.Lock()
		if h.record.Form != 0 {
			if err := d.monitor.watch(d.ctx, h); err != nil {
				d.o.Log.Warn("nlm: restarts of clients will not be reported", "client", h.addr, "err", err)
			}
		}
		h.mu.Unlock()
	}
}

// callback is what a monitor calls.
func callback() nlm.Callback {
	return nlm.Callback{Host: "localhost", Program: nlm.Program, Version: nlm.Version3, Procedure: nlm.ProcNotify}
}

// watch lets the machine's monitor watch a host, if there is one. REQUIRES h.mu.
func (m *monitor) watch(ctx context.Context, h *host) error {
	at := m.at.Load()
	if at == nil {
		return nil
	}
	mon := nlm.Mon{Monitored: nlm.Monitored{Name: h.addr.String(), Callback: callback()}, Priv: h.mark()}
	ctx, cancel := context.WithTimeout(ctx, callTime)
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

// unwatch ends it. REQUIRES h.mu.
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
		h.d.o.Log.Info("nlm: a client is watched for no reason", "client", h.addr, "err", err)
	}
}

// restarted takes the word of this machine's status monitor that a host was restarted.
func (c *call) restarted() []byte {
	s := nlm.ReadStatus(&c.r.Args)
	if from := c.r.Client; c.malformed() || !from.Addr().IsLoopback() || from.Port() >= 1024 {
		return nil
	}
	for _, h := range c.d.all() {
		if h.mark() == s.Priv {
			c.d.restarted(h.addr, h.name, s.State)
		}
	}
	return nil
}
