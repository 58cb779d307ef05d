package agent

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// answer handles the leader's calls to read, release or flush the staged writes of this node's sessions.
func (x *directIO) answer(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	switch c.Op {
	case peer.OpStagedRead:
		q, err := peer.DecodeRequest[peer.StagedRead](c)
		if err != nil {
			return rpc.Reply{}, err
		}
		data, err := x.staged.Fetch(q.ID, q.Off, q.N)
		return rpc.Reply{Data: data}, err
	case peer.OpStagedRelease:
		ids, err := peer.DecodeRequest[[]uint64](c)
		x.staged.Done(ids...)
		return peer.EncodeReply(api.Empty{}, err)
	}
	q, err := peer.DecodeRequest[peer.FlushRequest](c)
	if err != nil {
		return rpc.Reply{}, err
	}
	stored, err := x.flush(ctx, &q)
	if stall, ok := errors.AsType[*blob.StallError](err); ok {
		return peer.EncodeReply(peer.FlushReply{Stalled: stall.Drives}, nil)
	}
	return peer.EncodeReply(stored, err)
}

// flush packs the requested staged writes into segments, and writes them to the drives that the leader chose. The
// writes stay staged until the leader releases them.
func (x *directIO) flush(ctx context.Context, q *peer.FlushRequest) (*fsapi.StoredData, error) {
	s, err := x.store(ctx, q.Keys)
	if err != nil {
		return nil, err
	}
	plan := blob.Offload{Class: q.Class, Copy: q.Copy, Segments: q.Segments, SegmentBytes: q.SegmentBytes, KeyVersion: q.Version, HasSpare: q.HasSpare}
	for i := range q.Drives {
		d, err := s.drives.target(&q.Drives[i])
		if err != nil {
			return nil, err
		}
		// The watcher lets the flush abandon calls to a stalled drive.
		plan.Drives = append(plan.Drives, watch.New(d, watch.Options{Latencies: s.drives.writeLatencies(d.Info().ID)}))
	}
	pieces, bytes := make([]blob.Piece, len(q.Pieces)), int64(0)
	for i, p := range q.Pieces {
		data, err := x.staged.Get(p.ID, p.Skip, p.N)
		if err != nil {
			return nil, err
		}
		pieces[i] = blob.Piece{Ino: p.Ino, Off: p.Off, Data: data, More: p.More}
		bytes += p.N
	}
	stored, err := s.StoreOffload(ctx, q.Volume, plan, pieces, func(ctx context.Context, ids []fsapi.ChunkID) ([]fsapi.Chunk, error) {
		return s.findDuplicates(ctx, &peer.DuplicatesRequest{Volume: q.Volume, Want: q.Class.Copies, IDs: ids})
	})
	if err == nil {
		x.written.Add(bytes)
	}
	return stored, err
}

// findDuplicates looks chunks up in the local replica, and falls back to the leader. A stale replica is safe,
// because the leader refuses to commit a reference to a chunk that no longer exists.
func (s *termStore) findDuplicates(ctx context.Context, q *peer.DuplicatesRequest) ([]fsapi.Chunk, error) {
	if index, err := s.index.open(ctx); err == nil {
		if found, err := blob.FindDuplicates(ctx, index, q.Volume, q.Want, q.IDs); err == nil {
			return found, nil
		}
	}
	return peer.Call[[]fsapi.Chunk](ctx, s.leader, peer.OpDuplicates, q)
}
