package leader

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
)

// Flush implements local.Options.StoreStaged: the node that staged the pieces writes them to the drives.
// fsapi.NotSupported means that the leader must do it.
func (s *Staging) Flush(ctx context.Context, vol fsapi.VolumeID, c blob.Class, pieces []vfs.StagedRange) (*fsapi.StoredData, error) {
	q := peer.FlushRequest{Volume: vol, Class: c}
	size, node := int64(0), uint32(0)
	for _, p := range pieces {
		on, id, ok := session.StagedAt(p.Bytes)
		if !ok || node != 0 && on != node {
			return nil, fsapi.Errorf(fsapi.NotSupported, "the bytes are on several machines")
		}
		node = on
		size += p.N
		q.Pieces = append(q.Pieces, peer.StagedPiece{ID: id, Skip: p.DataOff, Ino: p.Ino, Off: p.Off, N: p.N, More: p.More})
	}
	p := s.peer(node)
	if p == nil || size <= int64(s.blob().Options().JournalMaxBytes) {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%d bytes on node %d", size, node)
	}
	for hedges := 0; ; hedges++ {
		st, err := s.flushOnce(ctx, p, q, size, hedges < blob.MaxHedges)
		if _, stalled := errors.AsType[*blob.StallError](err); !stalled || hedges == blob.MaxHedges {
			return st, err
		}
	}
}

// flushOnce chooses drives for the pieces of q, and has the node write them. With hedge, the node may give up on drives that
// stall: the error is then a *blob.StallError, and the next choice avoids them.
func (s *Staging) flushOnce(ctx context.Context, p *Peer, q peer.FlushRequest, size int64, hedge bool) (*fsapi.StoredData, error) {
	ns := s.nodes()
	from := relativePosition(ns.Member(ns.o.Term.Number()), ns.Member(p.Number))
	e, end, err := s.blob().NewOffload(ctx, q.Volume, q.Class, size, from)
	if err != nil {
		return nil, err
	}
	defer end()
	q.HasSpare = hedge && e.HasSpare && !slices.ContainsFunc(e.Drives, func(d drive.Drive) bool { return !speeds(ns).Tracks(d.Info().ID) })
	q.Copy, q.Segments, q.SegmentBytes, q.Version, q.Keys = e.Copy, e.Segments, e.SegmentBytes, e.KeyVersion, ns.n.Keys.Generation()
	var targets []*Peer
	for _, d := range e.Drives {
		on, _ := servedBy(ns, d.Info().ID)
		if on == nil {
			return nil, fsapi.Errorf(fsapi.NotSupported, "only the leader writes to drive %s", d.Info().Name)
		}
		grant, err := s.grant(ctx, on, d.Info().ID)
		if err != nil {
			return nil, err
		}
		q.Drives, targets = append(q.Drives, peer.FlushDrive{Grant: grant, Info: d.Info(), Node: on.Number}), append(targets, on)
	}
	reply, err := callFlush(ctx, p, &q, size, targets)
	if err == nil && len(reply.Stalled) > 0 {
		for _, id := range reply.Stalled {
			speeds(ns).Stalled(id, from)
		}
		e.Discard(s.blob())
		return nil, &blob.StallError{Drives: reply.Stalled}
	}
	st := reply.StoredData
	if err == nil {
		err = s.blob().ValidateOffload(&e, &st)
	}
	if err != nil || slices.ContainsFunc(st.Segments, func(g fsapi.Segment) bool { return g.Copies[0].Count() < len(e.Drives) }) {
		s.forgetGrants(q.Drives)
	}
	if err == nil {
		err = s.blob().ValidateDuplicates(ctx, q.Volume, q.Class, &st)
	}
	if err != nil {
		e.Discard(s.blob())
	}
	return &st, err
}

// shortFlush is the size in bytes up to which the reply to a flush is too small to delay heartbeats.
const shortFlush = 16 << 20

// callFlush has a node flush. It gives up when the node of one of the drives becomes unreachable: the leader knows that
// sooner, and has other drives.
func callFlush(ctx context.Context, p *Peer, q *peer.FlushRequest, size int64, targets []*Peer) (peer.FlushReply, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		for !slices.ContainsFunc(targets, func(t *Peer) bool { return t.Unreachable() != nil }) {
			if clock.Sleep(ctx, clock.Real, heartbeatInterval/4) != nil {
				return
			}
		}
	}()
	connect := p.Link.Control // the request must not queue behind data
	if size > shortFlush {
		connect = p.Link.Bulk
	}
	return peer.CallOver[peer.FlushReply](ctx, connect, peer.OpStagedFlush, q)
}

// cachedGrant is a grant that serves many flushes.
type cachedGrant struct {
	drive.Grant
	started int64 // peer.NodeStatus.Started of the process that issued it
	from    *Peer
	term    remote.Term
	at      time.Time
}

// grant returns a grant for a drive of a node. At least half of its lifetime is left for the flush.
func (s *Staging) grant(ctx context.Context, on *Peer, id fsapi.DriveID) (_ drive.Grant, err error) {
	_, status, _, _ := on.Status()
	term := s.nodes().Term()
	s.mu.Lock()
	g := s.grants[id]
	s.mu.Unlock()
	if g.from == on && g.started == status.Started && g.term == term && time.Since(g.at) < remote.GrantTTL/2 {
		return g.Grant, nil
	}
	g = cachedGrant{from: on, started: status.Started, term: term, at: time.Now()}
	if g.Grant, err = remote.GrantAnyName(ctx, peerConn{on}, id, term); err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.grants[id] = g
	}
	return g.Grant, err
}

// forgetGrants drops grants that may be why a flush failed.
func (s *Staging) forgetGrants(drives []peer.FlushDrive) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range drives {
		delete(s.grants, drives[i].Info.ID)
	}
}
