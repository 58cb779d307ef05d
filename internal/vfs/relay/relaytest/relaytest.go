// Package relaytest simulates a node that stages writes and injects faults.
//
// It provides the hooks that a leader needs to use a relay.StagingBuffer in the same process. It must not
// depend on any particular test.
package relaytest

import (
	"context"
	"math/rand/v2"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/relay"
)

// Node is a simulated node whose staging buffer loses the requested item in one of five reads, at random. It is
// safe for concurrent use.
type Node struct {
	*relay.StagingBuffer
	Stored  atomic.Int64 // counts offloaded flushes; every fifth fails after it has stored the data
	Reading func()       // if not nil, called before each read; must not be changed during reads
}

var _ session.StagingBuffers = (*Node)(nil)

// NewNode returns a node with an empty staging buffer.
func NewNode() *Node { return &Node{StagingBuffer: relay.NewStagingBuffer(64 << 20)} }

// MayStage implements session.StagingBuffers.
func (n *Node) MayStage(uint32) bool { return true }

// Read implements session.StagingBuffers.
func (n *Node) Read(_ context.Context, _ uint32, id uint64, p []byte, off int64) error {
	if n.Reading != nil {
		n.Reading()
	}
	if rand.IntN(5) == 0 {
		n.StagingBuffer.Done(id)
	}
	data, err := n.Fetch(id, off, int64(len(p)))
	copy(p, data)
	return err
}

// Done implements session.StagingBuffers.
func (n *Node) Done(_ uint32, id uint64) { n.StagingBuffer.Done(id) }

// Store returns an implementation of local.Options.StoreStaged that writes to the drives of s.
func (n *Node) Store(s *blob.Store) func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, pieces []vfs.StagedRange) (*fsapi.StoredData, error) {
	return func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, held []vfs.StagedRange) (*fsapi.StoredData, error) {
		pieces, size := make([]blob.Piece, len(held)), int64(0)
		for i, p := range held {
			_, id, ok := session.StagedAt(p.Bytes)
			if !ok {
				return nil, fsapi.Errorf(fsapi.NotSupported, "the client has sent it")
			}
			data, err := n.Get(id, p.DataOff, p.N)
			if err != nil {
				return nil, err
			}
			pieces[i] = blob.Piece{Ino: p.Ino, Off: p.Off, Data: data, More: p.More}
			size += p.N
		}
		plan, end, err := s.NewOffload(ctx, vol, c, size, "")
		if err != nil {
			return nil, err
		}
		defer end()
		stored, err := s.StoreOffload(ctx, vol, plan, pieces, func(ctx context.Context, ids []fsapi.ChunkID) ([]fsapi.Chunk, error) {
			return blob.FindDuplicates(ctx, s.Options().Index, vol, c.Copies, ids)
		})
		if err != nil {
			return nil, err
		}
		if n.Stored.Add(1)%5 == 0 {
			return nil, fsapi.Errorf(fsapi.NoDevice, "the node went away")
		}
		return stored, s.ValidateOffload(&plan, stored)
	}
}

// Locate returns an implementation of local.Options.Locate for a node that also reads through s.
func Locate(s *blob.Store) func(ctx context.Context, l *vfs.Layout) bool {
	return func(ctx context.Context, l *vfs.Layout) bool {
		for i := range l.Extents {
			if _, err := s.Locate(ctx, l.Volume, &l.Extents[i]); err != nil {
				return false
			}
		}
		return true
	}
}
