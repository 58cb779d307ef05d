package leader

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// barrier handles peer.OpBarrier, the leader's side of a follower read (see package follower).
func barrier(ctx context.Context, ns *Nodes, q *peer.BarrierRequest) (b peer.Barrier, err error) {
	if ns.o.Term == nil {
		return b, fsapi.Errorf(fsapi.NotSupported, "no other node has the metadata")
	}
	term, confirm := ns.o.Term.BeginRequest()
	b.Before, b.Dirty = ns.o.Meta.LastSeq(), make([]local.InoRanges, len(q.Volumes))
	for i, id := range q.Volumes {
		b.Dirty[i] = ns.o.DirtyInodes(id)
	}
	b.Term, b.Seq = term, ns.o.Meta.LastSeq() // must be read after Dirty: see local.FS.DirtyInodes
	b.Keys = ns.n.Keys.Generation()
	if drives := ns.readable.get(ns); drives.Version != q.Drives {
		b.Drives = &drives
	}
	for _, id := range q.Read {
		ns.o.Blob().Options().Heat.Touch(id)
	}
	return b, confirm(raft.WithAck(ctx, q.Ack))
}

// readableDrives caches the drives that nodes may read. Safe for concurrent use.
type readableDrives struct {
	mu   sync.Mutex
	last peer.ReadableDrives // guarded by mu
	at   time.Time           // guarded by mu
}

// readableTTL is how long nodes may go on to try a drive that has failed, or miss one that is new.
const readableTTL = 500 * time.Millisecond

func (r *readableDrives) get(ns *Nodes) peer.ReadableDrives {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) < readableTTL {
		return r.last
	}
	var list []vfs.DriveLocation
	for _, e := range ns.o.Drives().Table.List() {
		if at, ok := driveLocation(ns, e.ID); ok {
			list = append(list, at)
		}
	}
	if r.at = time.Now(); r.last.Version == 0 || !slices.Equal(list, r.last.List) {
		r.last = peer.ReadableDrives{Version: r.last.Version + 1, List: list}
	}
	return r.last
}
