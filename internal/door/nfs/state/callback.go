package state

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// backChannel carries a session's callbacks to the client. It has a single slot, so callbacks are serialized.
type backChannel struct {
	minor uint32

	calling  sync.Mutex // held while the slot is in use
	sequence uint32     // sequence ID of the last callback that the client saw; guarded by calling

	// Client.mu guards these.
	call      rpcmsg.Call // header template, without XID
	usable    bool        // the client accepts AUTH_NONE or AUTH_SYS
	everBound bool        // the client has bound a connection at least once
	broken    bool        // client and server disagree about the sequence ID
	conns     []*oncrpc.Backchannel
}

// configure sets the callback program, and picks the first security flavor that the server supports.
func (b *backChannel) configure(a *nfs4.BackchannelCtlArgs) {
	b.call = rpcmsg.Call{Program: a.Program, Version: nfs4.CallbackVersion, Procedure: nfs4.ProcCompound}
	i := slices.IndexFunc(a.Auth, func(a nfs4.CallbackAuth) bool { return a.Flavor == rpcmsg.AuthNone || a.Flavor == rpcmsg.AuthSys })
	b.usable = i >= 0
	if b.usable && a.Auth[i].Flavor == rpcmsg.AuthSys {
		b.call.Flavor, b.call.Cred = rpcmsg.AuthSys, a.Auth[i].Sys.Append(nil)
	}
}

func (b *backChannel) bind(conn *oncrpc.Backchannel) {
	b.conns, b.everBound = addConn(b.conns, conn), true
}

// conn returns the newest open connection, or nil if callbacks are impossible.
func (b *backChannel) conn() *oncrpc.Backchannel {
	for _, conn := range slices.Backward(b.conns) {
		if b.usable && !b.broken && !conn.Closed() {
			return conn
		}
	}
	return nil
}

// BackchannelCtl changes the program and the credentials of the session's callbacks.
func (t *SlotUse) BackchannelCtl(a *nfs4.BackchannelCtlArgs) {
	t.Client.mu.Lock()
	defer t.Client.mu.Unlock()
	t.session.back.configure(a)
}

// statusFlagsLocked returns the sr_status_flags of a SEQUENCE reply. REQUIRES Client.mu.
func (s *Session) statusFlagsLocked() (flags uint32) {
	if len(s.client.revoked) > 0 {
		flags |= nfs4.SeqRecallableStateRevoked
	}
	switch b := &s.back; {
	case b.broken:
		flags |= nfs4.SeqBackchannelFault
	case b.everBound && b.usable && b.conn() == nil:
		flags |= nfs4.SeqCBPathDownSession
		if s.client.callbackSessionLocked() == nil {
			flags |= nfs4.SeqCBPathDown
		}
	}
	return flags
}

// callbackSessionLocked returns the newest session with a working backchannel, or nil. REQUIRES c.mu.
func (c *Client) callbackSessionLocked() *Session {
	for _, s := range slices.Backward(c.sessions) {
		if s.back.conn() != nil {
			return s
		}
	}
	return nil
}

// sendCallback sends m once, and reports whether the client accepted it.
func (c *Client) sendCallback(m nfs4.Callback) bool {
	c.mu.Lock()
	s := c.callbackSessionLocked()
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
	if err != nil { // the next callback reuses the sequence ID; the client's status shows if it has seen this one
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
