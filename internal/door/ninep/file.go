package ninep

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// opened is what a fid is open as: a file, a directory or the value of an extended attribute.
type opened struct {
	of     *fids
	file   vfs.File
	reads  bool // file is open for reading
	writes bool // file is open for writing
	dir    vfs.Dir
	value  *value
	locks  locks // of file

	mu sync.Mutex // held while dir is read
}

// begin counts an open file.
func (r *request) begin(o *opened) (*opened, error) {
	o.of = &r.c.fids
	if o.of.open.Add(o.weight()) > maxOpen {
		return nil, errors.Join(errFids, o.close())
	}
	return o, nil
}

// weight is what it counts in maxOpen: a value takes memory.
func (o *opened) weight() int64 {
	if o.value == nil {
		return 1
	}
	return 1 + int64(o.value.size>>10)
}

// errFids is for a client that has more than it may. Kernels know it as "too many open files in
// system", which is so.
var errFids error = ninep.ENFILE

// close ends it as close(2) does. The error is one of storage that nobody has heard of yet.
func (o *opened) close() error {
	o.of.open.Add(-o.weight())
	switch {
	case o.file != nil:
		err := o.locks.drop(o.file)
		return errors.Join(err, o.file.Close())
	case o.dir != nil:
		return o.dir.Close()
	}
	return o.value.close()
}

// flagsOf are the flags of vfs.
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
	p, err := r.enter(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open != nil {
		return nil, errOpen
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
	o := &opened{reads: flags&vfs.OpenRead != 0, writes: flags&vfs.OpenWrite != 0}
	err = p.as(r, noGroup, func(c *fsapi.Cred) (err error) {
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
	if o, err = r.begin(o); err != nil {
		return nil, err
	}
	return &ninep.Rlopen{Qid: qidOf(&a)}, p.f.become(p.ino, o)
}

// openFile opens a file. To execute one, a client reads it, and does not say what for.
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
	p, err := r.change(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open != nil {
		return nil, errOpen
	}
	flags := flagsOf(in.Flags)
	if err := p.mayOpenExisting(r, in.Name, flags); err != nil {
		return nil, err
	}
	o := &opened{reads: flags&vfs.OpenRead != 0, writes: flags&vfs.OpenWrite != 0}
	var a fsapi.Attr
	err = p.as(r, in.Gid, func(c *fsapi.Cred) (err error) {
		a, o.file, err = p.FS.Create(r, c, p.ino, in.Name, vfs.NewNode{Mode: in.Mode & fsapi.ModeMask}, flags)
		return err
	}, p.ino)
	if err != nil {
		return nil, err
	}
	if o, err = r.begin(o); err != nil {
		return nil, err
	}
	return &ninep.Rlcreate{Qid: qidOf(&a)}, p.f.become(a.Ino, o)
}

// mayOpenExisting refuses a Tlcreate that would open a file which has other terms than its directory, by another of its names.
func (p *place) mayOpenExisting(ctx context.Context, name string, flags vfs.OpenFlags) error {
	if flags&vfs.OpenExcl != 0 || len(p.d.rules(p.Client)) < 2 {
		return nil
	}
	a, err := p.FS.Lookup(ctx, fsapi.Root, p.ino, name)
	if err != nil || a.Nlink < 2 {
		return nil //nolint:nilerr // the creation has the same error, or none
	}
	file := *p
	file.ino = a.Ino
	if err := file.enter(ctx); err != nil {
		return err
	}
	return cmp.Or(file.terms.Writable(), file.terms.Same(p.terms))
}

func (r *request) fsync(in *ninep.Tfsync) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	switch {
	case p.open != nil && p.open.file != nil:
		err = p.open.file.Sync(r, in.Data != 0)
	case p.open != nil && p.open.dir != nil:
		err = p.open.dir.Sync(r)
	default:
		err = errNotOpen
	}
	return &ninep.Rfsync{}, err
}

var errNotOpen = fsapi.Errorf(fsapi.BadHandle, "the fid is not open for this")
