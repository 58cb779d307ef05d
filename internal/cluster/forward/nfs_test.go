package forward

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/member/membertest"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testCluster has a leader whose door is named "leader".
type testCluster struct {
	*testing.T
	table  *member.Table
	leader string // its address
}

func newTestCluster(t *testing.T) *testCluster {
	table, err := member.OpenTable(t.Context(), &membertest.Records{}, make([]byte, 32), clock.Real)
	must(t, err)
	must(t, table.Create(t.Context(), member.Member{Name: "first", Address: "127.0.0.1:1"}))
	c := &testCluster{T: t, table: table}
	gates := &Gates{}
	c.door(gates, "leader")
	r := &Receiver{Gates: gates, Config: config.NewLive(config.Default()), Ready: func() bool { return true }}
	c.leader = c.listen(member.ServerOptions{
		Identity: table.Identity(), Admit: table.Admit, Services: []member.Service{table.JoinService(func(member.NodeID) {}, nil)}, AllowedForwarders: member.MembersOnly,
		AcceptForwarded: func(from member.Caller, v *member.ForwardedClient) (func(net.Conn), error) {
			return r.Receive(from, true, v)
		},
	})
	return c
}

func (c *testCluster) listen(o member.ServerOptions) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(c.T, err)
	o.Log = slog.New(slog.DiscardHandler)
	s := member.NewServer(o)
	s.Serve(l)
	c.Cleanup(func() { _ = s.Shutdown(context.Background()) })
	return l.Addr().String()
}

// door opens an NFS door that answers each line with its name and the client's address.
func (c *testCluster) door(gates *Gates, name string) {
	g := gates.Add(nfsSection, NewForwardedGate(&net.TCPAddr{}))
	c.Cleanup(func() { _ = g.Close() })
	go func() {
		for conn, err := g.Accept(); err == nil; conn, err = g.Accept() {
			go func() {
				defer conn.Close()
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					_, _ = fmt.Fprintln(conn, name, conn.RemoteAddr())
				}
			}()
		}
	}()
}

// testNode is a node that does not lead at first. It is its own Host, with a door of its name.
type testNode struct {
	*Proxy
	c              *testCluster
	port           string // for NFS
	as             member.DoorHost
	opened, leased atomic.Bool
	lookups        atomic.Int64             // calls of ProxyOptions.Leader
	term           atomic.Pointer[Receiver] // nil: it does not lead
}

func (n *testNode) Serves(string) bool                { return n.opened.Load() && n.leased.Load() }
func (n *testNode) Opened(string) bool                { return n.opened.Load() }
func (n *testNode) Admit(member.Caller) (bool, error) { return false, nil }

func (c *testCluster) node(name string, serves bool) *testNode {
	invite, _, err := c.table.Invite(c.Context(), time.Hour, []string{c.leader}, member.Grant{})
	must(c.T, err)
	m, err := member.Join(c.Context(), member.JoinOptions{FS: osfs.OS{}, Dir: c.TempDir() + "/cluster", Invite: invite, Name: name, Address: ":1", Clock: clock.Real})
	must(c.T, err)
	cfg := config.Default()
	cfg.NFS.Listen, cfg.NFS.PortMap = "127.0.0.1:0", "off"
	n := &testNode{c: c}
	n.Proxy = NewProxy(ProxyOptions{
		Config: config.NewLive(cfg), Log: slog.New(slog.DiscardHandler), Member: m, Leader: func() ([]string, string) {
			n.lookups.Add(1)
			return []string{c.leader}, "first"
		},
	})
	n.opened.Store(serves)
	n.leased.Store(serves)
	gates, _ := n.Host(n)
	c.door(gates, name)
	n.as = member.DoorHost{NodeID: m.NodeID, Doors: []string{nfsSection}, Address: c.listen(member.ServerOptions{
		Identity: m.Identity, AllowedForwarders: member.Anybody, AcceptForwarded: func(from member.Caller, v *member.ForwardedClient) (func(net.Conn), error) {
			if r := n.term.Load(); r != nil {
				return r.Receive(from, false, v)
			}
			return n.Receive(from, v)
		},
	})}
	c.Cleanup(n.close)
	return n
}

// lead makes the node act as the leader for forwarded clients.
func (n *testNode) lead() {
	gates := n.Lead(nil)
	n.c.door(gates, "term")
	n.term.Store(&Receiver{Gates: gates, Config: n.o.Config, Ready: func() bool { return true }})
}

func (n *testNode) dial() net.Conn {
	if n.port == "" {
		at, err := n.open(nfsSection)
		must(n.c.T, err)
		n.port = at.String()
	}
	conn, err := net.Dial("tcp", n.port)
	must(n.c.T, err)
	n.c.Cleanup(func() { _ = conn.Close() })
	must(n.c.T, conn.SetDeadline(time.Now().Add(time.Minute)))
	return conn
}

// reaches checks which door answers on a connection, and that it knows the client's address.
func (c *testCluster) reaches(conn net.Conn, door string) net.Conn {
	c.Helper()
	_, err := io.WriteString(conn, "\n")
	must(c.T, err)
	got, err := bufio.NewReader(conn).ReadString('\n')
	if want := door + " " + conn.LocalAddr().String(); strings.TrimSpace(got) != want {
		c.Fatalf("%q, want %q (%v)", got, want, err)
	}
	return conn
}

func (c *testCluster) closed(conn net.Conn) {
	c.Helper()
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		c.Fatalf("a connection to the former door is open: %v", err)
	}
}

func TestNFSClientKeepsItsDoor(t *testing.T) {
	c := newTestCluster(t)
	n := c.node("own", true)
	first := c.reaches(n.dial(), "own")
	n.leased.Store(false) // an election
	c.reaches(n.dial(), "own")
	c.reaches(first, "own")

	n.opened.Store(false) // its settings differ from the leader's
	second := c.reaches(n.dial(), "leader")
	c.closed(first)
	n.opened.Store(true)
	n.leased.Store(true)
	third := c.reaches(n.dial(), "leader")
	n.bindings.sweep(time.Now().Add(time.Hour))
	c.reaches(second, "leader")

	must(t, errors.Join(second.Close(), third.Close()))
	now := time.Now()
	harness.Until(t, "the client is forgotten", func() bool {
		now = now.Add(time.Hour)
		n.bindings.sweep(now)
		n.bindings.mu.Lock()
		defer n.bindings.mu.Unlock()
		return len(n.bindings.m) == 0
	})
	c.reaches(n.dial(), "own")
}

func TestNFSClientOfNodeWithoutKeys(t *testing.T) {
	c := newTestCluster(t)
	n, hosts := c.node("keyless", false), map[string]*testNode{"a": c.node("a", true), "b": c.node("b", true)}
	n.hostWait = time.Hour
	both, best, other := []member.DoorHost{hosts["a"].as, hosts["b"].as}, "a", "b"
	if hostFor("127.0.0.1", both).NodeID != hosts[best].as.NodeID {
		best, other = other, best
	}
	n.Spread([]member.DoorHost{hosts[other].as})
	first := c.reaches(n.dial(), other)
	n.Spread(both)
	c.reaches(n.dial(), other)

	n.Spread(nil) // a new leader has not heard of any yet
	n.lookups.Store(0)
	waiting := n.dial()
	hosts[other].lead()
	harness.Until(t, "the first attempt, with its two lookups, has failed", func() bool { return n.lookups.Load() > 2 })
	n.Spread(both)
	c.reaches(waiting, other)
	c.reaches(first, other)

	n = c.node("impatient", false)
	n.hostWait = 0
	n.Spread([]member.DoorHost{hosts[other].as})
	first = c.reaches(n.dial(), other)
	n.Spread([]member.DoorHost{hosts[best].as})
	c.reaches(n.dial(), best)
	c.closed(first)
}

// A host that leaves moves only its own clients.
func TestHostFor(t *testing.T) {
	hosts, count := []member.DoorHost{{NodeID: 1}, {NodeID: 2}, {NodeID: 3}}, map[member.NodeID]int{}
	for i := range 240 {
		client := fmt.Sprint("10.0.0.", i)
		was := hostFor(client, hosts).NodeID
		if count[was]++; was != 3 && hostFor(client, []member.DoorHost{hosts[1], hosts[0]}).NodeID != was {
			t.Errorf("%s has moved", client)
		}
	}
	if min(count[1], count[2], count[3]) < 50 {
		t.Errorf("clients by host: %v", count)
	}
}
