package agent

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/follower"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// reads returns the follower reads of a further group; nil if its part does not run.
func (h *Host) reads(group uint32) (rs *follower.Reads) {
	h.update(group, func(p *runningPart) {
		if p.agent != nil {
			rs = p.agent.Reads
		}
	})
	return rs
}

var _ follower.Replica = (*directIO)(nil)

// Following implements follower.Replica.
func (x *directIO) Following() bool {
	if x.replica == nil {
		return false
	}
	leader := x.replica.leader()
	return leader != 0 && leader != x.member.NodeID
}

// VolumeID implements follower.Replica.
func (x *directIO) VolumeID(ctx context.Context, name string) (fsapi.VolumeID, error) {
	s, err := x.store(ctx, anyGeneration)
	if err != nil {
		return 0, err
	}
	m, err := s.index.open(ctx)
	if err != nil {
		return 0, err
	}
	v, err := m.VolumeByName(ctx, name)
	return v.ID, err
}

// Tail implements follower.Replica.
func (x *directIO) Tail() (kv.Tail, kv.Seq, error) {
	r := x.replica.running()
	if r == nil {
		return nil, 0, errNoIndex
	}
	last := r.Follower().LastSeq()
	tail, err := r.Follower().Tail(last + 1)
	return tail, last, err
}

// Barrier implements follower.Replica.
func (x *directIO) Barrier(ctx context.Context, volumes []fsapi.VolumeID) (*follower.State, error) {
	s, err := x.store(ctx, anyGeneration)
	if err != nil {
		return nil, err
	}
	r := x.replica.running()
	if r == nil {
		return nil, errNoIndex
	}
	q := peer.BarrierRequest{Volumes: volumes, Read: s.accessed.take(), Ack: r.Ack()}
	if have := s.index.readable.Load(); have != nil {
		q.Drives = have.Version
	}
	b, err := peer.Call[peer.Barrier](ctx, s.leader, peer.OpBarrier, q)
	if err != nil {
		return nil, err
	}
	// Batch numbers are comparable only within one Raft log, and this node's log may predate a recovery.
	if len(b.Dirty) != len(volumes) || r.Status().Term != b.Term || x.replica.leader() != x.roster.leader().NodeID {
		return nil, fsapi.Errorf(fsapi.Busy, "this node does not follow the leader of term %d", b.Term)
	}
	if b.Drives != nil {
		s.drives.learn(b.Drives.List)
		s.index.readable.Store(b.Drives)
	}
	if err := s.open(ctx, b.Keys); err != nil {
		return nil, err
	}
	if err := r.AwaitApplied(ctx, b.Seq); err != nil {
		return nil, err
	}
	state := &follower.State{
		Before: b.Before, Blob: followerBlob{local.AdaptBlobStore(s.Store), s},
		Dirty: make(map[fsapi.VolumeID]local.InoRanges, len(volumes)),
	}
	for i, id := range volumes {
		state.Dirty[id] = b.Dirty[i]
	}
	state.Meta, err = s.index.open(ctx)
	return state, err
}

// followerIndex is the blob.Index of a node: its copy of the metadata, which may lag. Safe for concurrent use.
type followerIndex struct {
	x        *directIO
	meta     atomic.Pointer[meta.Store]
	readable atomic.Pointer[peer.ReadableDrives] // as of the last barrier; nil: there was none
}

var errNoIndex = fsapi.Errorf(fsapi.Busy, "only the leader knows where the data is now")

// open returns the copy. It fails if the node has none yet, or leads.
func (i *followerIndex) open(ctx context.Context) (*meta.Store, error) {
	if s := i.meta.Load(); s != nil {
		return s, nil
	}
	if !i.x.Following() {
		return nil, errNoIndex
	}
	s, err := meta.OpenReadOnly(ctx, i.x.replica.running().Follower(), meta.Options{Clock: i.x.node.Clock})
	if err != nil {
		return nil, errNoIndex
	}
	i.meta.Store(s)
	return s, nil
}

// Chunk implements blob.Index.
func (i *followerIndex) Chunk(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error) {
	s, err := i.open(ctx)
	if err != nil {
		return fsapi.Chunk{}, err
	}
	return s.Chunk(ctx, vol, id)
}

// Segment implements blob.Index. The record has only the copies that this node may read.
func (i *followerIndex) Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	s, err := i.open(ctx)
	drives := i.readable.Load()
	if err != nil || drives == nil {
		return fsapi.Segment{}, errNoIndex
	}
	seg, err := s.Segment(ctx, id)
	if err != nil {
		return seg, err
	}
	seg.Copies = blob.DirectCopies(seg.Copies, func(id fsapi.DriveID) bool {
		return slices.ContainsFunc(drives.List, func(d vfs.DriveLocation) bool { return d.ID == id })
	})
	if len(seg.Copies) == 0 {
		return seg, errNoIndex
	}
	return seg, nil
}

// JournalFrame implements blob.Index.
func (i *followerIndex) JournalFrame(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location) ([]byte, error) {
	s, err := i.open(ctx)
	if err != nil {
		return nil, err
	}
	return s.JournalFrame(ctx, vol, loc)
}

// followerBlob is the blob store of follower reads. It records which segments they read, since the leader needs
// that for tiering and does not see these reads.
type followerBlob struct {
	local.Blob
	s *termStore
}

// ReadExtent implements local.Blob.
func (b followerBlob) ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error {
	err := b.s.ReadExtent(ctx, vol, ext, off, p)
	if err == nil && ext.Kind == fsapi.ExtentData && !blob.IsScanning(ctx) {
		if seg, err := b.s.Locate(ctx, vol, new(*ext)); err == nil { // else it is in the journal
			b.s.accessed.add(seg.ID)
		}
	}
	return err
}

// accessLog collects segments for peer.BarrierRequest.Read. Safe for concurrent use.
type accessLog struct {
	mu       sync.Mutex
	segments map[fsapi.SegmentID]struct{} // guarded by mu
	takenAt  time.Time                    // guarded by mu
}

// A node reports a sample of at most maxAccessed segments, once in accessInterval.
const (
	maxAccessed    = 1024
	accessInterval = time.Second
)

func (l *accessLog) add(id fsapi.SegmentID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.segments == nil {
		l.segments = map[fsapi.SegmentID]struct{}{}
	}
	if len(l.segments) < maxAccessed {
		l.segments[id] = struct{}{}
	}
}

// take empties the log, if a report is due.
func (l *accessLog) take() []fsapi.SegmentID {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments) == 0 || time.Since(l.takenAt) < accessInterval {
		return nil
	}
	list := slices.Collect(maps.Keys(l.segments))
	l.segments, l.takenAt = nil, time.Now()
	return list
}
