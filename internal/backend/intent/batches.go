package intent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	batchesPrefix = "batches-"
	// minBatchFileBytes is the size up to which the last file is rewritten, so that a long outage makes few files.
	minBatchFileBytes = 256 << 10
)

// Batches logs the batches that an engine has committed, but that its bucket or TiKV cluster has not stored. The engine needs
// kv.Config.RetainUnsynced. Safe for concurrent use.
type Batches struct {
	dir    *Dir
	engine kv.Engine

	mu    sync.Mutex  // held during I/O
	files []batchFile // oldest first; guarded by mu
}

// batchFile has the batches after base, up to last.
type batchFile struct {
	base, last kv.Position
	bytes      int
}

func (f *batchFile) name() string { return fmt.Sprintf("%s%020d", batchesPrefix, f.base.Seq) }

var errDiverged = fsapi.Errorf(fsapi.Conflict, "the metadata has changed since")

// Redo commits the logged batches that an engine lacks, with their old stamps, and so can be repeated after a crash. The engine
// must have committed nothing yet. If another writer has gone on without them, or they are damaged or do not fit, Redo sets
// them aside for Diverged.
func (d *Dir) Redo(ctx context.Context, e kv.Engine) (*Batches, error) {
	b := &Batches{dir: d, engine: e}
	names, err := d.list(batchesPrefix)
	if err != nil || len(names) == 0 {
		return b, err
	}
	err = b.redo(ctx, names)
	switch {
	case err == nil:
		return b, nil
	case errors.Is(err, errDiverged), errors.Is(err, fsapi.Corrupt), errors.Is(err, fsapi.NoSpace):
		b.files = nil
		return b, d.setAside(names)
	}
	return nil, err
}

func (b *Batches) redo(ctx context.Context, names []string) error {
	at := b.engine.Stats().Durable
	for _, name := range names {
		f, err := b.dir.readBatches(name, func(after kv.Position, batch kv.Batch) error {
			if after != at { // the engine has it already, or has another history
				return nil
			}
			at = kv.Position{Seq: batch.Seq, Stamp: batch.Stamp}
			_, err := b.engine.Update(ctx, kv.UpdateOptions{Stamp: batch.Stamp}, batch.Apply)
			return err
		})
		if err != nil {
			return err
		}
		b.files = append(b.files, f)
	}
	if at != b.files[len(b.files)-1].last {
		return errDiverged
	}
	return nil
}

// Save returns when each batch that was committed before the call is durable, or in the log. It also works after a takeover.
func (b *Batches) Save(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for end := b.engine.LastSeq(); ; {
		durable := b.engine.Stats().Durable
		if err := b.trimLocked(durable.Seq); err != nil {
			return err
		}
		err := b.extendLocked(ctx, durable, end)
		if err == nil || b.engine.DurableSeq() == durable.Seq { // else the engine may have dropped what it has just stored
			return err
		}
	}
}

// extendLocked makes the files reach end. REQUIRES b.mu.
func (b *Batches) extendLocked(ctx context.Context, durable kv.Position, end kv.Seq) error {
	earlier, next := b.files, batchFile{base: durable}
	if n := len(earlier); n > 0 {
		newest := earlier[n-1]
		next.base = newest.last
		if newest.last.Seq < end && newest.bytes < minBatchFileBytes && newest.base.Seq >= durable.Seq {
			earlier, next.base = earlier[:n-1], newest.base
		}
	}
	if next.base.Seq >= end {
		return nil
	}
	tail, err := b.engine.Tail(next.base.Seq + 1)
	if err != nil {
		return err
	}
	defer tail.Close()
	if err := b.dir.replace(next.name(), func(w io.Writer) error { return next.encode(ctx, w, tail, end) }); err != nil {
		return err
	}
	b.files = slices.Concat(earlier, []batchFile{next})
	return nil
}

func (f *batchFile) encode(ctx context.Context, w io.Writer, tail kv.Tail, end kv.Seq) error {
	record := kv.AppendPosition(nil, f.base)
	if err := writeRecord(w, record); err != nil {
		return err
	}
	for f.last.Seq < end {
		batch, err := tail.Next(ctx)
		if err != nil {
			return err
		}
		record = kv.AppendBatch(record[:0], batch)
		if err := writeRecord(w, record); err != nil {
			return err
		}
		f.last, f.bytes = kv.Position{Seq: batch.Seq, Stamp: batch.Stamp}, f.bytes+len(record)
	}
	return nil
}

// Trim deletes the files whose batches are durable. It does no I/O if there are none, and works after the engine has closed.
func (b *Batches) Trim() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.trimLocked(b.engine.DurableSeq())
}

func (b *Batches) trimLocked(durable kv.Seq) error {
	for len(b.files) > 0 && b.files[0].last.Seq <= durable {
		if err := b.dir.remove(b.files[0].name()); err != nil {
			return err
		}
		b.files = b.files[1:]
	}
	return nil
}

// readBatches calls fn for each batch of a file, with the position that precedes it.
func (d *Dir) readBatches(name string, fn func(after kv.Position, b kv.Batch) error) (f batchFile, err error) {
	err = d.read(name, func(r io.Reader) error { return f.decode(r, fn) })
	return f, err
}

func (f *batchFile) decode(r io.Reader, fn func(after kv.Position, b kv.Batch) error) error {
	record, err := readRecord(r)
	if err != nil {
		return err
	}
	if f.base, err = kv.DecodePosition(record); err != nil {
		return err
	}
	for f.last = f.base; ; {
		record, err := readRecord(r)
		if err == io.EOF { //nolint:errorlint // damage may wrap it
			return nil
		}
		if err != nil {
			return err
		}
		batch, _, err := kv.DecodeBatch(record)
		if err != nil {
			return err
		}
		if batch.Seq != f.last.Seq+1 {
			return fsapi.Errorf(fsapi.Corrupt, "it has batch %d after %d", batch.Seq, f.last.Seq)
		}
		if err := fn(f.last, batch); err != nil {
			return err
		}
		f.last, f.bytes = kv.Position{Seq: batch.Seq, Stamp: batch.Stamp}, f.bytes+len(record)
	}
}

// Branch is what one call of Redo has set aside.
type Branch struct {
	dir   *Dir
	names []string
}

// Diverged returns the branches that have not been removed.
func (d *Dir) Diverged() (branches []*Branch, err error) {
	names, err := d.list(foundPrefix + batchesPrefix)
	byTag := map[string]*Branch{}
	for _, name := range names {
		tag := filepath.Ext(name)
		if byTag[tag] == nil {
			byTag[tag] = &Branch{dir: d}
			branches = append(branches, byTag[tag])
		}
		byTag[tag].names = append(byTag[tag].names, name)
	}
	return branches, err
}

// Read is a kv.Source of the branch. A file that fails leaves a gap, and its error is returned at the end.
func (b *Branch) Read(_ context.Context, apply func(kv.Batch) error) error {
	var failures []error
	for _, name := range b.names {
		_, err := b.dir.readBatches(name, func(_ kv.Position, batch kv.Batch) error { return apply(batch) })
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// Remove deletes the branch durably.
func (b *Branch) Remove() error { return b.dir.remove(b.names...) }
