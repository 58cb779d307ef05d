package follower

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Reads manages a node's follower reads in one metadata group. Every request begins at the Reads of group 0. Safe
// for concurrent use.
type Reads struct {
	barriers barriers
	further  func(group uint32) *Reads
	epoch    atomic.Uint64 // see Expire

	served, forwarded atomic.Int64 // requests
}

// NewReads returns the reads of a node that may have a copy of the metadata. further returns those of another group, or nil.
func NewReads(r Replica, further func(group uint32) *Reads, log *slog.Logger) *Reads {
	return &Reads{barriers: barriers{replica: r, log: log, volumes: map[fsapi.VolumeID]time.Time{}}, further: further}
}

// Counts returns how many requests the node has answered alone, and for how many it has asked a leader.
func (rs *Reads) Counts() (served, forwarded int64) { return rs.served.Load(), rs.forwarded.Load() }

// Expire sends all further calls of running requests to the leader, so that they observe a permission that was
// just revoked.
func (rs *Reads) Expire() { rs.epoch.Add(1) }

// Location identifies a volume and its metadata group.
type Location struct {
	Group  uint32
	Volume fsapi.VolumeID // in group 0
	Name   string         // in a further group
}

// maxPin bounds how long a request may pin the metadata, since a pin keeps obsolete tables on disk.
const maxPin = time.Second

type requestKey struct{}

// Begin starts a request that changes nothing. An FS may answer the calls with the returned context as of any one moment
// after Begin. Call end when the request is done.
func (rs *Reads) Begin(ctx context.Context) (_ context.Context, end func()) {
	q := rs.newRequest()
	return context.WithValue(ctx, requestKey{}, q), q.end
}

func (rs *Reads) newRequest() *request {
	return &request{reads: rs, epoch: rs.epoch.Load(), deadline: time.Now().Add(maxPin)}
}

// request is the state of one Begin. Safe for concurrent use.
type request struct {
	reads    *Reads
	epoch    uint64
	deadline time.Time
	ended    atomic.Bool

	mu       sync.Mutex
	state    *State      // of the last barrier; guarded by mu
	meta     *meta.Store // pinned after it; guarded by mu
	views    []*view     // guarded by mu
	releases []func()    // guarded by mu
}

// view is one volume as a request sees it.
type view struct {
	source   *pinned
	request  *request
	at       Location
	atLeader atomic.Bool // all further calls go there, so that none goes back in time
}

// viewOf returns the view of a volume for the request in ctx, or nil if ctx does not come from Begin.
func viewOf(ctx context.Context, at Location) *view {
	if q, ok := ctx.Value(requestKey{}).(*request); ok {
		return q.view(ctx, at)
	}
	return nil
}

func (q *request) view(ctx context.Context, at Location) *view {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, v := range q.views {
		if v.at == at {
			return v
		}
	}
	v := &view{request: q, at: at}
	switch {
	case q.expired():
	case at.Group != 0:
		v.source = q.openFurtherLocked(ctx, at)
	case q.reads.barriers.replica.Following():
		v.source = q.openPinnedLocked(ctx, at.Volume)
	}
	v.atLeader.Store(v.source == nil)
	q.views = append(q.views, v)
	return v
}

func (q *request) expired() bool {
	return q.ended.Load() || q.reads.epoch.Load() != q.epoch || time.Now().After(q.deadline)
}

// try runs call on the local snapshot, unless ino is dirty or the view has expired. If ok is false, the caller
// must ask the leader, as must all later calls on this view. v may be nil.
func (v *view) try(ino fsapi.Ino, call func(*pinned) error) (ok bool, err error) {
	if v == nil || v.atLeader.Load() {
		return false, nil
	}
	if !v.request.expired() && !v.source.isDirty(ino) {
		if err = call(v.source); err == nil || isDefinitive(err) {
			return true, err
		}
	}
	v.useLeader()
	return false, nil
}

// useLeader sends all further calls on the view to the leader. v may be nil.
func (v *view) useLeader() {
	if v != nil {
		v.atLeader.Store(true)
	}
}

// cachedInodes bounds the inode cache of a view.
const cachedInodes = 256

// openFurtherLocked returns a volume of a further group, or nil. REQUIRES q.mu.
func (q *request) openFurtherLocked(ctx context.Context, at Location) *pinned {
	rs := q.reads.further(at.Group)
	if rs == nil || !rs.barriers.replica.Following() {
		return nil
	}
	volume, err := rs.barriers.replica.VolumeID(ctx, at.Name)
	if err != nil {
		return nil
	}
	there := rs.newRequest()
	q.releases = append(q.releases, there.end)
	return there.view(ctx, Location{Volume: volume}).source
}

// openPinnedLocked returns a volume of this group, or nil. REQUIRES q.mu.
func (q *request) openPinnedLocked(ctx context.Context, volume fsapi.VolumeID) *pinned {
	if !q.coversLocked(volume) && (!q.pinLocked(ctx, volume) || !q.coversLocked(volume)) {
		return nil
	}
	if rec, err := q.meta.Volume(ctx, volume); err != nil || rec.Deleting { // it was deleted after the barrier
		return nil
	}
	changed, ok := q.state.changedFiles(ctx, volume, q.meta.LastSeq())
	if !ok {
		return nil
	}
	fs, err := local.New(local.Options{Meta: q.meta, Blob: q.state.Blob, Volume: volume, ReadOnly: true, CachedInodes: cachedInodes, ReadAheadBytes: -1})
	if err != nil {
		return nil
	}
	return &pinned{fs, q.state.Dirty[volume], changed}
}

// coversLocked reports whether the last barrier asked for a volume. REQUIRES q.mu.
func (q *request) coversLocked(volume fsapi.VolumeID) (ok bool) {
	if q.state != nil {
		_, ok = q.state.Dirty[volume]
	}
	return ok
}

// pinLocked waits for a barrier and pins the metadata. REQUIRES q.mu.
func (q *request) pinLocked(ctx context.Context, volume fsapi.VolumeID) bool {
	state, release := q.reads.barriers.await(ctx, volume)
	q.releases = append(q.releases, release)
	if state == nil || q.expired() {
		return false
	}
	store, unpin, err := meta.Pin(state.Meta)
	if err != nil {
		return false
	}
	timer := time.AfterFunc(time.Until(q.deadline), unpin)
	q.state, q.meta, q.releases = state, store, append(q.releases, func() { timer.Stop(); unpin() })
	return true
}

func (q *request) end() {
	if q.ended.Swap(true) {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, release := range q.releases {
		release()
	}
	count := &q.reads.served
	for _, v := range q.views {
		if v.atLeader.Load() {
			count = &q.reads.forwarded
		}
	}
	if len(q.views) > 0 {
		count.Add(1)
	}
}
