package nlm

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"testing"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// Where the machine has a status monitor, that watches the clients, and its word counts.
func TestSystemStatusMonitor(t *testing.T) {
	watched := make(chan nlm.Mon, 9)
	statd := oncrpc.NewServer(oncrpc.Options{Name: "statd", MaxRecord: 1 << 16, MaxConnections: 9,
		Log: slog.New(slog.DiscardHandler), Programs: []oncrpc.Program{{
			Number: nlm.MonitorProgram, Lowest: 1, Highest: 1, Serve: func(_ context.Context, q *oncrpc.Request) rpcmsg.AcceptStat {
				if q.Procedure != nlm.ProcMon {
					return rpcmsg.ProcUnavail
				}
				m := nlm.ReadMon(&q.Args)
				q.Results = nlm.MonRes{State: 3, Failed: m.Name != "127.0.0.1"}.Append(q.Results)
				watched <- m
				return rpcmsg.Success
			},
		}}})
	defer func() { must(t, statd.Shutdown(context.Background())) }()
	_, at := listen(t, statd)
	r := newRig(t)
	f, g := r.file("f"), r.file("g")
	r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	r.door.UseMonitor(at) // it came later than the lock
	old := <-watched
	other := of(g, 1)
	other.Caller = "boat"
	r.want("another host's", r.lock(nlm.LockArgs{Exclusive: true, Lock: other}), nlm.Granted)
	if m := <-watched; m.Priv == old.Priv || m.Callback != old.Callback || m.Program != nlm.Program || m.Procedure != nlm.ProcNotify {
		t.Errorf("the monitor is asked for %+v and %+v", old, m)
	}
	word := nlm.Status{Notify: nlm.Notify{Name: "127.0.0.1", State: 9}, Priv: old.Priv}
	say := func(reserved bool) {
		c := rpcmsg.Call{Program: nlm.Program, Version: nlm.Version3, Procedure: nlm.ProcNotify}
		_, err := oncrpc.Caller{Reserved: reserved}.Call(t.Context(), "udp", r.server("udp"), c, word.Append(nil))
		must(t, err)
	}
	say(false) // any user of the machine can do this
	if r.local(f, vfs.LockWrite) == nil {
		t.Error("anybody can free the locks of a client")
	}
	if os.Geteuid() == 0 { // others have no reserved ports
		say(true)
		must(t, r.local(f, vfs.LockWrite))
	}
	if r.local(g, vfs.LockWrite) == nil {
		t.Error("the other host has lost its lock")
	}
	r.door.UseMonitor(netip.AddrPort{})
}
