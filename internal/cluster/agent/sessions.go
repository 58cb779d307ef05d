package agent

import (
	"bytes"
	"context"
	"errors"
	"net"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/vfs/relay"
)

// Number is this node's number in the cluster.
func (l *Agent) Number() member.NodeID { return l.member.NodeID }

// Name is this node's name in the cluster.
func (l *Agent) Name() string { return l.member.Name() }

// Proxy owns this node's ports for clients.
func (l *Agent) Proxy() *forward.Proxy { return l.proxy }

// Trusted reports whether this node may have the keys, and so serve clients itself. A node that is not a voter
// learns it from heartbeats: it is false before the first one, and in a cluster without voters.
func (l *Agent) Trusted() bool { return new(knownMember(l, l.member.NodeID)).Trusted() }

// knownMember returns a node as of the last heartbeat, or else as this one has stored it.
func knownMember(l *Agent, n member.NodeID) member.Member {
	m := l.roster.member(n)
	if m.NodeID == 0 && l.replica != nil {
		m = l.replica.state.Member(n)
	}
	return m
}

// DialSession opens a connection of a session (package vfs/remote) with the leader, which may be this node. The
// session has the administrator's rights, and its bytes go straight to and from the drives. During an election
// it waits, until ctx ends or for forward.LeaderWait. fsapi.Unauthorized unless the node is Trusted.
func (l *Agent) DialSession(ctx context.Context, readOnly bool) (net.Conn, error) {
	leader, err := l.dialLeader(ctx, readOnly)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go l.relay(far, func(context.Context) (net.Conn, error) { return leader, nil })
	return near, nil
}

// StoreKey returns the key for data that belongs to no volume. The caller must not write it to disk. It waits for
// a leader as DialSession does, and returns fsapi.Unauthorized unless the node is Trusted.
func (l *Agent) StoreKey(ctx context.Context) ([]byte, error) {
	s, err := forward.AwaitLeader(ctx, func(ctx context.Context) (*termStore, error) { return l.direct.store(ctx, anyGeneration) })
	if err != nil {
		return nil, err
	}
	return bytes.Clone(s.keys.StoreKey()), nil
}

// dialLeader opens a session's connection with the leader, without a relay.
func (l *Agent) dialLeader(ctx context.Context, readOnly bool) (net.Conn, error) {
	conn, err := l.proxy.Dial(ctx, forward.SocketPort)
	if err != nil {
		return nil, err
	}
	conn, err = client.UpgradeOn(ctx, conn, apiv1.SessionFor(readOnly).Path, api.SessionProtocol)
	if id := client.StoreOf(conn); id != "" {
		l.storeID.Store(&id)
	}
	return conn, err
}

// askStoreID returns the store's id, or "" if no leader has answered yet. A mount labels its spool with it, so it must
// not depend on whether this node leads.
func (l *Agent) askStoreID(ctx context.Context) string {
	if id := l.storeID.Load(); id != nil {
		return *id
	}
	conn, err := l.dialLeader(ctx, true)
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close() }()
	return client.StoreOf(conn)
}

// serveMount returns the handler for connections of mounts on this machine.
func (l *Agent) serveMount(readOnly bool) func(context.Context, net.Conn) error {
	return func(_ context.Context, conn net.Conn) error {
		go l.relay(conn, func(ctx context.Context) (net.Conn, error) { return l.dialLeader(ctx, readOnly) })
		return nil
	}
}

// relay carries a session's connection until either end is gone.
func (l *Agent) relay(conn net.Conn, dial func(context.Context) (net.Conn, error)) {
	if err := relay.Serve(l.proxy.Context(), conn, l.direct.relayOptions(dial)); err != nil && !errors.Is(err, net.ErrClosed) {
		l.Log.Debug("the connection of a session has ended", "err", err)
	}
}
