package ninep

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// openState is the state of an open fid. Exactly one of file, dir and xattr is set.
type openState struct {
	table  *fidTable
	file   vfs.File
	reads  bool // file is open for reading
	writes bool // file is open for writing
	dir    vfs.Dir
	xattr  *xattrBuffer
	locks  fidLocks // locks taken through file

	written atomic.Uint64 // number of finished writes to file
	synced  atomic.Uint64 // how many of them are known to be durable

	mu sync.Mutex // held while dir is read
}

// chargeOpen counts o against the connection's maxOpen. If that is exceeded, it closes o and fails.
func (r *request) chargeOpen(o *openState) (*openState, error) {
	o.table = &r.c.fids
	if o.table.open.Add(o.weight()) > maxOpen {
		return nil, errors.Join(errTooManyFids, o.close())
	}
	return o, nil
}

// weight returns how much o counts against maxOpen. An extended attribute also counts for its buffer.
func (o *openState) weight() int64 {
	if o.xattr == nil {
		return 1
	}
	return 1 + int64(o.xattr.size>>10)
}

// errTooManyFids reports that a limit on fids was reached.
var errTooManyFids error = ninep.ENFILE

// close releases the locks and closes the handle. It does not wait for storage.
func (o *openState) close() error {
	o.table.open.Add(-o.weight())
	switch {
	case o.file != nil:
		o.locks.releaseAll(o.file)
		return o.file.Close()
	case o.dir != nil:
		return o.dir.Close()
	}
	return o.xattr.close()
}

// flagsOf converts the flags of a Tlopen or Tlcreate.
func flagsOf(f ninep.OpenFlags) (out vfs.OpenFlags) {
	switch f & ninep.OpenAccessMask {
	case ninep.OpenReadOnly:
		out = vfs.OpenRead
	case ninep.OpenWriteOnly:
		out = vfs.OpenWrite
	case ninep.OpenReadWrite:
		out = vfs.OpenRead | vfs.OpenWrite
	}
	for _, x := range [...]struct {
		theirs ninep.OpenFlags
		ours   vfs.OpenFlags
	}{
		{ninep.OpenAppend, vfs.OpenAppend}, {ninep.OpenTrunc, vfs.OpenTrunc}, {ninep.OpenExcl, vfs.OpenExcl},
		{ninep.OpenSync, vfs.OpenSync},
		{ninep.OpenDsync, vfs.OpenDsync}, {ninep.OpenDirect, vfs.OpenDirect}, {ninep.OpenNoTime, vfs.OpenNoAtime},
	} {
		if f&x.theirs != 0 {
			out |= x.ours
		}
	}
	return out
}

func (r *request) open(in *ninep.Tlopen) (ninep.Message, error) {
	p, err := r.refAuthorized(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open != nil {
		return nil, errAlreadyOpen
	}
	a, err := p.FS.Getattr(r, p.ino)
	if err != nil {
		return nil, err
	}
	flags := flagsOf(in.Flags) &^ vfs.OpenExcl
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		if err := p.terms.Writable(); err != nil {
			return nil, err
		}
	}
	o := &openState{reads: flags&vfs.OpenRead != 0, writes: flags&vfs.OpenWrite != 0}
	err = p.asUser(r, noGroup, func(c *fsapi.Cred) (err error) {
		switch {
		case a.Type != fsapi.TypeDirectory && in.Flags&ninep.OpenDirectory != 0:
			return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", p.ino)
		case a.Type != fsapi.TypeDirectory:
			o.file, err = openFile(r, p.FS, c, p.ino, flags)
		case o.writes || flags&vfs.OpenTrunc != 0:
			return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", p.ino)
		default:
			c.NoAtime = flags&vfs.OpenNoAtime != 0
			o.dir, err = p.FS.OpenDir(r, c, p.ino)
		}
		return err
	}, p.ino)
	if err != nil {
		return nil, err
	}
	if o, err = r.chargeOpen(o); err != nil {
		return nil, err
	}
	return &ninep.Rlopen{Qid: qidOf(&a)}, p.f.setOpen(p.ino, o)
}

// openFile opens a file. Execute permission also allows reading, because a client opens a program for reading
// in order to run it.
func openFile(ctx context.Context, fs vfs.FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := fs.Open(ctx, c, ino, flags)
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 || !errors.Is(err, fsapi.Access) {
		return f, err
	}
	if x, xerr := fs.Open(ctx, c, ino, flags&^vfs.OpenRead|vfs.OpenExec); xerr == nil {
		_ = x.Close()
		return fs.Open(ctx, fsapi.Root, ino, flags)
	}
	return nil, err
}

func (r *request) create(in *ninep.Tlcreate) (ninep.Message, error) {
	p, err := r.refWritable(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open != nil {
		return nil, errAlreadyOpen
	}
	flags := flagsOf(in.Flags)
	if err := p.mayOpenExisting(r, in.Name, flags); err != nil {
		return nil, err
	}
	o := &openState{reads: flags&vfs.OpenRead != 0, writes: flags&vfs.OpenWrite != 0}
	var a fsapi.Attr
	err = p.asUser(r, in.Gid, func(c *fsapi.Cred) (err error) {
		a, o.file, err = p.FS.Create(r, c, p.ino, in.Name, vfs.NewNode{Mode: in.Mode & fsapi.ModeMask}, flags)
		return err
	}, p.ino)
	if err != nil {
		return nil, err
	}
	if o, err = r.chargeOpen(o); err != nil {
		return nil, err
	}
	return &ninep.Rlcreate{Qid: qidOf(&a)}, p.f.setOpen(a.Ino, o)
}

// mayOpenExisting checks a non-exclusive Tlcreate that would open an existing file. If that file has a hard
// link in a nested export with different options, the create must not bypass those options.
func (p *fidRef) mayOpenExisting(ctx context.Context, name string, flags vfs.OpenFlags) error {
	if flags&vfs.OpenExcl != 0 || len(p.d.rules(p.Client)) < 2 {
		return nil
	}
	a, err := p.FS.Lookup(ctx, fsapi.Root, p.ino, name)
	if err != nil || a.Nlink < 2 {
		return nil // Create reports the error, if it matters
	}
	file := *p
	file.ino = a.Ino
	if err := file.authorize(ctx); err != nil {
		return err
	}
	return cmp.Or(file.terms.Writable(), file.terms.Same(p.terms))
}

func (r *request) fsync(in *ninep.Tfsync) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	switch {
	case p.open != nil && p.open.file != nil:
		err = p.open.sync(r, in.Data != 0)
	case p.open != nil && p.open.dir != nil:
		err = p.open.dir.Sync(r)
	default:
		err = errNotOpen
	}
	return &ninep.Rfsync{}, err
}

// sync makes the file durable.
func (o *openState) sync(ctx context.Context, dataOnly bool) error {
	written := o.written.Load()
	if err := o.file.Sync(ctx, dataOnly); err != nil {
		return err
	}
	o.synced.Store(written)
	return nil
}

// clunk implements Tclunk, which frees the fid even if it fails. It first makes the fid's writes durable, because the client
// keeps no copy and outlives a crash of the server (D33).
func (r *request) clunk(in *ninep.Tclunk) error {
	p, err := r.ref(in.Fid)
	if err != nil {
		return err
	}
	var syncErr error
	if o := p.open; o != nil && o.written.Load() != o.synced.Load() {
		syncErr = o.sync(r, false)
	}
	r.unref(p)
	closeErr := r.c.fids.clunk(in.Fid)
	return errors.Join(syncErr, closeErr)
}

var errNotOpen = fsapi.Errorf(fsapi.BadHandle, "the fid is not open for this operation")
