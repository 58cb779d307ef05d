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

// Reads are the follower reads of one node. Safe for concurrent use.
type Reads struct {
	barriers barriers
	epoch    atomic.Uint64 // see Expire

	served, forwarded atomic.Int64 // requests
}

// NewReads returns the reads of a node that may have a copy of the metadata.
func NewReads(r Replica, log *slog.Logger) *Reads {
	return &Reads{barriers: barriers{replica: r, log: log, volumes: map[fsapi.VolumeID]time.Time{}}}
}

// Counts returns how many requests the node's copy has answered alone, and how many of those that tried needed the leader.
func (rs *Reads) Counts() (served, forwarded int64) { return rs.served.Load(), rs.forwarded.Load() }

// Expire sends the further calls of all running requests to the leader, so that they see a right that was just revoked.
func (rs *Reads) Expire() { rs.epoch.Add(1) }

// maxPin is how long a request reads pinned metadata, which keeps old tables on the disk.
const maxPin = time.Second

type requestKey struct{}

// Begin starts a request that changes nothing. An FS may answer the calls with the returned context as of any one moment
// after Begin. Call end when the request is done.
func (rs *Reads) Begin(ctx context.Context) (_ context.Context, end func()) {
	if !rs.barriers.replica.Following() {
		return ctx, func() {}
	}
	q := &request{reads: rs, epoch: rs.epoch.Load(), deadline: time.Now().Add(maxPin)}
	return context.WithValue(ctx, requestKey{}, q), q.end
}

// request is the state of one Begin. Safe for concurrent use.
type request struct {
	reads    *Reads
	epoch    uint64
	deadline time.Time
	atLeader atomic.Bool // all further calls go there

	mu     sync.Mutex
	state  *State      // of the last barrier; guarded by mu
	meta   *meta.Store // pinned after it; guarded by mu
	views  []*view     // guarded by mu
	unpins []func()    // guarded by mu
}

// view is one volume as a request sees it.
type view struct {
	fs      *local.FS
	request *request
	volume  fsapi.VolumeID
	dirty   local.InoRanges
}

// cachedInodes bounds the inode cache of a view.
const cachedInodes = 256

// viewOf returns the view of the request of ctx, or nil if the leader must answer.
func viewOf(ctx context.Context, volume fsapi.VolumeID) *view {
	q, _ := ctx.Value(requestKey{}).(*request)
	if q == nil || !q.isLocal() {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, v := range q.views {
		if v.volume == volume {
			return v
		}
	}
	v := q.openLocked(ctx, volume)
	if v == nil {
		q.atLeader.Store(true)
		return nil
	}
	q.views = append(q.views, v)
	return v
}

func (q *request) isLocal() bool {
	if q.reads.epoch.Load() != q.epoch || time.Now().After(q.deadline) {
		q.atLeader.Store(true)
	}
	return !q.atLeader.Load()
}

// openLocked returns a new view, or nil. REQUIRES q.mu.
func (q *request) openLocked(ctx context.Context, volume fsapi.VolumeID) *view {
	if volume == 0 || !q.coversLocked(volume) && (!q.pinLocked(ctx, volume) || !q.coversLocked(volume)) {
		return nil
	}
	if rec, err := q.meta.Volume(ctx, volume); err != nil || rec.Deleting { // since the barrier
		return nil
	}
	fs, err := local.New(local.Options{Meta: q.meta, Blob: q.state.Blob, Volume: volume, ReadOnly: true, CachedInodes: cachedInodes, ReadAheadBytes: -1})
	if err != nil {
		return nil
	}
	return &view{fs: fs, request: q, volume: volume, dirty: q.state.Dirty[volume]}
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
	state := q.reads.barriers.await(ctx, volume)
	if state == nil || !q.isLocal() {
		return false
	}
	pinned, unpin, err := meta.Pin(state.Meta)
	if err != nil {
		return false
	}
	timer := time.AfterFunc(time.Until(q.deadline), unpin)
	q.state, q.meta, q.unpins = state, pinned, append(q.unpins, func() { timer.Stop(); unpin() })
	return true
}

func (q *request) end() {
	atLeader := q.atLeader.Swap(true)
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, unpin := range q.unpins {
		unpin()
	}
	if atLeader {
		q.reads.forwarded.Add(1)
	} else if len(q.views) > 0 {
		q.reads.served.Add(1)
	}
}

// accepts reports whether the result of a call that read some inodes can be returned. If not, the request goes on at the leader.
func (v *view) accepts(err error, inos ...fsapi.Ino) bool {
	ok := err == nil || isVerdict(err)
	for _, ino := range inos {
		ok = ok && ino < fsapi.FirstVirtualIno && !v.dirty.Contains(ino)
	}
	if !ok {
		v.request.atLeader.Store(true)
	}
	return ok
}

// isVerdict reports whether an error follows from the metadata, so that the leader would return it, too.
func isVerdict(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.NotExist || kind == fsapi.NoAttr || kind == fsapi.Access || kind == fsapi.NotDir
}
