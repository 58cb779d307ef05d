package voter_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/member/membertest"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a member of a cluster that keeps metadata.
type node struct {
	*member.Membership
	dir       string
	book      *voter.State
	transport *voter.Transport
	raft      *raft.Node
	port      member.Port
	accepted  atomic.Int32 // connections
}

type countingListener struct {
	net.Listener
	accepted *atomic.Int32
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	l.accepted.Add(1)
	return c, err
}

// members makes a cluster of three, whose nodes listen and know each other.
func members(t *testing.T) []*node {
	t.Helper()
	table, err := member.OpenTable(t.Context(), &membertest.Records{}, bytes.Repeat([]byte{7}, 32), clock.Real)
	must(t, err)
	must(t, table.Create(t.Context(), member.Member{Name: "n1", Address: "127.0.0.1:1"}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	home := member.NewServer(member.ServerOptions{Identity: table.Identity(), Services: []member.Service{table.JoinService(func(member.NodeID) {}, nil)}})
	home.Serve(l)
	at0 := l.Addr().String()
	defer func() { must(t, home.Shutdown(context.Background())) }()

	var all []*node
	var listeners []net.Listener
	for i := range 3 {
		n := &node{dir: t.TempDir()}
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		listeners = append(listeners, l)
		at := filepath.Join(n.dir, "cluster")
		if i == 0 {
			_, err := table.LeaderMembership(t.Context(), osfs.OS{}, at)
			must(t, err)
			must(t, table.Update(t.Context(), 1, func(m *member.Member) { m.Address = l.Addr().String() }))
		} else {
			invite, _, err := table.Invite(t.Context(), time.Minute, []string{at0}, member.Grant{})
			must(t, err)
			_, err = member.Join(t.Context(), member.JoinOptions{
				FS: osfs.OS{}, Dir: at, Invite: invite, Name: fmt.Sprintf("n%d", i+1), Address: l.Addr().String(), Clock: clock.Real,
			})
			must(t, err)
		}
		n.Membership, err = member.OpenMembership(osfs.OS{}, at, clock.Real)
		must(t, err)
		all = append(all, n)
	}
	must(t, table.SetVoters(t.Context(), []member.NodeID{1, 2, 3}))
	for i, n := range all {
		file := filepath.Join(n.dir, "cluster", "voter")
		must(t, voter.CreateState(osfs.OS{}, file, n.NodeID, i == 0, table.Members()))
		n.book, err = voter.OpenState(osfs.OS{}, file)
		must(t, err)
		n.transport = voter.NewTransport(n.Identity, n.book, func(m *member.Member) string { return m.Address })
		s := member.NewServer(member.ServerOptions{Identity: n.Identity, Port: &n.port, Admit: n.book.Admit, Services: []member.Service{n.transport.Service()}})
		s.Serve(countingListener{listeners[i], &n.accepted})
		t.Cleanup(func() {
			if n.raft != nil {
				must(t, n.raft.Close())
			}
			n.transport.Close()
			must(t, s.Shutdown(context.Background()))
		})
	}
	return all
}

func (n *node) open(t *testing.T) {
	t.Helper()
	o := raft.Options{ID: raft.NodeID(n.NodeID), FS: osfs.OS{}, Dir: filepath.Join(n.dir, "raft"), Transport: n.transport, LogBytes: 1 << 20}
	o.ElectionTicks = 300 // half a minute: a slow fsync must not end the term
	if n.book.First() {
		must(t, raft.Bootstrap(o, ""))
	}
	var err error
	n.raft, err = raft.Open(o)
	must(t, err)
	n.transport.Run(n.raft)
}

// TestTransport: three nodes come to have the same, whether it comes in the log, in several parts, or
// as a copy of what one of them had long before.
func TestTransport(t *testing.T) {
	harness.Slow(t)
	all := members(t)
	for _, n := range all {
		n.open(t)
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	home, err := all[0].raft.AwaitLeadership(ctx)
	must(t, err)
	large := bytes.Repeat([]byte("0123456789abcdef"), 9<<16) // more than a part
	put := func(key string, value []byte) {
		t.Helper()
		_, err := home.Update(ctx, kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error { tx.Put([]byte(key), value); return nil })
		must(t, err)
	}
	for i := range 4 {
		put(fmt.Sprintf("before%d", i), large)
	}
	must(t, all[0].raft.Reconfigure(ctx, raft.Members{Voters: []raft.NodeID{1}, Learners: []raft.NodeID{2, 3}}))
	must(t, all[0].raft.Reconfigure(ctx, raft.Members{Voters: []raft.NodeID{1, 2, 3}}))
	put("after", large)
	must(t, home.Confirm(ctx))
	for _, n := range all[1:] {
		for _, key := range []string{"before0", "before3", "after"} {
			for {
				var got []byte
				err := n.raft.Follower().View(ctx, func(r kv.Reader) error {
					v, _, err := r.Get([]byte(key))
					got = slices.Clone(v)
					return err
				})
				if err == nil && bytes.Equal(got, large) {
					break
				}
				select {
				case <-ctx.Done():
					t.Fatalf("node %d has %d bytes of %s: %v", n.NodeID, len(got), key, err)
				case <-time.After(20 * time.Millisecond):
				}
			}
		}
	}
}

// Each group gets its own checkpoint and entries over the same two connections, and a removed node gets no more.
func TestGroupsShareConnections(t *testing.T) {
	all := members(t)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	var removed atomic.Bool // node 3, which does not hear of it
	var groups [3][]*node
	for _, n := range all {
		links := voter.SharedLinks(n.Membership, &n.port, func(id member.NodeID) member.Member {
			if removed.Load() && id == 3 {
				return member.Member{}
			}
			return n.book.Member(id)
		}, nil)
		t.Cleanup(links.Close)
		for g := range groups {
			part := &node{Membership: n.Membership, dir: t.TempDir(), book: n.book, transport: links.Transport(uint32(g+1), n.book)}
			part.open(t)
			t.Cleanup(func() { must(t, part.raft.Close()) })
			groups[g] = append(groups[g], part)
		}
	}
	put := func(g int) kv.Seq {
		leader, err := groups[g][0].raft.AwaitLeadership(ctx)
		must(t, err)
		seq, err := leader.Update(ctx, kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error { tx.Put([]byte("k"), []byte{byte(g)}); return nil })
		must(t, err)
		return seq
	}
	for g, parts := range groups {
		put(g)
		must(t, parts[0].raft.Reconfigure(ctx, raft.Members{Voters: []raft.NodeID{1}, Learners: []raft.NodeID{2, 3}}))
		must(t, parts[0].raft.Reconfigure(ctx, raft.Members{Voters: []raft.NodeID{1, 2, 3}}))
		must(t, parts[2].raft.AwaitApplied(ctx, put(g)))
		must(t, parts[2].raft.Follower().View(ctx, func(r kv.Reader) error {
			v, _, err := r.Get([]byte("k"))
			if !bytes.Equal(v, []byte{byte(g)}) {
				t.Errorf("group %d has %v", g, v)
			}
			return err
		}))
	}
	if n := int(all[2].accepted.Load()); n >= 2*len(groups) { // two, unless a handshake timed out
		t.Errorf("%d connections for %d groups", n, len(groups))
	}
	removed.Store(true)
	secret := put(0)
	for range 10 {
		put(0)
	}
	if groups[0][2].raft.Follower().LastSeq() >= secret {
		t.Error("a removed node still gets the log")
	}
}

// TestBook: what an older home says is not heeded, and what was heard outlives a restart.
func TestBook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cluster", "voter")
	if _, err := voter.OpenState(osfs.OS{}, file); fsapi.KindOf(err) != fsapi.NotExist {
		t.Fatalf("a book that is not there: %v", err)
	}
	must(t, voter.CreateState(osfs.OS{}, file, 1, false, []member.Member{{NodeID: 1, Voter: true, KeyFingerprint: "a"}}))
	b, err := voter.OpenState(osfs.OS{}, file)
	must(t, err)
	must(t, b.RecordMembers(7, 0, []member.Member{{NodeID: 1, Voter: true, KeyFingerprint: "a"}, {NodeID: 2, Voter: true, KeyFingerprint: "b"}}))
	must(t, b.RecordMembers(6, 0, []member.Member{{NodeID: 1, Voter: true, KeyFingerprint: "a"}, {NodeID: 2, KeyFingerprint: "b"}}))
	must(t, b.RecordMembers(8, 0, nil))
	b, err = voter.OpenState(osfs.OS{}, file)
	must(t, err)
	for _, c := range []struct {
		who member.Caller
		ok  bool
	}{{member.Caller{NodeID: 2, KeyFingerprint: "b"}, true}, {member.Caller{NodeID: 2, KeyFingerprint: "a"}, false}, {member.Caller{NodeID: 3}, false}, {member.Caller{}, false}} {
		if err := b.Admit(c.who); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c.who, err)
		}
	}
	must(t, b.RecordMembers(9, member.NewestLevel, b.Members()))
	if _, err := voter.OpenState(osfs.OS{}, file); err != nil {
		t.Errorf("a book of the newest level: %v", err)
	}
	must(t, b.End(false))
	if b, err = voter.OpenState(osfs.OS{}, file); err != nil || !b.Ended() || b.First() {
		t.Errorf("a book that has ended: %v", err)
	}
	must(t, b.RecordMembers(9, member.NewestLevel+1, b.Members()))
	if _, err := voter.OpenState(osfs.OS{}, file); fsapi.KindOf(err) != fsapi.NotSupported {
		t.Errorf("a book of nodes that know more: %v", err)
	}
}

// A node that is reset while it opens its old metadata still removes that.
func TestRenewWhileOpening(t *testing.T) {
	file := filepath.Join(t.TempDir(), "voter")
	must(t, voter.CreateState(osfs.OS{}, file, 2, false, []member.Member{{NodeID: 2, Name: "n2"}}))
	b, err := voter.OpenState(osfs.OS{}, file)
	must(t, err)
	opening := b.Incarnation()
	must(t, b.Renew(opening+1))
	if err := b.Begin(opening); fsapi.KindOf(err) != fsapi.Stale || !b.Renewed() {
		t.Fatalf("Begin of the old incarnation: %v; the metadata is to be removed: %v", err, b.Renewed())
	}
	must(t, b.Begin(opening+1))
	if b.Renewed() {
		t.Error("the new metadata is to be removed, too")
	}
}
