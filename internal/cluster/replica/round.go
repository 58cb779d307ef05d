package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// What one step of a round takes, at most.
const (
	pageBytes    = 1 << 20  // records of the tree that are asked for at a time
	pieceBytes   = 32 << 20 // chunks that are stored, and recorded with the records that need them, at a time
	pieceEntries = 4096     // such records
	surplusStep  = 1024     // records that one transaction takes away
	touchedMax   = 50_000   // inodes and names above which all that is in memory is read again
)

// Round brings the next moment, or goes on with the one that is on its way. With State.History, all snapshots
// that the replica lacks come first.
func (f *Follower) Round(ctx context.Context) error {
	f.work.Lock()
	defer f.work.Unlock()
	if !f.ready {
		if err := f.o.Meta.DropQuotas(ctx, f.state.Volume); err != nil {
			return err
		}
		f.ready = true
	}
	for {
		if err := f.arrive(ctx); err != nil {
			return err
		}
		present := f.state.Round.Copy == nil
		if err := f.whole(ctx); err != nil || present {
			return err
		}
	}
}

// arrive brings all of one moment.
func (f *Follower) arrive(ctx context.Context) error {
	if err := f.back(ctx); err != nil {
		return err
	}
	if f.state.Round == nil {
		if err := f.begin(ctx); err != nil {
			return err
		}
		if err := f.back(ctx); err != nil {
			return err
		}
	}
	if f.state.Round.Come {
		return nil
	}
	return f.bring(ctx)
}

// begin asks for a moment.
func (f *Follower) begin(ctx context.Context) error {
	r := Round{Asked: f.o.Clock.Now()}
	var have []string
	for _, m := range slices.Backward(f.state.Moments) {
		_, err := f.o.Meta.SnapshotByID(ctx, f.state.Volume, m.Snapshot)
		if errors.Is(err, fsapi.NotExist) { // somebody deleted it
			continue
		}
		if err != nil {
			return err
		}
		have = append(have, m.Name)
	}
	copies, err := f.copies(ctx)
	if err != nil {
		return err
	}
	// Two replicas in one store would take each other's moments away under one name.
	who := fmt.Sprintf("%s/%d", f.o.Store, f.state.Volume)
	if r.Moment, err = f.source.Begin(ctx, Request{As: f.state.As, Who: who, Of: f.state.Of, Have: have, History: f.state.History, Copies: copies}); err != nil {
		return err
	}
	for _, name := range r.Deleted {
		if err := f.dropSnapshot(ctx, name); err != nil {
			return err
		}
	}
	if r.All, err = f.source.Size(ctx, Span{From: r.Base, To: r.Name, History: f.state.History}); err != nil {
		return err
	}
	var back *Back
	if r.Base != "" && r.Base != f.state.last().Name {
		// The newest is lost at the source. The difference is to an older one, which the volume has to be
		// before any of it is stored: the state says both at once.
		if back, err = f.wayTo(ctx, r.Base); err != nil {
			return err
		}
	}
	f.touched, f.counted = meta.NewTouched(f.state.Volume), 0
	return f.change(ctx, func(s *State) { s.Round, s.Back = &r, back })
}

// bring brings what has not come yet.
func (f *Follower) bring(ctx context.Context) error {
	if err := f.o.Meta.BeginReceive(ctx, f.state.Volume, f.state.Round.Next); err != nil {
		return err
	}
	for !f.state.Round.Come {
		r := *f.state.Round
		list, next, err := f.source.Entries(ctx, Span{From: r.Base, To: r.Name, History: f.state.History}, r.Mark, pageBytes)
		if errors.Is(err, fsapi.NotExist) {
			return f.lost(ctx, err)
		}
		if err != nil {
			return err
		}
		if r.Base == "" {
			if err := f.clear(ctx, r.Mark, next, list); err != nil {
				return err
			}
		}
		f.count(-f.counted) // of an attempt at this page that failed
		if err := f.store(ctx, list); err != nil {
			return ownFull(err)
		}
		if f.touched != nil && len(f.touched.Inodes)+len(f.touched.Names) > touchedMax {
			f.touched = nil
		}
		err = f.change(ctx, func(s *State) {
			now := *f.state.Round // with what store has counted
			now.Mark, now.Come = next, next == nil
			now.Done.Entries += int64(len(list))
			s.Round = &now
		})
		if err != nil {
			return err
		}
		f.counted = 0
	}
	return nil
}

// lost gives up a round whose moment the source does not have any more.
func (f *Follower) lost(ctx context.Context, err error) error {
	name := f.state.Round.Name // giveUp forgets it
	f.o.Log.Warn("the source deleted the snapshot that was being transferred: another takes its place", "snapshot", name, "err", err)
	if err := f.giveUp(ctx); err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.Busy, "the source deleted snapshot %s while it was being transferred", name)
}

// clear takes away what the volume has in the range of a page, and the source has not.
func (f *Follower) clear(ctx context.Context, from, to meta.Mark, page []meta.Entry) error {
	for {
		list, err := f.o.Meta.Surplus(ctx, f.state.Volume, from, to, page, surplusStep, f.state.History)
		if err != nil || len(list) == 0 {
			return err
		}
		if err := f.receive(ctx, nil, list); err != nil {
			return err
		}
	}
}

// store makes entries hold here, with the chunks that they need.
func (f *Follower) store(ctx context.Context, list []meta.Entry) error {
	for len(list) > 0 {
		var err error
		tries := 0
		for {
			var p *piece
			if p, err = f.cut(ctx, list); err != nil {
				return err
			}
			if err = f.storePiece(ctx, p); err == nil {
				list = list[len(p.entries):]
				break
			}
			// A chunk that was here has been swept since it was looked for.
			if tries++; !errors.Is(err, fsapi.Conflict) || tries == 5 {
				return err
			}
		}
	}
	return nil
}

// piece is as many entries as are stored in one transaction.
type piece struct {
	entries []meta.Entry
	class   blob.Class
	chunks  []wanted // that are not here, or not reusable
	small   []small
	bytes   int64 // of the extents, whether they had to come or not
}

// wanted is a chunk that is to come, with where it is first needed.
type wanted struct {
	id  fsapi.ChunkID
	ino fsapi.Ino
	off int64
}

// small is an entry with the bytes of a small file.
type small struct {
	at int // in piece.entries
	fsapi.Extent
}

func (f *Follower) cut(ctx context.Context, list []meta.Entry) (*piece, error) {
	class, err := f.class(ctx)
	if err != nil {
		return nil, err
	}
	p := &piece{entries: list, class: class}
	dedup := f.o.Blob.NewDedup(f.state.Volume, class)
	asked := map[fsapi.ChunkID]bool{}
	size := int64(0)
	for i := range list {
		if i == pieceEntries || size >= pieceBytes {
			p.entries = list[:i]
			break
		}
		e, ok, err := list[i].Extent()
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		p.bytes += e.Len
		switch e.Kind {
		case fsapi.ExtentInline:
			p.small = append(p.small, small{i, e})
			size += int64(len(e.Inline))
		case fsapi.ExtentData:
			if asked[e.Chunk] {
				continue
			}
			asked[e.Chunk] = true
			dup, _, err := dedup.Find(ctx, e.Chunk)
			if err != nil {
				return nil, err
			}
			if dup.Reusable {
				continue
			}
			p.chunks = append(p.chunks, wanted{e.Chunk, list[i].Ino(), e.Off})
			size += int64(e.ChunkLen)
		}
	}
	return p, nil
}

func (f *Follower) storePiece(ctx context.Context, p *piece) error {
	entries := p.entries
	var stored *fsapi.Stored
	if len(p.chunks)+len(p.small) > 0 {
		var err error
		if stored, err = f.fetch(ctx, p); err != nil {
			return err
		}
		entries = slices.Clone(entries)
		inlined(entries, p.small, stored)
	}
	if err := f.receive(ctx, stored, entries); err != nil {
		return err
	}
	f.count(p.bytes)
	if len(p.chunks) > 0 { // the rest of the round may take hours
		f.report(nil)
	}
	return nil
}

// count adds to the bytes that have come of the page that is being stored.
func (f *Follower) count(bytes int64) {
	f.counted += bytes
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.state.Round != nil {
		r := *f.state.Round
		r.Done.Bytes += bytes
		f.state.Round = &r
	}
}

// class is how this store keeps the data of the volume.
func (f *Follower) class(ctx context.Context) (blob.Class, error) {
	pol, err := f.o.Meta.VolumePolicy(ctx, f.state.Volume)
	if err != nil {
		return blob.Class{}, err
	}
	// A volume that was a source may have a policy at its root, where 'strake policy set /' puts it.
	err = f.o.Meta.View(ctx, f.state.Volume, func(tx *meta.Tx) error {
		own, err := tx.Policy(fsapi.RootIno)
		pol = own.Or(pol)
		return err
	})
	return blob.ClassOf(pol), err
}

// fetch brings the chunks of a piece, and makes them durable here.
func (f *Follower) fetch(ctx context.Context, p *piece) (*fsapi.Stored, error) {
	b := f.o.Blob.NewBatch(ctx, f.state.Volume, p.class)
	defer b.Abort()
	for _, s := range p.small {
		if err := b.AddInlineChunk(ctx, s.Chunk, p.entries[s.at].Ino(), s.Inline); err != nil {
			return nil, err
		}
	}
	ids := make([]fsapi.ChunkID, len(p.chunks))
	for i := range ids {
		ids[i] = p.chunks[i].id
	}
	if len(ids) > 0 {
		next := 0
		err := f.source.Chunks(ctx, ids, func(data []byte) error {
			c := p.chunks[next]
			next++
			return b.AddChunk(ctx, c.id, c.ino, c.off, data)
		})
		if err != nil {
			return nil, err
		}
		if next < len(ids) {
			return nil, fsapi.Errorf(fsapi.IO, "the source sent %d chunks of %d", next, len(ids))
		}
	}
	return b.Finish(ctx, blob.Auto)
}

// inlined puts small files as they are stored here into their entries.
func inlined(entries []meta.Entry, list []small, stored *fsapi.Stored) {
	frames := map[fsapi.ChunkID][]byte{}
	for i := range stored.Extents {
		frames[stored.Extents[i].Chunk] = stored.Extents[i].Inline
	}
	for _, s := range list {
		e := s.Extent
		if e.Inline = frames[e.Chunk]; e.Inline == nil {
			e.Kind = fsapi.ExtentData // this store keeps it as a chunk
		}
		entries[s.at].SetExtent(&e)
	}
}

// receive commits entries, with what was stored for them.
func (f *Follower) receive(ctx context.Context, stored *fsapi.Stored, list []meta.Entry) error {
	_, err := f.o.Meta.Update(ctx, f.state.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		if stored != nil {
			if err := tx.Record(stored); err != nil {
				return err
			}
		}
		if f.state.History {
			return tx.ReceiveWithTrash(list)
		}
		return tx.Receive(list)
	})
	if err != nil || f.touched == nil {
		return err
	}
	for i := range list {
		if list[i].IsRemoval() {
			continue
		}
		if err := f.touched.Received(&list[i]); err != nil {
			return err
		}
	}
	return nil
}

// whole shows a moment that has come, in the place of the last one.
func (f *Follower) whole(ctx context.Context) error {
	r := f.state.Round
	if err := f.o.Meta.EndReceive(ctx, f.state.Volume); err != nil {
		return err
	}
	if err := f.keepCopy(ctx, r.Copy); err != nil {
		return err
	}
	snap, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, meta.Snapshot{Name: r.Name, Auto: true})
	if errors.Is(err, fsapi.Exist) { // by an attempt whose end was not written down
		snap, err = f.o.Meta.SnapshotByName(ctx, f.state.Volume, r.Name)
	}
	if err != nil {
		return err
	}
	var old []Whole
	if f.state.Start != 0 && f.state.Left == "" {
		old = append(old, Whole{Name: f.state.StartName})
	}
	err = f.change(ctx, func(s *State) {
		// Who began to read of the one before may still do so.
		keep := s.Moments[max(0, len(s.Moments)-1):]
		old = append(old, s.Moments[:len(s.Moments)-len(keep)]...)
		s.Moments = append(slices.Clone(keep), Whole{Name: r.Name, Snapshot: snap.ID, Taken: r.Taken})
		if s.Round, s.Start, s.StartName = nil, 0, ""; r.Copy == nil {
			s.AsOf = r.Asked
		}
	})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.seen = r.Seen
	f.mu.Unlock()
	touched := f.touched
	f.touched = nil
	if f.missed { // what the last one changed may still be in memory
		touched = nil
	}
	f.missed = true
	if err := f.o.FS.Show(ctx, snap.ID, touched); err != nil {
		return err
	}
	f.missed = false
	all, err := f.o.Meta.Snapshots(ctx, f.state.Volume)
	if err != nil {
		return err
	}
	for _, s := range all { // the end of a process may have left some behind
		mine := s.Auto && !s.Deleting && (isMoment(s.Name, f.state.As) || isCopyMoment(s.Name, f.state.As) || strings.HasPrefix(s.Name, unfinished))
		if mine && !slices.ContainsFunc(f.state.Moments, func(m Whole) bool { return m.Name == s.Name }) {
			old = append(old, Whole{Name: s.Name})
		}
	}
	for _, m := range old {
		if err := f.dropSnapshot(ctx, m.Name); err != nil {
			return err
		}
	}
	return nil
}

func (f *Follower) dropSnapshot(ctx context.Context, name string) error {
	err := f.o.FS.DeleteSnapshot(ctx, fsapi.Root, name)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}
