package state

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// backChannel is how the client of a session is called.
type backChannel struct {
	minor uint32

	calling  sync.Mutex // the one slot
	sequence uint32     // of its last call; guarded by calling

	// Client.mu guards these.
	call   rpcmsg.Call // without XID
	usable bool        // the client accepts credentials that the door can give
	wanted bool        // the client has bound a connection at some time
	broken bool        // the two sides disagree about the slot
	conns  []*oncrpc.Back
}

func (b *backChannel) authorize(a *nfs4.BackchannelCtlArgs) {
	b.call = rpcmsg.Call{Program: a.Program, Version: nfs4.CallbackVersion, Procedure: nfs4.ProcCompound}
	i := slices.IndexFunc(a.Auth, func(a nfs4.CallbackAuth) bool { return a.Flavor == rpcmsg.AuthNone || a.Flavor == rpcmsg.AuthSys })
	b.usable = i >= 0
	if b.usable && a.Auth[i].Flavor == rpcmsg.AuthSys {
		b.call.Flavor, b.call.Cred = rpcmsg.AuthSys, a.Auth[i].Sys.Append(nil)
	}
}

func (b *backChannel) bind(conn *oncrpc.Back) { b.conns, b.wanted = with(b.conns, conn), true }

// conn is the newest connection that is open; nil: the client cannot be called.
func (b *backChannel) conn() *oncrpc.Back {
	for _, conn := range slices.Backward(b.conns) {
		if b.usable && !b.broken && !conn.Closed() {
			return conn
		}
	}
	return nil
}

// BackchannelCtl changes the program and the credentials of the session's callbacks.
func (t *Turn) BackchannelCtl(a *nfs4.BackchannelCtlArgs) {
	t.Client.mu.Lock()
	defer t.Client.mu.Unlock()
	t.session.back.authorize(a)
}

// flagsLocked is what SEQUENCE tells the client to repair. REQUIRES Client.mu.
func (s *Session) flagsLocked() (flags uint32) {
	if len(s.client.revoked) > 0 {
		flags |= nfs4.SeqRecallableStateRevoked
	}
	switch b := &s.back; {
	case b.broken:
		flags |= nfs4.SeqBackchannelFault
	case b.wanted && b.usable && b.conn() == nil:
		flags |= nfs4.SeqCBPathDownSession
		if s.client.callableLocked() == nil {
			flags |= nfs4.SeqCBPathDown
		}
	}
	return flags
}

// callableLocked is a session by which the client can be called, or nil. REQUIRES c.mu.
func (c *Client) callableLocked() *Session {
	for _, s := range slices.Backward(c.sessions) {
		if s.back.conn() != nil {
			return s
		}
	}
	return nil
}

// call makes one attempt at a callback, and reports whether the client has accepted it.
func (c *Client) call(m nfs4.Callback) bool {
	c.mu.Lock()
	s := c.callableLocked()
	c.mu.Unlock()
	if s == nil {
		return false
	}
	b := &s.back
	b.calling.Lock()
	defer b.calling.Unlock()
	c.mu.Lock()
	conn, call := b.conn(), b.call
	c.mu.Unlock()
	if conn == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.t.o.Lease/2)
	defer cancel()
	m.Minor, m.Session, m.Sequence = b.minor, s.id, b.sequence+1
	reply, err := conn.Call(ctx, call, m.Append(nil))
	if err != nil { // the next call has the same number: the client says so if it has seen that
		return false
	}
	sequence, all, err := nfs4.ReadCallbackReply(reply)
	switch {
	case err != nil:
		return false
	case sequence == nfs4.OK || sequence == nfs4.ErrRetryUncachedRep || sequence == nfs4.ErrSeqFalseRetry:
		b.sequence++
	case sequence == nfs4.ErrSeqMisordered:
		c.mu.Lock()
		defer c.mu.Unlock()
		b.broken = true
	}
	return all == nfs4.OK
}
