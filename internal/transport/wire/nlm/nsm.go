package nlm

import "github.com/strakefs/strake/internal/transport/wire/xdr"

// The Network Status Monitor.
const (
	MonitorProgram        = 100024
	MonitorVersion uint32 = 1
)

// The procedures of the status monitor.
const (
	ProcStat      uint32 = iota + 1 // SM_STAT: test whether a host can be monitored
	ProcMon                         // SM_MON: request a callback when a host restarts
	ProcUnmon                       // SM_UNMON: stop monitoring a host
	ProcUnmonAll                    // SM_UNMON_ALL: stop monitoring all hosts for a caller
	ProcSimuCrash                   // SM_SIMU_CRASH: simulate a restart
	ProcRestarted                   // SM_NOTIFY: a host announces its restart
)

// PrivSize is the length of the private data that SM_MON stores and the callback returns.
const PrivSize = 16

// Notify holds the arguments of FREE_ALL, and of the status monitor's SM_NOTIFY.
type Notify struct {
	Name  string // of the host that has restarted
	State uint32 // odd while it runs; grows with each restart
}

// ReadNotify decodes Notify from d.
func ReadNotify(d *xdr.Decoder) Notify { return Notify{d.String(MaxName), d.Uint32()} }

// Append appends the arguments.
func (n *Notify) Append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendOpaque(b, n.Name), n.State)
}

// Callback is my_id: the RPC procedure that a status monitor calls when a monitored host restarts.
type Callback struct {
	Host      string
	Program   uint32
	Version   uint32
	Procedure uint32
}

// ReadCallback reads the arguments of SM_UNMON_ALL.
func ReadCallback(d *xdr.Decoder) Callback {
	return Callback{d.String(MaxName), d.Uint32(), d.Uint32(), d.Uint32()}
}

// Append appends the arguments.
func (c *Callback) Append(b []byte) []byte {
	b = xdr.AppendUint32(xdr.AppendOpaque(b, c.Host), c.Program)
	return xdr.AppendUint32(xdr.AppendUint32(b, c.Version), c.Procedure)
}

// Monitored is mon_id: a monitored host and the callback for its restart.
type Monitored struct {
	Name string
	Callback
}

// ReadMonitored reads the arguments of SM_UNMON.
func ReadMonitored(d *xdr.Decoder) Monitored { return Monitored{d.String(MaxName), ReadCallback(d)} }

// Append appends the arguments.
func (m *Monitored) Append(b []byte) []byte { return m.Callback.Append(xdr.AppendOpaque(b, m.Name)) }

// Mon holds the arguments of SM_MON.
type Mon struct {
	Monitored
	Priv [PrivSize]byte
}

// ReadMon decodes Mon from d.
func ReadMon(d *xdr.Decoder) Mon {
	m := Mon{Monitored: ReadMonitored(d)}
	copy(m.Priv[:], d.Fixed(PrivSize))
	return m
}

// Append appends the arguments.
func (m *Mon) Append(b []byte) []byte { return xdr.AppendFixed(m.Monitored.Append(b), m.Priv[:]) }

// MonRes holds the results of SM_STAT and SM_MON.
type MonRes struct {
	Failed bool
	State  uint32 // of this machine's monitor
}

// ReadMonRes decodes MonRes from d.
func ReadMonRes(d *xdr.Decoder) MonRes { return MonRes{d.Bool(), d.Uint32()} }

// Append appends the results.
func (r MonRes) Append(b []byte) []byte {
	return xdr.AppendUint32(xdr.AppendBool(b, r.Failed), r.State)
}

// Status is the argument with which a status monitor calls a Callback.
type Status struct {
	Notify
	Priv [PrivSize]byte
}

// ReadStatus decodes Status from d.
func ReadStatus(d *xdr.Decoder) Status {
	s := Status{Notify: ReadNotify(d)}
	copy(s.Priv[:], d.Fixed(PrivSize))
	return s
}

// Append appends the encoded Status.
func (s *Status) Append(b []byte) []byte { return xdr.AppendFixed(s.Notify.Append(b), s.Priv[:]) }
