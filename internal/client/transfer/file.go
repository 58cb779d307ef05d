package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// attempts is how often a file is copied that changes meanwhile.
const attempts = 3

var errChanged = fsapi.Errorf(fsapi.Stale, "the file changed while it was read: try again")

// checkedReader fails at the end of Ranges if the file has changed, so that a mix of versions never gets its name.
type checkedReader struct {
	Reader
	changed bool
}

func (c *checkedReader) Ranges(ctx context.Context, fn func(off, n int64) error) error {
	err := c.Reader.Ranges(ctx, fn)
	changed, cerr := c.Changed(ctx)
	if c.changed = changed && cerr == nil; c.changed {
		return errChanged
	}
	return cmp.Or(err, cerr)
}

// file copies a regular file.
func (r *Run) file(ctx context.Context, s Source, e *Entry, op Op) {
	r.say("copy", op.Entry.Path)
	if r.o.DryRun {
		r.Files.Add(1)
		r.Bytes.Add(e.Size)
		return
	}
	for try := 1; ; try++ {
		changed, err := r.fileOnce(ctx, s, e, op)
		if err != nil {
			r.fail(ctx, op.Entry.Path, err)
			return
		}
		if !changed {
			return
		}
		if try == attempts {
			r.fail(ctx, op.Entry.Path, fsapi.Errorf(fsapi.Stale, "%s/%s changed while it was copied, %d times: copy it again when it is not being written", s.Tree, e.Path, attempts))
			return
		}
	}
}

// fileOnce copies a file and reports whether it changed meanwhile.
func (r *Run) fileOnce(ctx context.Context, s Source, e *Entry, op Op) (changed bool, err error) {
	opened, err := s.Tree.Open(ctx, e.Path)
	if err != nil {
		return false, err
	}
	defer opened.Close()
	if !describes(e, opened) {
		if e, err = entryOfOpened(ctx, s.Tree, e, opened); err != nil {
			return false, err
		}
		to := *e
		to.Path, op.Entry = op.Entry.Path, &to
	}
	f := &checkedReader{Reader: opened}
	data, whole, err := readSmall(ctx, f)
	finish := r.keepWritable(ctx, e, &op, whole)
	if err == nil && !whole {
		err = r.o.Dest.Store(ctx, op.Entry, op.Drop, f, func(n int64) { r.Bytes.Add(n) })
	}
	switch {
	case f.changed:
		return true, nil
	case err != nil:
		return false, err
	case !whole:
		r.Files.Add(1)
		finish()
		return false, nil
	}
	op.Data = data
	r.batch.add(ctx, op, func() {
		r.Files.Add(1)
		r.Bytes.Add(int64(len(data)))
		finish()
	})
	return false, nil
}

func describes(e *Entry, f Reader) bool { return e.Size == f.Size() && e.Mtime.Equal(f.Mtime()) }

// entryOfOpened describes an open file that is newer than its listed entry. If it has been replaced once more, its
// mode is unknown: it gets only the permissions that the versions before and after it both have.
func entryOfOpened(ctx context.Context, t Tree, listed *Entry, f Reader) (*Entry, error) {
	e, err := t.Stat(ctx, listed.Path)
	switch {
	case err != nil:
		return nil, err
	case e.Type != fsapi.TypeRegular:
		return nil, errChanged
	case !describes(&e, f):
		e.Size, e.Mtime, e.Mode = f.Size(), f.Mtime(), e.Mode&listed.Mode
	}
	return &e, nil
}

// readSmall reads a small file that has no holes.
func readSmall(ctx context.Context, f Reader) (data []byte, whole bool, err error) {
	if f.Size() > small {
		return nil, false, nil
	}
	data = make([]byte, f.Size())
	got := int64(0)
	err = f.Ranges(ctx, func(off, n int64) error {
		s, err := f.Section(ctx, off, n)
		if err != nil {
			return err
		}
		defer s.Close()
		m, err := io.ReadFull(s, data[off:off+n])
		got += int64(m)
		if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
			return nil // Changed will say
		}
		return fsapi.Wrap(fsapi.KindOf(err), err, "read")
	})
	return data, got == f.Size(), err
}
