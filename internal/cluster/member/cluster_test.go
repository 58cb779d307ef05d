package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/cluster/member/membertest"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/test/harness"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// echo answers with what it is told, and who asked.
type echo struct{ Caller }

func (e echo) Call(_ context.Context, c *rpc.Call) (rpc.Reply, error) {
	return rpc.Reply{Head: fmt.Appendf(nil, "%s from %d", c.Head, e.NodeID)}, nil
}

func (e echo) Notice(uint16, []byte) {}

func echoes(name string, who Callers) Service {
	return Service{Name: name, AllowedCallers: who, Open: func(c Caller) (rpc.Handler, error) { return echo{c}, nil }}
}

const storeKey = "0123456789abcdef0123456789abcdef"

// home is a home that listens.
type home struct {
	t       testing.TB
	clock   *clocktest.Skewed
	records *membertest.Records
	table   *Table
	server  *Server
	address string
}

func newHome(t testing.TB) *home {
	t.Helper()
	h := &home{t: t, clock: &clocktest.Skewed{}, records: &membertest.Records{}}
	table, err := OpenTable(t.Context(), h.records, []byte(storeKey), h.clock)
	must(t, err)
	h.table = table
	must(t, h.table.Create(t.Context(), Member{Name: "n1", Address: "127.0.0.1:1"}))
	h.server, h.address = listen(t, h.table.Identity(), h.table.Admit, h.table.JoinService(func(NodeID) {}, nil), echoes("members", MembersOnly), echoes("home", LeaderOnly))
	return h
}

func listen(t testing.TB, i *Identity, admit func(Caller) error, services ...Service) (*Server, string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s := NewServer(ServerOptions{Identity: i, Admit: admit, Services: services, Log: slog.New(slog.DiscardHandler)})
	s.Serve(l)
	t.Cleanup(func() { _ = s.Shutdown(context.Background()) })
	return s, l.Addr().String()
}

func (h *home) invite() *Invite {
	h.t.Helper()
	i, _, err := h.table.Invite(h.t.Context(), time.Hour, []string{h.address}, Grant{})
	must(h.t, err)
	again, err := ParseInvite(i.String())
	if err != nil || cmp.Diff(i, again) != "" {
		h.t.Fatalf("%s: %v %s", i, err, cmp.Diff(i, again))
	}
	return again
}

func (h *home) joining(name string, i *Invite) JoinOptions {
	return JoinOptions{FS: osfs.OS{}, Dir: filepath.Join(h.t.TempDir(), "cluster"), Invite: i, Name: name, Address: ":7425", Clock: &clocktest.Skewed{}}
}

// call says hello to an address.
func call(ctx context.Context, i *Identity, address, service string, n NodeID) (string, error) {
	l := NewLink(LinkOptions{Identity: i, Service: service, Target: func() ([]string, NodeID) { return []string{address}, n }})
	defer l.Close()
	c, err := l.Control(ctx)
	if err != nil {
		return "", err
	}
	head, _, err := c.Call(ctx, 1, []byte("hello"), nil, nil)
	return string(head), err
}

func TestJoin(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	o := h.joining("n2", h.invite())
	m, err := Join(ctx, o)
	must(t, err)
	if got := h.table.Members(); len(got) != 2 || got[1].Address != "127.0.0.1:7425" || got[1].NodeID != 2 || m.NodeID != 2 {
		t.Errorf("members %+v", got)
	}
	// Both reach each other, also after both were started again.
	reopened, err := OpenTable(ctx, h.records, []byte(storeKey), h.clock)
	must(t, err)
	m, err = OpenMembership(o.FS, o.Dir, h.clock)
	must(t, err)
	if got, err := call(ctx, m.Identity, h.address, "members", 0); err != nil || got != "hello from 2" {
		t.Errorf("node to home: %q, %v", got, err)
	}
	_, at := listen(t, m.Identity, nil, echoes("home", LeaderOnly), echoes("members", MembersOnly))
	if got, err := call(ctx, reopened.Identity(), at, "home", 2); err != nil || got != "hello from 1" {
		t.Errorf("home to node: %q, %v", got, err)
	}
	// A node serves the home alone, which no other node can be taken for.
	third := h.joining("n3", h.invite())
	m3, err := Join(ctx, third)
	must(t, err)
	for _, service := range []string{"home", "members"} {
		if _, err := call(ctx, m3.Identity, at, service, 2); err == nil {
			t.Errorf("a node may ask another for %q", service)
		}
	}
	if _, err := call(ctx, m3.Identity, at, "home", 0); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("a node was taken for the home: %v", err)
	}
	if _, err := call(ctx, h.table.Identity(), at, "home", 3); fsapi.KindOf(err) != fsapi.NoDevice || !strings.Contains(err.Error(), "another node") {
		t.Errorf("a node was taken for another: %v", err)
	}
}

// TestRefused: whoever may not join is told why, and nothing changes.
func TestRefused(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	used := h.invite()
	_, err := Join(ctx, h.joining("n2", used))
	must(t, err)
	forged := *h.invite()
	forged.Secret[3]++
	other := newHome(t).invite()
	other.Addresses = []string{h.address}
	ended, _, err := h.table.Invite(ctx, -time.Second, []string{h.address}, Grant{})
	must(t, err)
	nowhere := *h.invite()
	nowhere.Addresses = []string{"127.0.0.1:1"}
	before := h.table.Members()
	for _, c := range []struct {
		name string
		o    JoinOptions
		kind fsapi.Kind
		text string
	}{
		{"used", h.joining("n3", used), fsapi.Unauthorized, "used already"},
		{"forged", h.joining("n3", &forged), fsapi.Unauthorized, "does not know this invite"},
		{"of another cluster", h.joining("n3", other), fsapi.Unauthorized, "not in the cluster that the invite is for"},
		{"ended", h.joining("n3", ended), fsapi.Unauthorized, "the invite expired at"},
		{"unreachable", h.joining("n3", &nowhere), fsapi.NoDevice, "nothing listens at 127.0.0.1:1"},
		{"taken name", h.joining("n2", h.invite()), fsapi.Exist, "cluster.name"},
		{"bad name", h.joining("N 2", h.invite()), fsapi.Invalid, "cluster.name"},
	} {
		if _, err := Join(ctx, c.o); fsapi.KindOf(err) != c.kind || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	for _, off := range []time.Duration{time.Hour, -time.Hour} {
		o := h.joining("n3", h.invite())
		o.Clock = clocktest.NewSkewed(off)
		if _, err := Join(ctx, o); fsapi.KindOf(err) != fsapi.Invalid || !strings.Contains(err.Error(), "clock of this machine is 1h0m") {
			t.Errorf("clock off by %v: %v", off, err)
		}
		o.Clock = &clocktest.Skewed{}
		m, err := Join(ctx, o) // the same invite still holds
		must(t, err)
		must(t, h.table.Remove(ctx, m.NodeID))
	}
	if diff := cmp.Diff(before, h.table.Members()); diff != "" {
		t.Errorf("who was refused changed the members: %s", diff)
	}
}

// TestJoinAgain: an invite is of use again where its answer was lost, and to nobody else.
func TestJoinAgain(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	o := h.joining("n2", h.invite())
	first, err := Join(ctx, o)
	must(t, err)
	second, err := Join(ctx, o)
	must(t, err)
	if first.NodeID != second.NodeID || len(h.table.Members()) != 2 {
		t.Errorf("joined as %d and %d: %+v", first.NodeID, second.NodeID, h.table.Members())
	}
}

// TestRemove: a removed node is refused from then on, on the connections that it has, too.
func TestRemove(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	o := h.joining("n2", h.invite())
	m, err := Join(ctx, o)
	must(t, err)
	l := NewLink(LinkOptions{Identity: m.Identity, Service: "members", Target: func() ([]string, NodeID) { return []string{h.address}, 0 }})
	defer l.Close()
	c, err := l.Control(ctx)
	must(t, err)
	must(t, h.table.Remove(ctx, 2))
	h.server.Disconnect(2)
	select {
	case <-c.Done():
	case <-time.After(harness.Timeout):
		t.Error("the connection of a removed node goes on")
	}
	if _, err := l.Control(ctx); fsapi.KindOf(err) != fsapi.Unauthorized || !strings.Contains(err.Error(), "was removed") {
		t.Errorf("a removed node: %v", err)
	}
	if _, err := Join(ctx, o); fsapi.KindOf(err) != fsapi.Unauthorized || !strings.Contains(err.Error(), "was removed") {
		t.Errorf("a removed node with its used invite: %v", err)
	}
	o.Invite = h.invite()
	again, err := Join(ctx, o)
	if err != nil || again.NodeID != 3 {
		t.Errorf("joined again: %+v, %v", again, err)
	}
	if err := h.table.Remove(ctx, 1); fsapi.KindOf(err) != fsapi.Invalid {
		t.Errorf("the home was removed: %v", err)
	}
	// Metadata that was set back knows neither the node nor the number that was given since.
	if err := h.table.Admit(Caller{NodeID: 3, KeyFingerprint: "another"}); fsapi.KindOf(err) != fsapi.Unauthorized {
		t.Errorf("another key with the number of a member: %v", err)
	}
}

// TestRenewal: certificates are renewed before they end. One that has ended is refused.
func TestRenewal(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	o := h.joining("n2", h.invite())
	o.Clock = h.clock
	m, err := Join(ctx, o)
	must(t, err)
	_, at := listen(t, m.Identity, nil, echoes("home", LeaderOnly))
	l := NewLink(LinkOptions{Identity: h.table.Identity(), Service: "home", Target: func() ([]string, NodeID) { return []string{at}, 2 }})
	defer l.Close()
	renewed := 0
	look := func() {
		t.Helper()
		_, err := l.Control(ctx)
		must(t, err)
		must(t, h.table.RenewCertificate(2, l, func(leaf []byte) error { renewed++; return m.Renew(leaf) }))
	}
	for range 8 { // 200 days
		look()
		look()
		h.clock.Advance(25 * 24 * time.Hour)
		l.DropConnections()
	}
	look()
	if renewed != 2 {
		t.Errorf("renewed %d times in 200 days", renewed)
	}
	m, err = OpenMembership(o.FS, o.Dir, h.clock)
	must(t, err)
	if _, err := call(ctx, m.Identity, h.address, "members", 0); err != nil {
		t.Errorf("with a renewed certificate: %v", err)
	}
	h.clock.Advance(-200 * 24 * time.Hour)
	if _, err := call(ctx, m.Identity, h.address, "members", 0); err != nil {
		t.Errorf("with certificates that were renewed while the date was ahead: %v", err)
	}
	h.clock.Advance(300 * 24 * time.Hour)
	if _, err := call(ctx, m.Identity, h.address, "members", 0); fsapi.KindOf(err) != fsapi.Unauthorized || !strings.Contains(err.Error(), "join again") {
		t.Errorf("with a certificate that has ended: %v", err)
	}
	if err := m.Renew(h.table.Identity().root.Raw); err == nil {
		t.Error("a node takes a certificate that is not its own")
	}
}

// TestStrangers: who is of another cluster, or of none, is told so.
func TestStrangers(t *testing.T) {
	ctx, h, other := t.Context(), newHome(t), newHome(t)
	m, err := Join(ctx, other.joining("n2", other.invite()))
	must(t, err)
	stranger := &Identity{
		Cluster: h.table.Identity().Cluster, NodeID: m.NodeID, root: h.table.Identity().root, clock: m.clock, cert: m.cert,
	}
	if _, err := call(ctx, stranger, h.address, "members", 0); fsapi.KindOf(err) != fsapi.Unauthorized || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("a node of another cluster: %v", err)
	}
	if _, err := call(ctx, m.Identity, h.address, "members", 0); fsapi.KindOf(err) != fsapi.NoDevice {
		t.Errorf("a node that looks for its own cluster: %v", err)
	}
	c, err := tls.Dial("tcp", h.address, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}) // nothing is sent
	if err == nil {
		c.Close()
		t.Error("the home speaks TLS 1.2")
	}
	conf := &tls.Config{InsecureSkipVerify: true} // it is this test's
	cl, _, _, err := dialService(ctx, h.address, conf, hello{Service: joinService}, h.clock)
	must(t, err)
	defer cl.Close()
	if _, _, err := cl.Call(ctx, opJoin, make([]byte, 1<<20), nil, nil); !errors.Is(err, rpc.ErrBroken) {
		t.Errorf("a megabyte from a stranger: %v", err)
	}
	if err := h.table.Admit(Caller{}); fsapi.KindOf(err) != fsapi.Unauthorized {
		t.Errorf("nobody: %v", err)
	}
}

func TestTable(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	if err := h.table.Create(ctx, Member{Name: "n1"}); fsapi.KindOf(err) != fsapi.Exist {
		t.Errorf("made twice: %v", err)
	}
	one, err := h.table.RaiseTerm(ctx, 0)
	must(t, err)
	two, err := h.table.RaiseTerm(ctx, 0)
	must(t, err)
	three, err := h.table.RaiseTerm(ctx, 100)
	if err != nil || one != 2 || two != 3 || three != 101 {
		t.Errorf("terms %d, %d, %d, %v", one, two, three, err)
	}
	if _, err := OpenTable(ctx, h.records, []byte("another key of 32 bytes.........."), h.clock); fsapi.KindOf(err) != fsapi.Corrupt {
		t.Errorf("opened with another store's key: %v", err)
	}
	none, err := OpenTable(ctx, &membertest.Records{}, nil, h.clock)
	must(t, err)
	term, err := none.RaiseTerm(ctx, 0)
	if _, _, ierr := none.Invite(ctx, time.Hour, nil, Grant{}); err != nil || term != 0 || none.Members() != nil || !errors.Is(ierr, fsapi.NotExist) {
		t.Errorf("without a cluster: term %d, %v; invite: %v", term, err, ierr)
	}
}

func FuzzParseInvite(f *testing.F) {
	f.Add((&Invite{Addresses: []string{"10.0.0.1:7425", "nas:1"}}).String())
	f.Add(invitePrefix)
	f.Fuzz(func(t *testing.T, text string) {
		i, err := ParseInvite(text)
		if err != nil {
			if fsapi.KindOf(err) != fsapi.Invalid {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		if again, err := ParseInvite(i.String()); err != nil || cmp.Diff(i, again) != "" {
			t.Errorf("%q: %v %s", text, err, cmp.Diff(i, again))
		}
	})
}

// TestLevel: a level holds when all members know it, and for good.
func TestLevel(t *testing.T) {
	h := newHome(t)
	m, err := Join(t.Context(), h.joining("n2", h.invite()))
	must(t, err)
	must(t, h.table.RaiseLevel(t.Context(), OldestLevel, map[NodeID]Level{}, "v8")) // although no node has answered
	again, err := OpenTable(t.Context(), h.records, []byte(storeKey), h.clock)
	if must(t, err); again.Level() != OldestLevel {
		t.Errorf("after a restart the level is %d", again.Level())
	}

	const next = NewestLevel + 1
	use := func(l, two Level) error {
		return h.table.RaiseLevel(t.Context(), l, map[NodeID]Level{1: next, m.NodeID: two}, "v10")
	}
	if err := use(next, NewestLevel); fsapi.KindOf(err) != fsapi.NotSupported || !strings.Contains(err.Error(), "on n2") {
		t.Errorf("while n2 does not know it: %v", err)
	}
	if err := h.table.CheckNodeLevel(NewestLevel); err != nil {
		t.Errorf("before it is used: %v", err)
	}
	must(t, use(next, next))
	must(t, use(NewestLevel, NewestLevel)) // it never falls
	if err := h.table.CheckNodeLevel(NewestLevel); h.table.Level() != next || fsapi.KindOf(err) != fsapi.Invalid || !strings.Contains(err.Error(), "v10") {
		t.Errorf("the level is %d, and older nodes hear %v", h.table.Level(), err)
	}
	if _, err := OpenTable(t.Context(), h.records, []byte(storeKey), h.clock); err == nil || !strings.Contains(err.Error(), "v10") {
		t.Errorf("a home that is too old: %v", err)
	}
}
