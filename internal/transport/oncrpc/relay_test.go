package oncrpc

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// TestRelay: a relayed program sees its client's address, and calls go on when another server takes its place.
func TestRelay(t *testing.T) {
	var last atomic.Pointer[rig]
	start := func() {
		last.Store(newRig(t, func(o *Options) {
			serve := o.Programs[0].Serve
			o.Programs[0].Serve = func(ctx context.Context, r *Request) rpcmsg.AcceptStat {
				r.Results = xdr.AppendOpaque(r.Results, r.Client.String()+" "+r.Local.String())
				return serve(ctx, r)
			}
			o.Programs = []Program{Relayed(o.Programs)}
		}))
	}
	relay := NewRelay(func(context.Context) (net.Conn, error) { return net.Dial("tcp", last.Load().addr) })
	defer relay.Close()
	front := newRig(t, func(o *Options) { o.Programs[0].Serve = relay.Serve })
	var want string
	from := Caller{Dial: func(_ context.Context, at string) (net.Conn, error) {
		c, err := net.Dial("tcp", at)
		must(t, err)
		want = c.LocalAddr().String() + " " + at
		return c, nil
	}}
	call := rpcmsg.Call{Program: testProgram, Version: 2, Procedure: echo}
	for range 2 {
		start()
		results, err := from.Call(t.Context(), "tcp", front.addr, call, xdr.AppendOpaque(nil, "text"))
		must(t, err)
		if seen, text := results.String(100), results.String(100); seen != want || text != "text" || results.End() != nil {
			t.Errorf("the program saw %s and answered %q, want %s", seen, text, want)
		}
		_, err = from.Call(t.Context(), "tcp", front.addr, call, nil)
		if e, ok := errors.AsType[*rpcmsg.ReplyError](err); !ok || e.Stat != uint32(rpcmsg.GarbageArgs) {
			t.Errorf("a call without its argument: %v", err)
		}
		must(t, last.Load().s.Shutdown(t.Context()))
	}
}

func FuzzRelayed(f *testing.F) {
	call := rpcmsg.Call{XID: 7, Program: testProgram, Version: 2, Procedure: echo}
	f.Add(call.Append(xdr.AppendOpaque(xdr.AppendOpaque(nil, "192.0.2.1:700"), "[2001:db8::1]:2049")))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, args, err := rpcmsg.ParseCall(append(call.Append(nil), b...))
		must(t, err)
		if r, ok := readRelayed(&args); ok && (!r.Client.IsValid() || !r.Local.IsValid()) {
			t.Errorf("a client without an address counts as local: %v", r)
		}
	})
}
