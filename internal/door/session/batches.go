package session

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// runBatches handles message.OpBatches. Each batch takes its slot as a call of its own would, and its transaction
// records it, so a retransmission finds its result at this server or the next.
func runBatches(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	fs, ok := s.fs().(vfs.GroupCommitter)
	if !ok || s.rights.Load().confined {
		return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported, "only the doors of a node send blind batches")
	}
	var q message.Batches
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	calls, err := decodeBatches(s, &q, c.Data)
	if err != nil {
		return rpc.Reply{}, err
	}
	ctx = vfs.WithCaller(s.ctx, vfs.CallerOf(ctx)) // they continue if the connection is lost
	ctx = vfs.WithRetries(ctx)                     // only HTTP doors send them
	slots, fresh := make([]*slot, len(calls)), make([]*vfs.BatchCall, 0, len(calls))
	for i, call := range calls {
		if slots[i] = takeSlot(s, &q.List[i].Head); slots[i] == nil {
			call.Err = fsapi.Errorf(fsapi.Interrupted, "a retransmission has overtaken the batch")
			continue
		}
		defer close(slots[i].done)
		fresh = append(fresh, call)
	}
	fs.BatchAll(ctx, fresh)
	a, synced := message.BatchesReply{List: make([]message.BatchResult, len(calls))}, map[fsapi.Ino]bool{}
	for i, call := range calls {
		r, err := &a.List[i], call.Err
		if err == nil {
			r.Reply, err = batchReply(ctx, s, call.Attrs, q.List[i].SyncDir, synced)
		}
		if err != nil {
			r.Err = &message.BatchError{Kind: fsapi.KindOf(err), Code: fsapi.CodeOf(err), Msg: err.Error()}
		}
		if sl := slots[i]; sl != nil {
			sl.reply, sl.err = r.Reply, err
		}
	}
	return rpc.Reply{Head: message.Marshal(&a)}, nil
}

// batchReply encodes the reply to a committed batch. synced has the directories that were synced since the commit.
func batchReply(ctx context.Context, s *session, attrs []fsapi.Attr, dir fsapi.Ino, synced map[fsapi.Ino]bool) ([]byte, error) {
	for i := range attrs {
		if err := s.awaitDurable(ctx, attrs[i].Ino); err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "sync a batch")
		}
	}
	if _, tried := synced[dir]; !tried {
		synced[dir] = syncAfterBatch(ctx, s, dir)
	}
	m := &message.BatchReply{List: attrs, Synced: synced[dir]}
	s.subscriber.trackMessage(m)
	return message.Marshal(m), nil
}

// decodeBatches gives each batch its credentials and its part of the content.
func decodeBatches(s *session, q *message.Batches, data []byte) ([]*vfs.BatchCall, error) {
	staging := s.srv.o.Staging
	if q.StagedID != 0 && (!s.rights.Load().allowsDirectIO() || staging == nil || !staging.MayStage(q.Node)) {
		return nil, errNotStaged
	}
	calls, off := make([]*vfs.BatchCall, len(q.List)), int64(0)
	for i := range q.List {
		b := &q.List[i]
		call, n := &vfs.BatchCall{Cred: s.mutationCred(b.Cred, &b.Head, ""), Ops: b.Ops}, int64(b.PutBytes)
		put := slices.IndexFunc(b.Ops, func(op vfs.Op) bool { return op.Kind == vfs.OpPut })
		switch {
		case i >= message.MaxBatches || b.Seq == 0 || b.IsRetransmit || n > 0 && (put < 0 || q.StagedID == 0 && off+n > int64(len(data))):
			return nil, fsapi.Errorf(fsapi.Invalid, "batch %d of the call is malformed", i)
		case n == 0:
		case q.StagedID != 0:
			call.Staged = vfs.StagedRange{N: n, DataOff: off, Bytes: stagedContent{staging, q.Node, q.StagedID}}
		default:
			b.Ops[put].Data = data[off : off+n : off+n]
		}
		calls[i], off = call, off+n
	}
	return calls, nil
}

// takeSlot begins a call in its slot. It returns nil if the slot has seen this call or a later one.
func takeSlot(s *session, h *message.Head) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if sl := s.slots[h.Slot]; sl != nil && sl.seq >= h.Seq {
		return nil
	}
	sl := &slot{seq: h.Seq, done: make(chan struct{}), cancel: func() {}, err: fsapi.Errorf(fsapi.Other, "the server failed to answer: its log says why")}
	s.slots[h.Slot] = sl
	return sl
}

// stagedContent is the data of a message.OpBatches, which its node keeps for the duration of the call.
type stagedContent struct {
	buffers StagingBuffers
	node    uint32
	id      uint64
}

// ReadAt implements vfs.StagedData.
func (c stagedContent) ReadAt(ctx context.Context, p []byte, off int64) error {
	return c.buffers.Read(ctx, c.node, c.id, p, off)
}

// Done implements vfs.StagedData.
func (stagedContent) Done() {}
