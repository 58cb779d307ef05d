package state

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of a session. docs/reference/limits.md lists them.
const (
	// MaxOps is the maximum number of operations in a compound.
	MaxOps = 128
	// MaxMessage is the maximum size of a request or reply, in bytes.
	MaxMessage = fsal.MaxTransfer + 16<<10

	maxCached  = 8 << 10 // largest reply that a slot caches, in bytes
	maxSlots   = 64
	slotBudget = 1 << 14 // total for all sessions; beyond it, new sessions get fewSlots
	fewSlots   = 4
	minMessage = 96 // bytes of a SEQUENCE with its headers
	maxConns   = 64 // connections tracked per channel
)

// A session ID encodes enough for another server to identify its client and its node (offset, length, field):
//
//	 0 8  fsapi.ClientID
//	 8 3  vfs.HostID
//	11 1  volatile or persistent
//	12 4  random
const (
	volatile   = 0x5a
	persistent = 0xa5
)

func newSessionID(client fsapi.ClientID, host vfs.HostID, kind byte) (id nfs4.SessionID) {
	binary.BigEndian.PutUint64(id[:], uint64(client))
	binary.BigEndian.PutUint32(id[8:], uint32(host)<<8|uint32(kind))
	binary.BigEndian.PutUint32(id[12:], rand.Uint32())
	return id
}

// ClientOf extracts the client's identity from a session ID, which may come from another server.
func ClientOf(id nfs4.SessionID) fsapi.ClientID {
	return fsapi.ClientID(binary.BigEndian.Uint64(id[:]))
}

// Session is an NFSv4.1 session: a slot table with its reply cache, and a backchannel.
type Session struct {
	id     nfs4.SessionID
	client *Client
	fore   nfs4.Channel
	back   backChannel

	slots []slot                // guarded by Client.mu
	conns []*oncrpc.Backchannel // of the fore channel; guarded by Client.mu
}

// slot is an entry of the reply cache (RFC 8881, 2.10.6.1). It runs one request at a time. A request with the
// ID sequence is a retransmission and is never executed again; sequence+1 is new; any other ID is misordered.
type slot struct {
	used     bool          // a request has completed in this slot
	aborted  bool          // an attempt at sequence+1 ended with Abort
	sequence uint32        // ID of the last completed request
	checksum uint32        // checksum of that request
	reply    []byte        // its reply; empty if that was too large to cache
	busy     bool          // sequence+1 is executing
	free     chan struct{} // closed when busy is cleared; nil if there are no waiters
}

// CreateSession implements CREATE_SESSION. A client's first session confirms its client ID.
func (t *Table) CreateSession(from Caller, minor uint32, a *nfs4.CreateSessionArgs) (res nfs4.CreateSessionRes, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.clients[a.Client]
	if c == nil {
		return res, nfs4.ErrStaleClientID
	}
	confirmed := t.owners[c.key].confirmed == c
	switch {
	case confirmed && a.Sequence == c.lastCreateSession.Sequence:
		return c.lastCreateSession, nil
	case !confirmed && from.Uid != c.principal:
		return res, nfs4.ErrClidInUse
	case a.Sequence != c.lastCreateSession.Sequence+1:
		return res, nfs4.ErrSeqMisordered
	}
	if res, err = t.negotiateLocked(a); err != nil {
		return res, err
	}
	kind := byte(volatile)
	if a.Flags&nfs4.SessionPersist != 0 {
		kind = persistent
	}
	for res.Session == (nfs4.SessionID{}) || t.sessions[res.Session] != nil {
		res.Session = newSessionID(c.key, t.o.Host, kind)
	}
	s := &Session{id: res.Session, client: c, fore: res.Fore, slots: make([]slot, res.Fore.Slots), conns: []*oncrpc.Backchannel{from.Back}}
	s.back.minor = minor
	s.back.configure(&a.Callback)
	if res.Flags&nfs4.SessionBackChannel != 0 {
		s.back.bind(from.Back)
	}
	if !c.addSession(s) {
		return res, nfs4.ErrNoSpc
	}
	t.confirmLocked(c)
	t.sessions[s.id], c.lastCreateSession = s, res
	t.slots += len(s.slots)
	return res, nil
}

// negotiateLocked reduces the requested channel attributes to the server's limits. REQUIRES t.mu.
func (t *Table) negotiateLocked(a *nfs4.CreateSessionArgs) (res nfs4.CreateSessionRes, err error) {
	if a.Flags&^(nfs4.SessionPersist|nfs4.SessionBackChannel|nfs4.SessionRDMA) != 0 {
		return res, nfs4.ErrInval
	}
	smallest := min(a.Fore.MaxRequest, a.Fore.MaxResponse, a.Back.MaxRequest, a.Back.MaxResponse)
	if smallest < minMessage || a.Fore.MaxOps == 0 || a.Fore.Slots == 0 {
		return res, nfs4.ErrTooSmall
	}
	slots := uint32(maxSlots)
	if t.slots >= slotBudget {
		slots = fewSlots
	}
	res = nfs4.CreateSessionRes{Sequence: a.Sequence, Flags: a.Flags &^ nfs4.SessionRDMA, Back: a.Back, Fore: nfs4.Channel{
		MaxRequest: min(a.Fore.MaxRequest, MaxMessage), MaxResponse: min(a.Fore.MaxResponse, MaxMessage),
		MaxCached: min(a.Fore.MaxCached, maxCached), MaxOps: min(a.Fore.MaxOps, MaxOps), Slots: min(a.Fore.Slots, slots),
	}}
	res.Back.Slots = min(res.Back.Slots, 1)
	if res.Back.Slots == 0 || res.Back.MaxOps < 2 {
		res.Flags &^= nfs4.SessionBackChannel
	}
	return res, nil
}

func (c *Client) addSession(s *Session) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.sessions) == maxSessions {
		return false
	}
	c.sessions = append(c.sessions, s)
	c.renewLocked()
	return true
}

// forgetLocked removes a session from the table. REQUIRES t.mu.
func (t *Table) forgetLocked(s *Session) {
	delete(t.sessions, s.id)
	t.slots -= len(s.slots)
}

// DestroySession implements DESTROY_SESSION. The client keeps its opens, locks and delegations.
func (t *Table) DestroySession(from Caller, id nfs4.SessionID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.sessions[id]
	if s == nil {
		return nfs4.ErrBadSession
	}
	c := s.client
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(s.conns, from.Back) && !slices.Contains(s.back.conns, from.Back) {
		return nfs4.ErrConnNotBoundToSession
	}
	c.sessions = slices.DeleteFunc(c.sessions, func(o *Session) bool { return o == s })
	t.forgetLocked(s)
	return nil
}

// session looks up a session. An unknown ID yields NFS4ERR_DEADSESSION if the session was persistent, and
// NFS4ERR_BADSESSION otherwise.
func (t *Table) session(id nfs4.SessionID) (*Session, error) {
	t.mu.RLock()
	s := t.sessions[id]
	t.mu.RUnlock()
	if s != nil {
		return s, nil
	}
	if id[11] == persistent {
		return nil, nfs4.ErrDeadSession
	}
	return nil, nfs4.ErrBadSession
}

// RecordUnknownSession remembers that a client has presented a session of another node, or from before a
// restart. The ID shows where the client had its state. The number of records is limited, so the caller must
// first check that an export admits the client.
func (t *Table) RecordUnknownSession(id nfs4.SessionID) {
	if id[11] != volatile && id[11] != persistent {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	was, known := t.returning[ClientOf(id)]
	const maxFormer = 4
	host := vfs.HostID(binary.BigEndian.Uint32(id[8:]) >> 8)
	if host != t.o.Host && !slices.Contains(was.hosts, host) && len(was.hosts) < maxFormer {
		was.hosts = append(was.hosts, host)
	}
	if known || len(t.returning) < maxClients {
		t.returning[ClientOf(id)] = returningClient{was.hosts, t.o.Clock.Now()}
	}
}

// Bind implements BIND_CONN_TO_SESSION, and returns the channels that the connection was bound to.
func (t *Table) Bind(from Caller, a *nfs4.BindConnToSessionArgs) (nfs4.Direction, error) {
	s, err := t.session(a.Session)
	if err != nil {
		return 0, nfs4.ErrBadSession
	}
	dir := a.Direction
	if dir == nfs4.BackOrBoth {
		dir = nfs4.Both
	}
	if dir < nfs4.Fore || dir > nfs4.Both {
		return 0, nfs4.ErrInval
	}
	s.client.mu.Lock()
	defer s.client.mu.Unlock()
	if dir&nfs4.Fore != 0 {
		s.conns = addConn(s.conns, from.Back)
	}
	if dir&nfs4.Back != 0 {
		s.back.bind(from.Back)
	}
	return dir, nil
}

// addConn adds b to conns. It drops closed connections, and the oldest one if there would be more than
// maxConns.
func addConn(conns []*oncrpc.Backchannel, b *oncrpc.Backchannel) []*oncrpc.Backchannel {
	if slices.Contains(conns, b) {
		return conns
	}
	conns = slices.DeleteFunc(conns, (*oncrpc.Backchannel).Closed)
	return append(conns[max(0, len(conns)+1-maxConns):], b)
}

// Sequence describes a compound that starts with SEQUENCE.
type Sequence struct {
	*nfs4.SequenceArgs
	Back     *oncrpc.Backchannel
	Size     int    // of the whole call, in bytes
	Ops      uint32 // number of operations
	Checksum uint32 // covers the user and the other operations, to detect false retries
}

// SlotUse is a compound's hold on a session slot. Unless Cached is set, the caller must release it with
// either Done or Abort.
type SlotUse struct {
	Client *Client
	Limits nfs4.Channel
	Result nfs4.SequenceRes
	// Cached means that the request has already completed, and the slot is not held. Reply is then its cached
	// reply, or empty if that was too large to cache.
	Cached bool
	Reply  []byte
	// AfterAbort means that an earlier attempt at this request ended with Abort.
	AfterAbort bool

	session  *Session
	checksum uint32
}

// Begin implements SEQUENCE: it acquires the slot and renews the lease. A retransmission waits until the
// original request has finished. After nfs4.ErrDeadSession, the caller must find out whether a previous
// server executed the request.
func (t *Table) Begin(ctx context.Context, q Sequence) (SlotUse, error) {
	for {
		s, err := t.session(q.Session)
		if err != nil {
			return SlotUse{}, err
		}
		turn, wait, err := s.begin(&q)
		if wait == nil {
			return turn, err
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return SlotUse{}, nfs4.ErrDelay
		}
	}
}

// begin tries to acquire the slot. If wait is not nil, the caller must try again once it is closed.
func (s *Session) begin(q *Sequence) (turn SlotUse, wait <-chan struct{}, err error) {
	switch {
	case q.Slot >= s.fore.Slots:
		return turn, nil, nfs4.ErrBadSlot
	case q.Ops > s.fore.MaxOps:
		return turn, nil, nfs4.ErrTooManyOps
	case q.Size > int(s.fore.MaxRequest):
		return turn, nil, nfs4.ErrReqTooBig
	}
	c := s.client
	c.mu.Lock()
	defer c.mu.Unlock()
	sl := &s.slots[q.Slot]
	switch {
	case c.removed: // the next attempt will not find the session
		return turn, c.ctx.Done(), nil
	case !closed(c.predecessor): // the previous incarnation still has state
		return turn, c.predecessor, nil
	case sl.busy:
		if sl.free == nil {
			sl.free = make(chan struct{})
		}
		return turn, sl.free, nil
	case sl.used && q.Sequence == sl.sequence && q.Checksum != sl.checksum:
		return turn, nil, nfs4.ErrSeqFalseRetry
	case sl.used && q.Sequence == sl.sequence:
		turn.Cached, turn.Reply = true, slices.Clone(sl.reply)
	case q.Sequence != sl.sequence+1:
		return turn, nil, nfs4.ErrSeqMisordered
	default:
		sl.busy, turn.AfterAbort = true, sl.aborted
		c.compounds++
		c.active.Add(1)
	}
	c.renewLocked()
	s.conns = addConn(s.conns, q.Back)
	turn.Client, turn.Limits, turn.session, turn.checksum = c, s.fore, s, q.Checksum
	turn.Result = nfs4.SequenceRes{
		Session: s.id, Sequence: q.Sequence, Slot: q.Slot,
		HighestSlot: s.fore.Slots - 1, TargetSlot: s.fore.Slots - 1, Flags: s.statusFlagsLocked(),
	}
	return turn, nil, nil
}

// closed reports whether a channel is closed, or nil.
func closed(c <-chan struct{}) bool {
	return c == nil || chans.IsClosed(c)
}

// Done advances the slot's sequence ID, caches a copy of reply if it fits, and releases the slot.
func (t *SlotUse) Done(reply []byte) {
	t.release(func(sl *slot) {
		sl.used = true
		sl.aborted = false
		sl.sequence = t.Result.Sequence
		sl.checksum = t.checksum
		sl.reply = sl.reply[:0]
		if len(reply) <= int(t.Limits.MaxCached) {
			sl.reply = append(sl.reply, reply...)
		}
	})
}

// Abort releases the slot without advancing its sequence ID, so that a retransmission is executed again.
func (t *SlotUse) Abort() { t.release(func(sl *slot) { sl.aborted = true }) }

func (t *SlotUse) release(note func(*slot)) {
	c := t.Client
	c.mu.Lock()
	defer c.mu.Unlock()
	sl := &t.session.slots[t.Result.Slot]
	note(sl)
	sl.busy = false
	if sl.free != nil {
		close(sl.free)
		sl.free = nil
	}
	c.compounds--
	c.renewed = c.t.o.Clock.Now()
	c.active.Done()
}
