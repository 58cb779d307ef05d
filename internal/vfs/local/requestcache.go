package local

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/vfs"
)

// This file is a persistent duplicate request cache. A client such as NFS may retransmit a change, even to another node
// or after a failover. The call's last transaction stores its fsapi.RequestID (from fsapi.Call.Record), so the change and
// its record are atomic. All records are loaded at first use, so checking a new request reads nothing.

// How long a request is remembered. Those stored by an earlier server expire requestTTL after this one starts. A slot,
// as in NFSv4.1, holds only its latest request; NFSv3 requests are slotless.
const (
	requestTTL = time.Hour
	// slotlessTTL is short because only the ID identifies such a request, and a restarted client may reuse it.
	slotlessTTL = 5 * time.Minute
)

// requestCache executes each fsapi.RequestID of a volume at most once. Safe for concurrent use.
type requestCache struct {
	*volume
	names     *namespace
	start     time.Time
	slotLocks keymutex.Mutex // held for a whole call, before all other locks

	// Each record index below next is in one of the lists, in free, or reserved by a call or sweep.
	mu     sync.Mutex
	bySlot map[string]*list.Element // elements of the lists; nil until loaded; guarded by mu
	// The lists hold *storedRequest, oldest first. Eviction takes from the longer one, so that the unbounded slotless
	// requests of a busy client do not displace the others. Guarded by mu.
	slotted, slotless list.List
	free              []uint32 // guarded by mu
	next              uint32   // guarded by mu
}

// storedRequest is the record of an executed request.
type storedRequest struct {
	fsapi.RequestRecord
	expires time.Time
}

func (rs *requestCache) listOf(r *fsapi.RequestRecord) *list.List {
	if r.Slot == r.ID {
		return &rs.slotless
	}
	return &rs.slotted
}

// hasRequestID reports whether a call carries a request identity and has not passed through runOnce yet.
func hasRequestID(c *fsapi.Cred) bool { return c.Call.Request.ID != "" }

// CachedResult implements vfs.FS.
func (fs *FS) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	if r.ID == "" {
		return fsapi.Attr{}, vfs.ErrNotExecuted
	}
	return fs.requests.runOnce(ctx, &fsapi.Cred{Call: fsapi.Call{Request: r}}, 0, 0, nil)
}

// runOnce calls change with credentials that carry the record of c's request. For a duplicate it replays the reply instead.
// A nil change only asks for that reply. ino and typ are as in fsapi.RequestRecord.
func (rs *requestCache) runOnce(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, typ fsapi.FileType, change func(*fsapi.Cred) (fsapi.Attr, error)) (fsapi.Attr, error) {
	q := c.Call.Request
	if len(q.Slot) > fsapi.MaxRequestIDLen || len(q.ID) > fsapi.MaxRequestIDLen {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.Invalid, "the slot and the id of a request may have %d bytes each", fsapi.MaxRequestIDLen)
	}
	slot := cmp.Or(q.Slot, q.ID)
	unlock, err := rs.slotLocks.LockContext(ctx, slot)
	if err != nil {
		return fsapi.Attr{}, fsapi.Wrap(fsapi.KindOf(err), err, "wait for the same request at another node")
	}
	defer unlock()
	last, err := rs.lastInSlot(slot)
	switch {
	case err != nil:
		return fsapi.Attr{}, err
	case last != nil && last.ID == q.ID:
		return rs.replayReply(ctx, &last.RequestRecord)
	case change == nil:
		return fsapi.Attr{}, vfs.ErrNotExecuted
	}
	old, index, err := rs.reserveIndex(slot)
	if err != nil {
		return fsapi.Attr{}, err
	}
	r := &storedRequest{RequestRecord: fsapi.RequestRecord{Index: index, Slot: slot, ID: q.ID, Ino: ino, Type: typ}, expires: rs.now().Add(requestTTL)}
	if q.Slot == "" {
		r.expires = r.expires.Add(slotlessTTL - requestTTL)
	}
	defer rs.releaseIndex(r, old)
	cred := *c
	cred.Call.Request, cred.Call.Record = fsapi.RequestID{}, &r.RequestRecord
	a, err := change(&cred)
	if err == nil && r.At.IsZero() && !rs.readOnly() { // no transaction of the call has stored it
		err = rs.updateShared(func(tx *meta.Tx) error {
			tx.SetCaller(&cred)
			return nil
		})
	}
	return a, err
}

// runOnceNoAttr is runOnce for a change that returns no attributes.
func (rs *requestCache) runOnceNoAttr(ctx context.Context, c *fsapi.Cred, change func(*fsapi.Cred) error) error {
	_, err := rs.runOnce(ctx, c, 0, 0, func(c *fsapi.Cred) (fsapi.Attr, error) { return fsapi.Attr{}, change(c) })
	return err
}

// replayReply returns the reply to a duplicate. It syncs the log first, because the original call may have ended before that.
func (rs *requestCache) replayReply(ctx context.Context, r *fsapi.RequestRecord) (fsapi.Attr, error) {
	if err := rs.o.Meta.Sync(ctx); err != nil || r.Ino == 0 {
		return fsapi.Attr{}, err
	}
	n, err := rs.names.recallLeaseAndPin(ctx, r.Ino)
	if k := fsapi.KindOf(err); k == fsapi.Stale || k == fsapi.NotExist {
		return fsapi.Attr{Ino: r.Ino, Type: cmp.Or(r.Type, fsapi.TypeRegular)}, nil
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	return n.attr(), nil
}

// lastInSlot returns the stored request of a slot, or nil.
func (rs *requestCache) lastInSlot(slot string) (*storedRequest, error) {
	if rs.closed.Load() {
		return nil, rs.errClosed()
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if err := rs.loadLocked(); err != nil {
		return nil, err
	}
	if e := rs.bySlot[slot]; e != nil {
		return e.Value.(*storedRequest), nil
	}
	return nil, nil
}

// loadLocked reads the stored requests on first use. REQUIRES rs.mu.
func (rs *requestCache) loadLocked() error {
	if rs.bySlot != nil {
		return nil
	}
	var stored []fsapi.RequestRecord
	if !rs.o.ReadOnly { // else another server changes them
		var err error
		if stored, err = rs.o.Meta.Requests(rs.ctx, rs.vol); err != nil {
			return err
		}
	}
	rs.bySlot, rs.free, rs.next = make(map[string]*list.Element, len(stored)), nil, 0
	rs.slotted.Init()
	rs.slotless.Init()
	for _, r := range stored {
		for ; rs.next < r.Index; rs.next++ {
			rs.free = append(rs.free, rs.next)
		}
		rs.next++
	}
	slices.SortFunc(stored, func(a, b fsapi.RequestRecord) int { return a.At.Compare(b.At) })
	for _, r := range stored {
		rs.bySlot[r.Slot] = rs.listOf(&r).PushBack(&storedRequest{r, rs.start.Add(requestTTL)})
	}
	return nil
}

// reserveIndex reserves a record index for a slot's next request, until releaseIndex. old is the record that it will
// overwrite, or nil.
func (rs *requestCache) reserveIndex(slot string) (old *storedRequest, index uint32, err error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	e := rs.bySlot[slot]
	switch last := len(rs.free) - 1; {
	case e != nil:
	case last >= 0:
		index, rs.free = rs.free[last], rs.free[:last]
		return nil, index, nil
	case rs.next < meta.MaxRequests:
		rs.next++
		return nil, rs.next - 1, nil
	case rs.slotted.Len() > rs.slotless.Len():
		e = rs.slotted.Front()
	case rs.slotless.Len() == 0:
		return nil, 0, fsapi.Errorf(fsapi.Busy, "%d requests are under way: try again", rs.next)
	default:
		e = rs.slotless.Front()
	}
	old = rs.removeLocked(e)
	return old, old.Index, nil
}

// removeLocked removes a request from memory. The caller then owns its index. REQUIRES rs.mu.
func (rs *requestCache) removeLocked(e *list.Element) *storedRequest {
	r := e.Value.(*storedRequest)
	rs.listOf(&r.RequestRecord).Remove(e)
	if rs.bySlot[r.Slot] == e {
		delete(rs.bySlot, r.Slot)
	}
	return r
}

// releaseIndex ends a reservation. It caches r if the call stored it, and otherwise puts old back.
func (rs *requestCache) releaseIndex(r, old *storedRequest) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	switch {
	case rs.bySlot == nil: // see ImportRequests
	case !r.At.IsZero():
		rs.bySlot[r.Slot] = rs.listOf(&r.RequestRecord).PushBack(r)
	case old == nil:
		rs.free = append(rs.free, r.Index)
	case old.Slot == r.Slot:
		rs.bySlot[old.Slot] = rs.listOf(&old.RequestRecord).PushBack(old)
	default: // it was the oldest, and the next request replaces it
		rs.listOf(&old.RequestRecord).PushFront(old)
	}
}

// deleteExpired deletes the requests that have expired (bounded growth, D20).
func (rs *requestCache) deleteExpired() error {
	expired, err := rs.takeExpired()
	if err != nil || len(expired) == 0 {
		return err
	}
	err = rs.o.Meta.DeleteRequests(rs.ctx, rs.vol, expired)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.free = append(rs.free, expired...) // records that could not be deleted will be overwritten
	return err
}

// takeExpired removes the expired requests from memory. The caller then owns their indexes.
func (rs *requestCache) takeExpired() (indexes []uint32, err error) {
	now := rs.now()
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.bySlot == nil && now.Sub(rs.start) < requestTTL {
		return nil, nil
	}
	if err := rs.loadLocked(); err != nil {
		return nil, err
	}
	for _, e := range []*list.Element{rs.slotted.Front(), rs.slotless.Front()} {
		for e != nil {
			next := e.Next()
			if !now.Before(e.Value.(*storedRequest).expires) {
				indexes = append(indexes, rs.removeLocked(e).Index)
			}
			e = next
		}
	}
	return indexes, nil
}

// ImportRequests durably stores the request records of a volume that moves here from another store
// (meta.Store.RequestRecords). Call it before any client uses the volume.
func ImportRequests(ctx context.Context, fs *FS, records []meta.ReplayRecord) error {
	rs := &fs.requests
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.bySlot, rs.start = nil, rs.now()
	return rs.o.Meta.PutRequestRecords(ctx, rs.vol, records)
}

// withoutRequest returns a copy of c for a transaction that is not the call's last, and so must not store its request.
func withoutRequest(c *fsapi.Cred) *fsapi.Cred {
	cred := *c
	cred.Call.Record = nil
	return &cred
}
