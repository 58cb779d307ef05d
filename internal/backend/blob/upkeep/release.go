package upkeep

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A shared chunk has the copies that all its files ask for, and nothing happens to it when the
// most demanding of them goes. Releasing finds out who still uses such chunks and gives them what
// these ask for. The trash and snapshots keep their number of copies but pin none to a tier: where
// the files with a name let a copy be evicted, it may be.
//
// It reads all extents of the volume, so it is left to relayout jobs, of which one is started
// every releaseEvery, and to Release.
const (
	releaseWindow = 1 << 18 // chunks whose holders are looked for at once; some 300 bytes each
	releaseScans  = 8       // of the extents, in one relayout
	releaseEvery  = 7 * 24 * time.Hour
	maxPins       = 100
)

// Pin says that a file's data has more copies than it asks for, because another file shares it.
type Pin struct {
	File, By fsapi.Ino
	Want     []fsapi.CopySpec // that File asks for
	Copies   []fsapi.CopySpec // that By asks for
}

// Release lays out the files at or below an inode now, without a job, and takes from their data
// the copies that no file asks for any more. It returns up to 100 reasons why some stay.
func (u *moves) Release(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino) ([]Pin, error) {
	l := &layouter{moves: u, t: unrecorded{}, vol: vol, tops: []fsapi.Ino{top}, scans: releaseScans}
	err := l.files(ctx, []byte{layoutCount})
	return l.pins, err
}

// spare notes a chunk for release.
func (l *layouter) spare(id fsapi.ChunkID, s chunkUse) {
	if l.scans == 0 {
		l.note.kept++
		return
	}
	if l.surplus == nil {
		l.surplus = map[fsapi.ChunkID]chunkUse{}
	}
	l.surplus[id] = s
}

// release gives the chunks that were noted what their holders ask for.
func (l *layouter) release(ctx context.Context, h *homes) error {
	spare := l.surplus
	if l.surplus = nil; len(spare) == 0 {
		return nil
	}
	l.scans--
	found, err := l.moves.o.Meta.Holders(ctx, l.vol, slices.Collect(maps.Keys(spare)))
	if err != nil {
		return err
	}
	bySegment := map[fsapi.SegmentID][]*meta.Holders{}
	for id, c := range found {
		if c.Named > 0 && !c.Loc.Segment.IsJournal() {
			bySegment[c.Loc.Segment] = append(bySegment[c.Loc.Segment], c)
			l.notePins(spare[id], c)
		}
	}
	for id, chunks := range bySegment {
		if err := notGone(l.releaseSegment(ctx, h, id, chunks, spare)); err != nil {
			return err
		}
	}
	return l.flush(ctx, h)
}

func (l *layouter) notePins(s chunkUse, c *meta.Holders) {
	for _, f := range c.Files {
		known := func(p Pin) bool { return p.File == s.ino && p.By == f.Ino }
		if len(l.pins) < maxPins && !fsapi.Covers(s.want, f.Copies) && !slices.ContainsFunc(l.pins, known) {
			l.pins = append(l.pins, Pin{File: s.ino, By: f.Ino, Want: s.want, Copies: f.Copies})
		}
	}
}

// releaseSegment is release for chunks of one segment. Where they are all that lives in it, and
// need the same, only its record changes.
func (l *layouter) releaseSegment(ctx context.Context, h *homes, id fsapi.SegmentID, chunks []*meta.Holders, spare map[fsapi.ChunkID]chunkUse) error {
	s, err := l.moves.o.Meta.Segment(ctx, id)
	if err != nil {
		return err
	}
	before := len(chunks)
	chunks = slices.DeleteFunc(chunks, func(c *meta.Holders) bool { return fsapi.Covers(l.needs(c, s.Want), s.Want) })
	if l.note.kept += before - len(chunks); len(chunks) == 0 {
		return nil
	}
	slices.SortFunc(chunks, func(a, b *meta.Holders) int { return int(a.Loc.Offset) - int(b.Loc.Offset) })
	first, same, bytes := l.needs(chunks[0], s.Want), true, int64(0)
	for _, c := range chunks {
		same = same && sameCopies(l.needs(c, s.Want), first)
		bytes += int64(c.Loc.Length)
	}
	if live, err := l.references(ctx, s); err == nil && same && live.bytes == bytes {
		return l.want(ctx, s, first)
	}
	if err := l.moves.copies.movable(&s, true); err != nil {
		return err
	}
	var waiting int64
	for i, c := range chunks {
		h.moving = append(h.moving, chunkMove{c.Chunk, spare[c.ID], l.needs(c, s.Want)})
		if waiting += int64(c.Len); h.waiting()+waiting < l.moves.o.BatchBytes && i < len(chunks)-1 {
			continue
		}
		if err := l.moveChunks(ctx, h); err != nil {
			return err
		}
		if waiting = 0; h.waiting() >= l.moves.o.BatchBytes {
			if err := l.flush(ctx, h); err != nil {
				return err
			}
		}
	}
	return nil
}

// needs are the copies that the holders of a chunk call for. have are those it has.
func (l *layouter) needs(c *meta.Holders, have []fsapi.CopySpec) (want []fsapi.CopySpec) {
	for _, f := range c.Files {
		want = fsapi.CoverCopies(want, f.Copies)
	}
	if c.Named == c.Refs {
		return l.sole(have, want)
	}
	return keptFor(have, want)
}

// keptFor are the copies of data that files want with some copies, and that the trash or a
// snapshot has with others.
func keptFor(have, want []fsapi.CopySpec) []fsapi.CopySpec {
	kept := slices.Clone(fsapi.CoverCopies(have, want))
	for _, w := range want {
		if i := slices.IndexFunc(kept, func(k fsapi.CopySpec) bool { return k.Tier == w.Tier }); w.Evictable {
			kept[i].Evictable, kept[i].EvictAfter = true, w.EvictAfter
		}
	}
	return kept
}

// startReleases starts the relayout of each volume in which files may ask for different copies.
func (u *scheduler) startReleases(ctx context.Context) error {
	vols, err := u.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range vols {
		_, uniform, err := u.o.Meta.UniformCopies(ctx, v.ID)
		if err != nil || uniform || v.Deleting {
			continue // it is tried again next time
		}
		if partial, err := u.o.Meta.Receiving(ctx, v.ID); err != nil || partial {
			continue
		}
		if _, err := u.Runner.Start(ctx, JobRelayout, topArgs(v.ID, fsapi.RootIno), false); err != nil {
			return err
		}
	}
	return nil
}
