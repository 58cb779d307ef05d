package bucket

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// writer writes one blob.
type writer struct {
	d       *Drive
	name    string
	out     object.Writer
	size    int64
	rewrite bool // see drive.Rewrite
}

// exclusive reports whether the object store prevents every commit from overwriting a blob.
func (d *Drive) exclusive() bool { return d.has.IfAbsent && d.has.Parts }

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := d.checkWrite(ctx, "create", name); err != nil {
		return nil, err
	}
	if err := d.checkSpace(ctx, name, size); err != nil {
		return nil, err
	}
	if err := d.ensureClaimed(ctx); err != nil {
		return nil, d.fail(err, "create", name)
	}
	var cond object.Condition
	rewrite := drive.IsRewrite(ctx, name)
	if !rewrite && d.has.IfAbsent && !d.has.PartsRefused { // worthwhile even if only Put enforces it, which writes most blobs
		cond = object.IfAbsent()
	}
	out, err := d.store.Create(ctx, name, size, cond)
	if err != nil {
		return nil, d.fail(d.noteUpload(err, size), "create", name)
	}
	return &writer{d: d, name: name, out: out, rewrite: rewrite}, nil
}

// checkSpace returns fsapi.NoSpace if size more bytes would exceed the quota. Without a quota it does not
// measure the usage.
func (d *Drive) checkSpace(ctx context.Context, name string, size int64) error {
	if d.opts.Quota <= 0 {
		if size > Unbounded {
			return fsapi.Errorf(fsapi.NoSpace, "drive %s: create %s: %d bytes needed, %d available", d.info.Label(), name, size, int64(Unbounded))
		}
		return nil
	}
	used, err := d.measure(ctx)
	if err != nil {
		return d.fail(err, "create", name)
	}
	if left := drive.EffectiveQuota(ctx, d.opts.Quota) - used; left <= 0 || size > left {
		return fsapi.Errorf(fsapi.NoSpace, "drive %s: create %s: %s wanted, %s left of the quota of %s",
			d.info.Label(), name, units.FormatSize(size), units.FormatSize(max(left, 0)), units.FormatSize(d.opts.Quota))
	}
	return nil
}

// Write implements drive.Writer.
func (w *writer) Write(p []byte) (int, error) {
	n, err := w.out.Write(p)
	w.size += int64(n)
	return n, w.fail(err, "write")
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w *writer) WriteNoCopy(p []byte, done func()) error {
	err := w.out.WriteNoCopy(p, done)
	if err == nil {
		w.size += int64(len(p))
	}
	return w.fail(err, "write")
}

func (w *writer) fail(err error, verb string) error {
	return w.d.fail(w.d.noteUpload(uploadError(err), w.size), verb, w.name)
}

// uploadError turns fsapi.NotExist into fsapi.IO, so that a lost upload is not mistaken for a missing blob.
func uploadError(err error) error {
	if err != nil && errors.Is(err, fsapi.NotExist) {
		return fsapi.Wrap(fsapi.IO, err, "the upload is gone")
	}
	return err
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	defer w.out.Abort()
	d := w.d
	if err := d.checkOpen(ctx, "commit", w.name); err != nil {
		return err
	}
	if w.rewrite {
		return w.commitOver(ctx)
	}
	if err := d.verifyOwner(ctx, ownerCheckInterval, "commit", w.name); err != nil {
		return err
	}
	if err := d.usage.invalidateSaved(ctx); err != nil {
		return d.fail(err, "commit", w.name)
	}
	end, err := d.beginCommit(ctx, w.name)
	if err != nil {
		return d.fail(err, "commit", w.name)
	}
	defer end()
	if _, err = w.out.Commit(ctx); errors.Is(err, fsapi.Precondition) {
		return d.existError(w.name)
	}
	if err != nil {
		return w.fail(err, "commit")
	}
	d.usage.Add(w.name, w.size)
	return nil
}

// commitOver completes an unconditional upload, which replaces any object of that name in one step.
func (w *writer) commitOver(ctx context.Context) error {
	d := w.d
	if err := d.mayDelete(ctx, "commit", w.name); err != nil {
		return err
	}
	old, err := d.store.Stat(ctx, w.name)
	if err != nil && !fsapi.IsDamage(err) { // a damaged object may have no size
		return d.fail(err, "commit", w.name)
	}
	if err := d.usage.invalidateSaved(ctx); err != nil {
		return d.fail(err, "commit", w.name)
	}
	if _, err := w.out.Commit(ctx); err != nil {
		return w.fail(err, "commit")
	}
	d.usage.Add(w.name, w.size-old.Size)
	return nil
}

func (d *Drive) existError(name string) error {
	return fsapi.Errorf(fsapi.Exist, "drive %s: commit %s: there is a blob of that name", d.info.Label(), name)
}

// beginCommit emulates an exclusive commit if the object store lacks one. It locks the name within this process
// until end is called, and returns fsapi.Exist if the blob exists.
func (d *Drive) beginCommit(ctx context.Context, name string) (end func(), err error) {
	if d.exclusive() {
		return func() {}, nil
	}
	mine := make(chan struct{})
	for {
		d.mu.Lock()
		other := d.commits[name]
		if other == nil {
			d.commits[name] = mine
			d.mu.Unlock()
			break
		}
		d.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	end = func() {
		d.mu.Lock()
		delete(d.commits, name)
		d.mu.Unlock()
		close(mine)
	}
	_, err = d.store.Stat(ctx, name)
	if errors.Is(err, fsapi.NotExist) {
		return end, nil
	}
	end()
	if err == nil {
		err = fsapi.Errorf(fsapi.Exist, "there is a blob of that name")
	}
	return nil, err
}

// Abort implements drive.Writer.
func (w *writer) Abort() { w.out.Abort() }
