package rpcbind

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve runs a program at one port of loopback, by TCP and UDP.
func serve(t *testing.T, p oncrpc.Program) netip.AddrPort {
	t.Helper()
	s := oncrpc.NewServer(oncrpc.Options{Name: "test", Programs: []oncrpc.Program{p}, MaxRecord: 1 << 16, MaxConnections: 9,
		Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() { must(t, s.Shutdown(context.Background())) })
	for {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		c, err := net.ListenPacket("udp", l.Addr().String())
		if err != nil { // another has it
			must(t, l.Close())
			continue
		}
		s.Serve(l)
		s.ServePacket(c)
		return netip.MustParseAddrPort(l.Addr().String())
	}
}

func call(t *testing.T, network string, at netip.AddrPort, version, procedure uint32, args []byte) (xdr.Decoder, error) {
	t.Helper()
	return oncrpc.Call(t.Context(), network, at.String(),
		rpcmsg.Call{Program: rpcbind.Program, Version: version, Procedure: procedure}, args)
}

func TestMapper(t *testing.T) {
	any4, any6 := netip.MustParseAddrPort("0.0.0.0:2049"), netip.MustParseAddrPort("[::]:2050")
	at := serve(t, Mapper([]Service{{100003, 3, "tcp", any4}, {100021, 4, "udp", any6}}))
	for name, c := range map[string]struct {
		m    rpcbind.Mapping
		port uint32
		addr string
	}{
		"a program":          {rpcbind.Mapping{Program: 100003, Version: 3, Netid: "tcp"}, 2049, "127.0.0.1.8.1"},
		"another version":    {rpcbind.Mapping{Program: 100003, Version: 4, Netid: "tcp"}, 2049, "127.0.0.1.8.1"},
		"another transport":  {rpcbind.Mapping{Program: 100003, Version: 3, Netid: "udp"}, 0, ""},
		"one of IPv6, too":   {rpcbind.Mapping{Program: 100021, Version: 4, Netid: "udp"}, 2050, "127.0.0.1.8.2"},
		"no such program":    {rpcbind.Mapping{Program: 100005, Version: 3, Netid: "tcp"}, 0, ""},
		"no such thing here": {rpcbind.Mapping{Program: 100003, Version: 3, Netid: "sctp"}, 0, ""},
	} {
		for _, network := range []string{"tcp", "udp"} {
			old, _ := c.m.AppendV2(nil)
			d, err := call(t, network, at, 2, rpcbind.ProcGet, old)
			if port := d.Uint32(); err != nil || d.End() != nil || port != c.port {
				t.Errorf("%s: port %d, %v", name, port, err)
			}
			for _, version := range []uint32{3, 4} {
				d, err := call(t, network, at, version, rpcbind.ProcGet, c.m.Append(nil))
				if addr := d.String(99); err != nil || d.End() != nil || addr != c.addr {
					t.Errorf("%s: version %d: %q, %v", name, version, addr, err)
				}
			}
		}
	}
	d, err := call(t, "tcp", at, 4, rpcbind.ProcGetVersion, (&rpcbind.Mapping{Program: 100003, Version: 4, Netid: "tcp"}).Append(nil))
	if addr := d.String(99); err != nil || addr != "" {
		t.Errorf("a version that there is not: %q, %v", addr, err)
	}
	d, err = call(t, "tcp", at, 2, rpcbind.ProcDump, nil)
	if list := rpcbind.ReadList(&d, 2); err != nil || len(list) != 2 {
		t.Errorf("%+v, %v", list, err)
	}
	d, err = call(t, "tcp", at, 4, rpcbind.ProcGetList, (&rpcbind.Mapping{Program: 100021, Version: 4}).Append(nil))
	if diff := cmp.Diff([]rpcbind.Entry{{Addr: "::.8.2", Netid: "udp6"}, {Addr: "0.0.0.0.8.2", Netid: "udp"}},
		rpcbind.ReadEntries(&d)); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
	if d, err = call(t, "udp", at, 4, rpcbind.ProcSet, (&rpcbind.Mapping{Program: 9}).Append(nil)); err != nil || d.Bool() {
		t.Errorf("somebody can register a program: %v", err)
	}
	for version, procedure := range map[uint32]uint32{2: rpcbind.ProcCall, 4: rpcbind.ProcIndirect, 3: rpcbind.ProcCall} {
		if _, err := call(t, "udp", at, version, procedure, nil); err == nil {
			t.Errorf("version %d calls others in the client's place", version)
		}
	}
}

// machine is an rpcbind as other programs of a machine see it.
type machine struct {
	mu    sync.Mutex
	list  []rpcbind.Mapping // guarded by mu
	stuck bool              // it refuses everything; guarded by mu
}

func (m *machine) serve(_ context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r.Procedure == rpcbind.ProcDump {
		r.Results = rpcbind.AppendList(r.Results, r.Version, m.list)
		return rpcmsg.Success
	}
	x := rpcbind.ReadMapping(&r.Args)
	i := slices.IndexFunc(m.list, func(o rpcbind.Mapping) bool {
		return o.Program == x.Program && o.Version == x.Version && o.Netid == x.Netid
	})
	did := !m.stuck
	switch {
	case m.stuck:
	case r.Procedure == rpcbind.ProcUnset && i >= 0:
		m.list = slices.Delete(m.list, i, i+1)
	case r.Procedure == rpcbind.ProcSet && i < 0:
		m.list = append(m.list, x)
	default:
		did = false
	}
	r.Results = xdr.AppendBool(r.Results, did)
	return rpcmsg.Success
}

// ports are where a program is, by its number.
func (m *machine) ports() map[uint32]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[uint32]string{}
	for _, x := range m.list {
		out[x.Program] = x.Addr
	}
	return out
}

func TestRegistry(t *testing.T) {
	m := &machine{}
	at := serve(t, oncrpc.Program{Number: rpcbind.Program, Lowest: 2, Highest: 4, Serve: m.serve})
	other := serve(t, oncrpc.Program{Number: 100024, Lowest: 1, Highest: 1})
	gone, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, gone.Close())
	m.list = []rpcbind.Mapping{
		{Program: 100024, Version: 1, Netid: "udp", Addr: rpcbind.Uaddr(other)},
		// Of a server that was killed.
		{Program: 100003, Version: 3, Netid: "tcp", Addr: rpcbind.Uaddr(netip.MustParseAddrPort(gone.Addr().String()))},
	}
	var took netip.AddrPort
	here := netip.MustParseAddrPort("127.0.0.1:2049")
	o := RegistryOptions{
		At: at, Log: slog.New(slog.DiscardHandler), Services: []Service{{100003, 3, "tcp", here}, {100021, 4, "udp", here},
			{100024, 1, "udp", here}},
		Taken: map[uint32]func(netip.AddrPort){100024: func(by netip.AddrPort) { took = by }},
	}
	r, err := Register(t.Context(), o)
	must(t, err)
	want := map[uint32]string{100003: rpcbind.Uaddr(here), 100021: rpcbind.Uaddr(here), 100024: rpcbind.Uaddr(other)}
	if diff := cmp.Diff(want, m.ports()); diff != "" || took != other {
		t.Errorf("the status monitor is at %v (-want +got):\n%s", took, diff)
	}
	r.Close()
	if diff := cmp.Diff(map[uint32]string{100024: rpcbind.Uaddr(other)}, m.ports()); diff != "" {
		t.Errorf("at the end (-want +got):\n%s", diff)
	}
	m.stuck = true
	if _, err := Register(t.Context(), o); fsapi.KindOf(err) != fsapi.NotPermitted {
		t.Errorf("an rpcbind that refuses: %v", err)
	}
	o.At = netip.MustParseAddrPort(gone.Addr().String())
	if _, err := Register(t.Context(), o); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("no rpcbind: %v", err)
	}
}
