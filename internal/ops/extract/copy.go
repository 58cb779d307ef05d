package extract

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Bounds of a batch. An interruption loses one batch, so the first ones are small.
const (
	firstBatchBytes = 8 << 20
	maxBatchBytes   = 256 << 20
	maxBatchItems   = 1 << 14 // entries and extents
)

// file is the state of an entry that is being copied.
type file struct {
	entry
	id         string // prefix of its names in the staging directory
	staged     bool   // it has a part file; false for directories and additional hard links
	first      *file  // for an additional hard link, the staged file if that is in the same batch
	ciphertext bool   // it is an SSE-C object
	received   int64  // bytes that count as progress

	readErr, writeErr error // the first of each
}

// copier copies volumes to the destination, one at a time. The package comment describes the steps.
type copier struct {
	*run
	dest    *destination
	v       *volume
	content *content
	foreign int64 // entries of v whose owner or group this user cannot set

	batch      batch
	batchBytes int64 // at which the batch is flushed

	mu          sync.Mutex // while chunks are read, guards the files, done and the run
	done, total int64      // bytes
}

func (r *run) copy(ctx context.Context, volumes []*volume) error {
	var places []string
	for _, s := range r.sources {
		places = append(places, s.Places()...)
	}
	dest, err := openDestination(r.To, places)
	if err != nil {
		return err
	}
	c := &copier{run: r, dest: dest, batchBytes: firstBatchBytes}
	for _, v := range volumes {
		w := walker{run: r, v: v, quiet: true, visit: func(e *entry) bool {
			c.total += e.dataBytes()
			r.send(Event{Phase: "count the files", Done: c.total})
			return true
		}}
		w.walk(ctx)
	}
	for i := 0; i < len(volumes) && err == nil; i++ {
		err = c.copyVolume(ctx, volumes[i])
	}
	return errors.Join(err, dest.close(err != nil || ctx.Err() != nil || r.result.Problems > 0))
}

func (c *copier) copyVolume(ctx context.Context, v *volume) (err error) {
	if c.Volume == "" && !validName(v.name) {
		c.problem(v.name, "", Unwritable, errors.New("no directory can have its name: extract it alone, with --volume"))
		return nil
	}
	if c.content, err = openContent(v.source); err != nil {
		return err
	}
	c.v = v
	w := walker{run: c.run, v: v}
	w.visit = func(e *entry) bool { return c.visit(ctx, e) }
	w.leave = func(e *entry) {
		if c.pathOf(e) != "/" { // the destination itself stays as it is
			c.enqueue(ctx, &file{entry: *e})
		}
	}
	w.walk(ctx)
	c.flush(ctx)
	c.reportOmissions(ctx)
	return c.content.blobs.Close()
}

// pathOf is the path of an entry in the destination.
func (c *copier) pathOf(e *entry) string {
	if c.Volume != "" {
		return e.path
	}
	return path.Join("/", c.v.name, e.path)
}

// advance counts bytes of a file as done.
func (c *copier) advance(f *file, bytes int64) {
	bytes = min(bytes, f.dataBytes()-f.received)
	f.received += bytes
	c.done += bytes
	c.send(Event{Phase: "copy", Done: c.done, Total: c.total})
}

// notWritten reports a failure of the destination, and ends the run if all other files would fail too.
func (c *copier) notWritten(e *entry, err error) {
	switch {
	case errors.As(err, new(conflictError)):
		c.problem(c.v.name, e.path, Exists, err)
	case errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.EROFS):
		cause, _ := errors.AsType[unix.Errno](err)
		c.stop(fmt.Errorf("write to %s: %w. Fix that, and run the command again to continue", c.To, cause))
	default:
		c.problem(c.v.name, e.path, Unwritable, err)
	}
}

// visit creates a directory, or adds a file to the batch unless the destination has it.
func (c *copier) visit(ctx context.Context, e *entry) bool {
	in, _ := c.v.inode(ctx, e.Ino) // finish reports the error, if the entry has to be copied
	c.noteOmissions(e, &in)
	var err error
	if e.Type != fsapi.TypeDirectory {
		f := &file{entry: *e, id: c.idOf(e)}
		if err = c.plan(ctx, f, &in); err != nil {
			c.advance(f, f.Size)
		}
	} else if p := c.pathOf(e); p != "/" {
		err = c.dest.mkdir(p, c.Overwrite)
	}
	if err != nil {
		c.notWritten(e, err)
	}
	return err == nil
}

// idOf returns a hash that identifies this version of a file, so that a part file of another version is never
// resumed.
func (c *copier) idOf(e *entry) string {
	sum := sha256.Sum256(fmt.Appendln(nil, c.v.source.Store, c.v.Volume, e.Ino, e.Change, e.Ctime.UnixNano(), e.Mtime.UnixNano(), e.Size))
	return fmt.Sprintf("%x", sum[:16])
}

// plan decides whether to keep the existing file, to link to an earlier copy, or to copy the content.
func (c *copier) plan(ctx context.Context, f *file, in *inode) error {
	record := objectmeta.Parse(in.xattrs[vfs.ObjectXattr])
	_, f.ciphertext = record.PlainSize(&f.Attr)
	s, err := c.dest.slot(c.pathOf(&f.entry))
	switch {
	case err != nil:
		return err
	case s.existing == nil:
	case s.holds(fsapi.TypeDirectory):
		return errDirectory
	case c.looksCopied(f, in, s):
		c.keep(f, s)
		return nil
	case !c.Overwrite && !f.mayEqual(s):
		return errDiffers
	}
	if f.Nlink > 1 {
		if f.first = c.batch.linked[f.id]; f.first != nil || c.dest.stage.has(f.id+linkSuffix) {
			c.enqueue(ctx, f)
			return nil
		}
	}
	c.stage(ctx, f)
	return nil
}

// mayEqual reports whether f and the existing file are regular files of the same size.
func (f *file) mayEqual(s slot) bool {
	return f.Type == fsapi.TypeRegular && s.holds(f.Type) && s.existing.Size == f.Size
}

// looksCopied compares an existing file with f, without reading content.
func (c *copier) looksCopied(f *file, in *inode, s slot) bool {
	switch {
	case !s.holds(f.Type):
		return false
	case f.Type == fsapi.TypeRegular:
		return !c.Verify && f.mayEqual(s) && f.Mtime.Sub(time.Unix(s.existing.Mtim.Unix())).Abs() <= c.dest.stage.timeError
	case f.Type == fsapi.TypeSymlink:
		target := make([]byte, len(in.target)+1)
		n, err := unix.Readlinkat(s.dir, s.name, target)
		return err == nil && string(target[:n]) == in.target
	}
	return uint32(s.existing.Rdev) == f.Rdev
}

// keep counts the existing file as an up-to-date copy of f.
func (c *copier) keep(f *file, s slot) {
	c.reportCiphertext(f)
	c.result.Unchanged++
	c.advance(f, f.Size)
	c.saveLinkSource(f, s)
}

// reportCiphertext warns if f is an SSE-C object, whose copy looks complete but is still encrypted.
func (c *copier) reportCiphertext(f *file) {
	if f.ciphertext {
		c.result.Encrypted++
		c.warn(c.v.name, f.path, ClientEncrypted, errors.New("still encrypted: it was uploaded with SSE-C, and only the client has its key"))
	}
}

// saveLinkSource links a file with several names into the staging directory, so that its other names can be
// linked to it. If that fails, they become separate copies.
func (c *copier) saveLinkSource(f *file, s slot) {
	if f.Nlink > 1 {
		_ = c.dest.stage.link(s, f.id+linkSuffix)
	}
}

// stage creates or resumes the part file of f, and adds its extents to the batch. A large file spans several
// batches, and gets a checkpoint after each.
func (c *copier) stage(ctx context.Context, f *file) {
	f.staged = true
	defer c.enqueue(ctx, f)
	if f.Type != fsapi.TypeRegular {
		return
	}
	stage := c.dest.stage
	from := stage.resumeOffset(f.id, f.Size)
	if from == 0 || c.Verify {
		stage.remove(f.id + offsetSuffix)
		from, f.writeErr = 0, stage.create(f.id+partSuffix, f.Size)
	}
	c.advance(f, from)
	for x, err := range c.v.Extents(ctx, f.Ino, from) {
		f.readErr = cmp.Or(f.readErr, err, ctx.Err())
		if err != nil || ctx.Err() != nil || c.abandoned(f) {
			return
		}
		c.addExtent(ctx, f, x)
		if c.full() {
			c.flush(ctx)
			if ctx.Err() == nil && f.readErr == nil && f.writeErr == nil {
				f.writeErr = stage.checkpoint(f.id, min(x.End(), f.Size))
			}
		}
	}
}

// abandoned reports whether an error has made it pointless to copy the rest of f.
func (c *copier) abandoned(f *file) bool {
	return f.writeErr != nil || f.readErr != nil && !c.KeepDamaged
}
