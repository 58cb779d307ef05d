package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxSmallFile is the size in bytes up to which a file's content is sent in one batch with its attributes.
const maxSmallFile = 256 << 10

// maxAttempts bounds the attempts to copy a file that keeps changing.
const maxAttempts = 3

var errChanged = fsapi.Errorf(fsapi.Stale, "the file changed while it was read: try again")

// checkedReader fails at the end of Ranges if the file has changed, so that a mix of two versions is never
// renamed into place.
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

// create makes a new copy of an inode under all its names. If it returns an error, the caller must release the
// names.
func (c *copier) create(ctx context.Context, in *inode) error {
	first := &in.names[0]
	to, counter := first.to(), &c.Files
	c.prepareChange(ctx, first.dir)
	var data []byte
	var temp string
	switch {
	case in.entry.Type != fsapi.TypeRegular:
		c.announce("make", to)
		counter = &c.Other
	case c.o.DryRun:
		c.announce("copy", to)
		c.Bytes.Add(in.entry.Size)
	default:
		c.announce("copy", to)
		var err error
		if data, temp, err = c.read(ctx, in); err != nil {
			return err
		}
	}
	c.announceLinks(ctx, in.names[1:])
	e := in.entry
	c.replaceEdits(ctx, in.names)
	for i := range in.names {
		// The record precedes the change. If the old file has the same size and time, a run after a crash could
		// not tell whether it was replaced, so the record must not vouch for its content.
		c.o.Journal.add(in.names[i].to(), e, true, in.names[i].match == contentDiffers)
	}
	var steps []Step
	written := temp != ""
	if !written {
		if first.exists || !c.createsAtomically(e, first.dir) {
			temp = c.tempBeside(to)
		}
		steps = append(steps, Step{Op: OpCreate, Path: cmp.Or(temp, to), Entry: e, Data: data})
	}
	steps = append(steps, c.can.finishSteps(cmp.Or(temp, to), e, in.names)...)
	j := &job{to: to, temp: temp, links: int64(len(in.names) - 1), Change: Change{Steps: steps}, done: func(finished bool) {
		if finished {
			counter.Add(1)
			c.Bytes.Add(int64(len(data)))
		}
		c.releaseNames(ctx, in.names)
	}}
	if written { // rename it now: an interruption while the batch fills would waste the upload
		c.batch.run(ctx, []*job{j})
	} else {
		c.batch.add(ctx, j)
	}
	return nil
}

// createsAtomically reports whether one transaction can create e with all its attributes, so that it needs no
// temporary name. Extended attributes are set and removed outside transactions.
func (c *copier) createsAtomically(e *Entry, d *dirPair) bool {
	return c.can.Transactions && len(e.Xattrs) == 0 && !d.hasDefaultACL()
}

// read returns the content of a small file, or else writes it to the temporary file temp. It updates in.entry if
// the file has changed since it was listed.
func (c *copier) read(ctx context.Context, in *inode) (data []byte, temp string, err error) {
	for range maxAttempts {
		var changed bool
		if data, temp, changed, err = c.readOnce(ctx, in); !changed {
			return data, temp, err
		}
	}
	return nil, "", fsapi.Errorf(fsapi.Stale, "%s changed while it was copied, %d times: copy it again when it is not being written",
		join(in.src.String(), in.entry.Path), maxAttempts)
}

func (c *copier) readOnce(ctx context.Context, in *inode) (data []byte, temp string, changed bool, err error) {
	opened, err := in.src.Open(ctx, in.entry.Path, in.entry.Size)
	if err != nil {
		return nil, "", false, err
	}
	defer opened.Close()
	to := in.names[0].to()
	if !describes(in.entry, opened) {
		e, err := c.entryOfOpened(ctx, in, opened)
		if err != nil {
			return nil, "", false, err
		}
		in.entry = e
	}
	f := &checkedReader{Reader: opened}
	data, complete, err := readSmall(ctx, f)
	if err != nil || complete {
		return data, "", f.changed, err
	}
	temp = c.tempBeside(to)
	if err := c.o.Dest.Write(ctx, temp, f, func(n int64) { c.Bytes.Add(n) }); err != nil {
		c.discard(ctx, temp)
		return nil, "", f.changed, &renamedError{err, temp, to}
	}
	return nil, temp, false, nil
}

func describes(e *Entry, f Reader) bool { return e.Size == f.Size() && e.Mtime.Equal(f.Mtime()) }

// restat examines a file of a source again, for its copy at the path to.
func (r *Run) restat(ctx context.Context, src Tree, p, to string) (*Entry, error) {
	e, err := src.Stat(ctx, p)
	if err == nil {
		r.dropUnsupported(e, to)
	}
	return e, err
}

// entryOfOpened describes an open file that is newer than its listed entry. If it has been replaced once more, its
// mode is unknown: it gets only the permissions that the versions before and after it both have.
func (c *copier) entryOfOpened(ctx context.Context, in *inode, f Reader) (*Entry, error) {
	e, err := c.restat(ctx, in.src, in.entry.Path, in.names[0].to())
	switch {
	case err != nil:
		return nil, err
	case e.Type != fsapi.TypeRegular, len(in.names) > 1 && e.ID != in.entry.ID: // the other names have other content
		return nil, errChanged
	case !describes(e, f):
		e.Size, e.Mtime, e.Mode = f.Size(), f.Mtime(), e.Mode&in.entry.Mode
	}
	return e, nil
}

// readSmall reads a file of up to maxSmallFile bytes. complete is false if the file is larger or has holes.
func readSmall(ctx context.Context, f Reader) (data []byte, complete bool, err error) {
	if f.Size() > maxSmallFile {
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
			return errShort
		}
		return fsapi.Wrap(fsapi.KindOf(err), err, "read")
	})
	return data, got == f.Size(), err
}

// errShort means that a file has fewer bytes than its size, as files in /sys do, or that its download was cut
// off.
var errShort = fsapi.Errorf(fsapi.IO, "the file ended before its size")
