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

// Limits of a session. docs/guides/nfs.md lists them.
const (
	// MaxOps is the most operations of a compound.
	MaxOps = 128
	// MaxMessage is the most bytes of a request or reply.
	MaxMessage = fsal.MaxTransfer + 16<<10

	maxCached  = 8 << 10 // bytes of a reply that a slot keeps
	maxSlots   = 64
	slotBudget = 1 << 14 // of all sessions; further ones get fewSlots
	fewSlots   = 4
	minMessage = 96 // bytes of a SEQUENCE with its headers
	maxConns   = 64 // that a session remembers
)

// A session ID tells the next door whose it was:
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

// ClientOf is the client that a session was made for.
func ClientOf(id nfs4.SessionID) fsapi.ClientID {
	return fsapi.ClientID(binary.BigEndian.Uint64(id[:]))
}

// Session orders the requests of a client.
type Session struct {
	id     nfs4.SessionID
	client *Client
	fore   nfs4.Channel
	back   backChannel

	slots []slot         // guarded by Client.mu
	conns []*oncrpc.Back // of the fore channel; guarded by Client.mu
}

// slot has the last of the requests that a client makes one after the other.
type slot struct {
	used     bool
	aborted  bool // the next request has come, and was not answered
	sequence uint32
	sum      uint32        // of the request
	reply    []byte        // empty: it was too large to keep
	busy     bool          // the next request is under way
	free     chan struct{} // closed when that ends; nil: nobody waits
}

// CreateSession makes a session, and confirms its client.
func (t *Table) CreateSession(from Caller, minor uint32, a *nfs4.CreateSessionArgs) (res nfs4.CreateSessionRes, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.clients[a.Client]
	if c == nil {
		return res, nfs4.ErrStaleClientID
	}
	confirmed := t.owners[c.key].confirmed == c
	switch {
	case confirmed && a.Sequence == c.created.Sequence:
		return c.created, nil
	case !confirmed && from.Uid != c.principal:
		return res, nfs4.ErrClidInUse
	case a.Sequence != c.created.Sequence+1:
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
	s := &Session{id: res.Session, client: c, fore: res.Fore, slots: make([]slot, res.Fore.Slots), conns: []*oncrpc.Back{from.Back}}
	s.back.minor = minor
	s.back.authorize(&a.Callback)
	if res.Flags&nfs4.SessionBackChannel != 0 {
		s.back.bind(from.Back)
	}
	if !c.add(s) {
		return res, nfs4.ErrNoSpc
	}
	t.confirmLocked(c)
	t.sessions[s.id], c.created = s, res
	t.slots += len(s.slots)
	return res, nil
}

// negotiateLocked lowers what a client asks for to the limits. REQUIRES t.mu.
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

func (c *Client) add(s *Session) bool {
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

// DestroySession ends a session. Its client keeps its state.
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

// session finds a session.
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

// Strayed notes a session that was not found. One that another door made, or an earlier one, shows where its client had its
// state. The room for these is limited, so the caller must be of an export.
func (t *Table) Strayed(id nfs4.SessionID) {
	if id[11] != volatile && id[11] != persistent {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	was, known := t.strays[ClientOf(id)]
	const maxFormer = 4
	host := vfs.HostID(binary.BigEndian.Uint32(id[8:]) >> 8)
	if host != t.o.Host && !slices.Contains(was.hosts, host) && len(was.hosts) < maxFormer {
		was.hosts = append(was.hosts, host)
	}
	if known || len(t.strays) < maxClients {
		t.strays[ClientOf(id)] = stray{was.hosts, t.o.Clock.Now()}
	}
}

// Bind adds a connection to a session, and returns the directions that it serves.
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
		s.conns = with(s.conns, from.Back)
	}
	if dir&nfs4.Back != 0 {
		s.back.bind(from.Back)
	}
	return dir, nil
}

// with adds a connection to those that are still open, in the place of the oldest if there are many.
func with(conns []*oncrpc.Back, b *oncrpc.Back) []*oncrpc.Back {
	if slices.Contains(conns, b) {
		return conns
	}
	conns = slices.DeleteFunc(conns, (*oncrpc.Back).Closed)
	return append(conns[max(0, len(conns)+1-maxConns):], b)
}

// Sequence is a compound that begins with SEQUENCE.
type Sequence struct {
	*nfs4.SequenceArgs
	Back *oncrpc.Back
	Size int    // of the whole call, in bytes
	Ops  uint32 // how many there are
	Sum  uint32 // of the user and the other operations: it tells a retry from another request
}

// Turn is a compound that has a slot. One of Done and Abort must end it.
type Turn struct {
	Client *Client
	Limits nfs4.Channel
	Result nfs4.SequenceRes
	// Retry says that the compound has been carried out. The turn has ended then, and Reply is what Done was given; empty if that
	// was too large.
	Retry bool
	Reply []byte
	// Again says that an earlier attempt at the compound has ended with Abort.
	Again bool

	session *Session
	sum     uint32
}

// Begin gives a compound its slot, and renews the lease. A retry waits for the first request to end. After
// nfs4.ErrDeadSession, the caller must find out whether an earlier door has carried the request out.
func (t *Table) Begin(ctx context.Context, q Sequence) (Turn, error) {
	for {
		s, err := t.session(q.Session)
		if err != nil {
			return Turn{}, err
		}
		turn, wait, err := s.begin(&q)
		if wait == nil {
			return turn, err
		}
		select {
		case <-wait:
		case <-ctx.Done():
			return Turn{}, nfs4.ErrDelay
		}
	}
}

// begin is one attempt of Begin. wait is closed when the next may succeed.
func (s *Session) begin(q *Sequence) (turn Turn, wait <-chan struct{}, err error) {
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
	case c.ended: // the table has forgotten the session by the next attempt
		return turn, c.ctx.Done(), nil
	case !closed(c.after):
		return turn, c.after, nil
	case sl.busy:
		if sl.free == nil {
			sl.free = make(chan struct{})
		}
		return turn, sl.free, nil
	case sl.used && q.Sequence == sl.sequence && q.Sum != sl.sum:
		return turn, nil, nfs4.ErrSeqFalseRetry
	case sl.used && q.Sequence == sl.sequence:
		turn.Retry, turn.Reply = true, slices.Clone(sl.reply)
	case q.Sequence != sl.sequence+1:
		return turn, nil, nfs4.ErrSeqMisordered
	default:
		sl.busy, turn.Again = true, sl.aborted
		c.compounds++
		c.active.Add(1)
	}
	c.renewLocked()
	s.conns = with(s.conns, q.Back)
	turn.Client, turn.Limits, turn.session, turn.sum = c, s.fore, s, q.Sum
	turn.Result = nfs4.SequenceRes{
		Session: s.id, Sequence: q.Sequence, Slot: q.Slot,
		HighestSlot: s.fore.Slots - 1, TargetSlot: s.fore.Slots - 1, Flags: s.flagsLocked(),
	}
	return turn, nil, nil
}

// closed reports whether a channel is closed, or nil.
func closed(c <-chan struct{}) bool {
	return c == nil || chans.IsClosed(c)
}

// Done ends a turn, and keeps its reply for a retry.
func (t *Turn) Done(reply []byte) {
	t.end(func(sl *slot) {
		sl.used = true
		sl.aborted = false
		sl.sequence = t.Result.Sequence
		sl.sum = t.sum
		sl.reply = sl.reply[:0]
		if len(reply) <= int(t.Limits.MaxCached) {
			sl.reply = append(sl.reply, reply...)
		}
	})
}

// Abort ends a turn without using up its sequence number.
func (t *Turn) Abort() { t.end(func(sl *slot) { sl.aborted = true }) }

func (t *Turn) end(note func(*slot)) {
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
