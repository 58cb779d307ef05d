package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file reads the batches that continue the groups from the mirror files. A batch counts only if it names the number and the
// stamp of its predecessor, so torn, reused and foreign records add nothing.

// mirroredBatches are the verified batches of some mirror files.
type mirroredBatches struct {
	next  map[kv.Position]mirroredBatch // by the position of the batch before
	holes []mirrorHole
	errs  []error // of drives and files that could not be read
}

type mirroredBatch struct {
	kv.Batch
	run, durable kv.Seq // of its record
}

// mirrorHole is the record that follows unreadable bytes in a file.
type mirrorHole struct {
	mirrorRecord
	drive, file string
}

// readMirrors reads the batches after seq from the mirror files on drives.
func readMirrors(ctx context.Context, drives []drive.Drive, key []byte, seq kv.Seq) *mirroredBatches {
	m := &mirroredBatches{next: map[kv.Position]mirroredBatch{}}
	for _, d := range drives {
		files, err := listMirrorFiles(ctx, d)
		if err != nil {
			m.errs = append(m.errs, err)
		}
		for _, f := range files {
			data, err := readMirrorFile(ctx, d, f)
			if err != nil && !errors.Is(err, fsapi.NotExist) { // it is deleted once the groups have its batches
				m.errs = append(m.errs, err)
			}
			m.addFile(data, key, seq, mirrorHole{drive: d.Info().Name, file: f.Name})
		}
	}
	return m
}

func listMirrorFiles(ctx context.Context, d drive.Drive) (files []drive.Blob, err error) {
	err = d.List(ctx, prefixMirror, "", func(b drive.Blob) error { files = append(files, b); return nil })
	return files, err
}

// salvageBytes is how much of a mirror file a bad sector costs.
const salvageBytes = 64 << 10

// readMirrorFile returns the content of a file, with zeros in place of bad sectors. That may come with an error.
func readMirrorFile(ctx context.Context, d drive.Drive, f drive.Blob) (data []byte, err error) {
	read := func(p []byte, off int) error {
		_, err := d.ReadAt(drive.Uncached(ctx), f.Name, int64(off), p)
		if errors.Is(err, io.EOF) && fsapi.KindOf(err) == fsapi.Other { // not a broken connection
			return nil
		}
		return readError(err)
	}
	data = make([]byte, min(f.Size, maxPlaintextBytes))
	for off, piece := 0, aheadBytes; off < len(data); {
		p := data[off:min(off+piece, len(data))]
		switch failed := read(p, off); {
		case failed == nil:
		case !errors.Is(failed, fsapi.Corrupt):
			return data[:off], failed
		case piece > salvageBytes:
			piece = salvageBytes
			continue
		default:
			clear(p)
			err = failed
		}
		off += len(p)
	}
	return data, err
}

func (m *mirroredBatches) addFile(data, key []byte, seq kv.Seq, hole mirrorHole) {
	var end int       // of the last record
	var newest kv.Seq // in the records so far
	for off := 0; off < len(data); {
		r, batches, size := decodeRecord(data[off:], key)
		if size == 0 {
			off += recordAlign
			continue
		}
		// What is left of the file's earlier use has lower numbers. A torn write may have holes too, but it was not durable.
		if hole.mirrorRecord = r; off > end && r.before.Seq > newest && r.durable >= r.before.Seq {
			m.holes = append(m.holes, hole)
		}
		at := r.before
		for _, b := range batches {
			if other, ok := m.next[at]; b.Seq > seq && (!ok || r.run > other.run) {
				m.next[at] = mirroredBatch{b, r.run, r.durable}
			}
			at = kv.Position{Seq: b.Seq, Stamp: b.Stamp}
		}
		off += size
		end, newest = off, max(newest, at.Seq)
	}
}

// after returns the batches that continue a position without a gap.
func (m *mirroredBatches) after(at kv.Position) (batches []kv.Batch) {
	for run := kv.Seq(0); ; {
		b, ok := m.next[at]
		if !ok || b.run < run {
			return batches
		}
		batches, at, run = append(batches, b.Batch), kv.Position{Seq: b.Seq, Stamp: b.Stamp}, b.run
	}
}

// firstHoleAfter returns the damage that hides durable batches after a position, or nil.
func (m *mirroredBatches) firstHoleAfter(at kv.Position) (first *mirrorHole) {
	for i, h := range m.holes {
		if h.before.Seq > at.Seq && h.before.Stamp > at.Stamp && (first == nil || h.before.Seq < first.before.Seq) {
			first = &m.holes[i]
		}
	}
	return first
}

// applyMirrored applies the mirrored batches that continue the restore, and reports whether there were any.
func (r *restorer) applyMirrored(ctx context.Context) (bool, error) {
	at := kv.Position{Seq: r.Seq, Stamp: r.Stamp}
	if r.mirrored == nil {
		r.mirrored = readMirrors(ctx, r.catalog.mirrors, r.key, r.Seq)
		if len(r.mirrored.holes) > 0 { // a file that was written during the read can seem to have one
			r.mirrored = readMirrors(ctx, r.catalog.mirrors, r.key, r.Seq)
		}
		if err := ctx.Err(); err != nil {
			return false, fsapi.Errorf(fsapi.Interrupted, "checkpoint: %w", err)
		}
		for _, err := range r.mirrored.errs {
			r.Unlisted = r.Unlisted || !fsapi.IsDamage(err)
			r.addProblem("mirrored log cannot be read: %v", err)
		}
	}
	batches := r.mirrored.after(at)
	if h := r.mirrored.firstHoleAfter(at); len(batches) == 0 && h != nil && h.before.Stamp <= r.until {
		r.mirrorGapEnd = h.before.Seq
		r.addProblem("mirrored log cannot be used after batch %d: drive %s: %s is damaged", r.Seq, h.drive, h.file)
	}
	err := r.applyBatches(batches)
	return r.Seq > at.Seq, err
}

// salvageMirrored applies the mirrored batches that are later than a position, whether or not they continue it.
func (r *restorer) salvageMirrored(ctx context.Context, after Position) error {
	all := slices.SortedFunc(maps.Values(readMirrors(ctx, r.catalog.mirrors, r.key, r.Seq).next), func(a, b mirroredBatch) int {
		return cmp.Or(cmp.Compare(a.Seq, b.Seq), cmp.Compare(b.run, a.run))
	})
	for _, b := range all {
		if b.Stamp <= max(after.Stamp, r.Stamp) {
			continue
		}
		if err := r.applyBatches([]kv.Batch{b.Batch}); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// mirroredAfter returns the mirrored batches that continue the end of the groups. It fails if a drive is unavailable.
func (c *catalog) mirroredAfter(ctx context.Context, key []byte, end Position) ([]kv.Batch, error) {
	m := readMirrors(ctx, c.mirrors, key, end.Seq)
	return m.after(kv.Position{Seq: end.Seq, Stamp: end.Stamp}), errors.Join(slices.DeleteFunc(m.errs, fsapi.IsDamage)...)
}

// LostDurable reports whether the mirror files on a drive prove that an engine, whose last batch has this stamp, once had later
// ones in its own log: it is an older image, or its disk has lost synced writes. After a mere crash the files are ahead by one sync
// at most, which proves nothing.
func LostDurable(ctx context.Context, d drive.Drive, storeKey []byte, last clock.Stamp) bool {
	m := readMirrors(ctx, []drive.Drive{d}, storeKey, 0)
	for end := range m.next {
		if end.Stamp != last {
			continue
		}
		at := end
		for _, b := range m.after(end) {
			if m.next[at].durable > end.Seq {
				return true
			}
			at = kv.Position{Seq: b.Seq, Stamp: b.Stamp}
		}
	}
	return false
}
