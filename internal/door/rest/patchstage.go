package rest

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A PATCH with a checksum is verified before it changes the file, so a large body waits in a temporary file. A request that
// is allowed and fits must succeed even where that file cannot be made or has no room. It is then written in place.

// writeVerified writes the body of a PATCH into f.
func (u *upload) writeVerified(f vfs.File) error {
	verified, err := verifySmallBody(u.r)
	switch {
	case err != nil:
		return err
	case verified:
		return u.copyBody(f, u.part.first)
	}
	w := &stagedWrite{File: f, u: u, end: u.part.first}
	if err := w.begin(); err != nil && !preventsStaging(err) {
		return err
	}
	if err = u.copyBody(w, u.part.first); err == nil {
		return w.publish(u.ctx)
	}
	if w.staged == nil && w.end > u.part.first {
		return fmt.Errorf("%w. The body could not be held back, so %s has been changed: send it again", err, u.path)
	}
	return errors.Join(err, w.discard())
}

func preventsStaging(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.Quota || kind == fsapi.NoSpace || kind == fsapi.Access || kind == fsapi.NotPermitted
}

// stagedWrite is a file that holds consecutive writes back until publish, as long as there is room for them.
type stagedWrite struct {
	vfs.File
	u      *upload
	staged vfs.File // nil: writes go to File
	dir    fsapi.Ino
	name   string // of staged
	end    int64  // of what has been written
}

// begin creates the temporary file beside the file that the path leads to.
func (w *stagedWrite) begin() error {
	u := w.u
	dir, name, err := vfs.WalkParent(u.ctx, u.fs, cred, u.path)
	if err != nil {
		return err
	}
	a, err := u.fs.Lookup(u.ctx, cred, dir.Ino, name)
	if w.dir = dir.Ino; err == nil && a.Ino != w.Ino() { // the path is a symbolic link
		w.dir, name, err = u.fs.Parent(u.ctx, w.Ino())
	}
	if err != nil {
		return err
	}
	w.name = u.fs.RewriteName(name)
	node := vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}
	_, staged, err := u.fs.Create(u.ctx, cred, w.dir, w.name, node, vfs.OpenRead|vfs.OpenWrite|vfs.OpenExcl)
	if err == nil {
		w.staged = staged
	}
	return err
}

// Allocate announces the body's length for both files.
func (w *stagedWrite) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	if err := w.File.Allocate(ctx, mode, off, n); err != nil || w.staged == nil {
		return err
	}
	if preventsStaging(w.checkRoom(ctx, off+n)) {
		return w.discard()
	}
	return nil
}

// checkRoom checks that the quotas allow the body up to an offset twice, since publish counts its clone too.
func (w *stagedWrite) checkRoom(ctx context.Context, upTo int64) error {
	return w.staged.Allocate(ctx, vfs.AllocCheckQuota, w.end, upTo-w.end+upTo-w.u.part.first)
}

// WriteAt implements vfs.File.
func (w *stagedWrite) WriteAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	if w.staged != nil {
		if w.u.r.ContentLength < 0 || off == w.u.part.first && w.u.r.ContentLength <= int64(len(p)) { // Allocate has not checked it
			err = w.checkRoom(ctx, off+int64(len(p)))
		}
		if !preventsStaging(err) {
			n, err = w.staged.WriteAt(ctx, p, off)
		}
		if !preventsStaging(err) {
			w.end += int64(n)
			return n, err
		}
		if err := w.publish(ctx); err != nil {
			return 0, err
		}
	}
	n, err = w.File.WriteAt(ctx, p, off)
	w.end += int64(n)
	return n, err
}

// publish clones what is held back into the file. Later writes go there directly.
func (w *stagedWrite) publish(ctx context.Context) error {
	if w.staged == nil {
		return nil
	}
	err := w.staged.Sync(ctx, false) // reports data that was lost on the way
	ctx = context.WithoutCancel(ctx) // a client that leaves now must not leave half a write
	for off, step := w.u.part.first, w.end; err == nil && off < w.end; {
		var n int64
		n, err = w.staged.CopyRange(ctx, off, w.File, off, min(step, w.end-off))
		if errors.Is(err, fsapi.NoSpace) && step > smallPutBytes { // a clone takes no space, but is admitted only if its size is free
			step, err = max(min(step, w.end-off)/2, smallPutBytes), nil
		} else if err == nil && n == 0 {
			err = fsapi.Errorf(fsapi.Conflict, "the temporary file of %s was truncated meanwhile: send the request again", w.u.path)
		}
		off += n
	}
	return errors.Join(err, w.discard())
}

// discard removes the temporary file, if there is one.
func (w *stagedWrite) discard() error {
	if w.staged == nil {
		return nil
	}
	closeFile(w.staged)
	w.staged = nil
	return w.u.fs.Discard(w.u.ctx, cred, w.dir, w.name)
}
