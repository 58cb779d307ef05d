package ninep

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// place is a fid that a request uses.
type place struct {
	*attached
	f     *fid
	ino   fsapi.Ino
	open  *opened      // nil: it is not open
	terms export.Terms // set by enter
}

// use is the place of a fid, until leave.
func (r *request) use(n uint32) (place, error) {
	f, err := r.c.fids.get(n)
	if err != nil {
		return place{}, err
	}
	p := place{attached: f.at, f: f}
	p.ino, p.open = f.where()
	return p, nil
}

// enter is use and place.enter.
func (r *request) enter(n uint32) (place, error) {
	p, err := r.use(n)
	if err != nil {
		return p, err
	}
	if err = p.enter(r); err != nil {
		r.leave(p)
	}
	return p, err
}

// change is enter for a place where something is to be changed.
func (r *request) change(n uint32) (place, error) {
	p, err := r.enter(n)
	if err != nil {
		return p, err
	}
	if err = p.terms.Writable(); err != nil {
		r.leave(p)
	}
	return p, err
}

func (r *request) leave(p place) { _ = r.c.fids.put(p.f) } // whose client dropped it meanwhile

func (r *request) walk(in *ninep.Twalk) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	out := &ninep.Rwalk{Qids: make([]ninep.Qid, 0, len(in.Names))}
	for _, name := range in.Names {
		a, err := p.lookup(r, name)
		if err != nil && len(out.Qids) > 0 {
			return out, nil // how far it went says what is wrong
		}
		if err != nil {
			return nil, err
		}
		p.ino = a.Ino
		out.Qids = append(out.Qids, qidOf(&a))
	}
	var old *fid
	if in.NewFid == in.Fid {
		old = p.f
		if p.open != nil {
			return nil, errOpen
		}
	}
	return out, r.c.fids.add(in.NewFid, &fid{at: p.attached, ino: p.ino}, old)
}

// lookup finds a name in a directory.
func (p *place) lookup(ctx context.Context, name string) (a fsapi.Attr, err error) {
	if err := p.enter(ctx); err != nil {
		return a, err
	}
	err = p.as(ctx, noGroup, func(c *fsapi.Cred) (err error) {
		a, err = export.Lookup(ctx, p.FS, c, p.Root, p.ino, name)
		return err
	}, p.ino)
	return a, err
}

// mayRemove is export.Checker.MayRemove.
func (at *attached) mayRemove(ctx context.Context, dir fsapi.Ino, name string) error {
	return at.d.checker.MayRemove(ctx, at.d.rules(at.Client), &at.Mount, dir, name)
}

// make makes something in a directory.
func (r *request) make(dir uint32, name string, gid uint32, n vfs.NewNode) (q ninep.Qid, err error) {
	p, err := r.change(dir)
	if err != nil {
		return q, err
	}
	defer r.leave(p)
	n.Mode &= fsapi.ModeMask
	err = p.as(r, gid, func(c *fsapi.Cred) error {
		a, err := p.FS.Mknod(r, c, p.ino, name, n)
		q = qidOf(&a)
		return err
	}, p.ino)
	return q, err
}

func (r *request) symlink(in *ninep.Tsymlink) (ninep.Message, error) {
	q, err := r.make(in.Fid, in.Name, in.Gid, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: in.Target})
	return &ninep.Rsymlink{Qid: q}, err
}

func (r *request) mkdir(in *ninep.Tmkdir) (ninep.Message, error) {
	q, err := r.make(in.Fid, in.Name, in.Gid, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: in.Mode})
	return &ninep.Rmkdir{Qid: q}, err
}

func (r *request) mknod(in *ninep.Tmknod) (ninep.Message, error) {
	n := vfs.NewNode{Mode: in.Mode, Rdev: joinDev(in.Major, in.Minor)}
	for t, mode := range formats {
		if mode == in.Mode&ninep.ModeType {
			n.Type = fsapi.FileType(t)
		}
	}
	if in.Mode&ninep.ModeType == 0 { // as mknod(2)
		n.Type = fsapi.TypeRegular
	}
	if n.Type == fsapi.TypeDirectory || n.Type == fsapi.TypeSymlink {
		return nil, fsapi.Errorf(fsapi.Invalid, "mode %#o is not for mknod", in.Mode)
	}
	q, err := r.make(in.Fid, in.Name, in.Gid, n)
	return &ninep.Rmknod{Qid: q}, err
}

func (r *request) readlink(in *ninep.Treadlink) (ninep.Message, error) {
	p, err := r.enter(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	target, err := p.FS.Readlink(r, p.ino)
	return &ninep.Rreadlink{Target: target}, err
}

// both calls do with two places of one volume that have the same terms.
func (r *request) both(first, second uint32, do func(a, b place) error) error {
	a, err := r.change(first)
	if err != nil {
		return err
	}
	defer r.leave(a)
	b, err := r.change(second)
	if err != nil {
		return err
	}
	defer r.leave(b)
	if a.Volume != b.Volume {
		return fsapi.Errorf(fsapi.CrossDevice, "volumes %d and %d", a.Volume, b.Volume)
	}
	if err := a.terms.Same(b.terms); err != nil {
		return err
	}
	return do(a, b)
}

func (r *request) link(in *ninep.Tlink) (ninep.Message, error) {
	return &ninep.Rlink{}, r.both(in.Dir, in.Fid, func(dir, file place) error {
		return dir.as(r, noGroup, func(c *fsapi.Cred) error {
			_, err := dir.FS.Link(r, c, file.ino, dir.ino, in.Name)
			return err
		}, dir.ino)
	})
}

func (r *request) renameat(in *ninep.Trenameat) (ninep.Message, error) {
	return &ninep.Rrenameat{}, r.both(in.OldDir, in.NewDir, func(from, to place) error {
		return r.move(from, from.ino, in.OldName, to, in.NewName)
	})
}

func (r *request) move(from place, dir fsapi.Ino, name string, to place, newName string) error {
	if err := cmp.Or(from.mayRemove(r, dir, name), to.mayRemove(r, to.ino, newName)); err != nil {
		return err
	}
	return from.as(r, noGroup, func(c *fsapi.Cred) error {
		return from.FS.Rename(r, c, dir, name, to.ino, newName, 0)
	}, dir, to.ino)
}

func (r *request) rename(in *ninep.Trename) (ninep.Message, error) {
	return &ninep.Rrename{}, r.both(in.Fid, in.Dir, func(file, to place) error {
		dir, name, err := r.parent(file)
		if err != nil {
			return err
		}
		return r.move(file, dir, name, to, in.Name)
	})
}

// parent is the directory and name of a place. A fid does not remember by which name it was
// found: so a file must have only one.
func (r *request) parent(p place) (dir fsapi.Ino, name string, err error) {
	a, err := p.FS.Getattr(r, p.ino)
	switch {
	case err != nil:
		return 0, "", err
	case p.ino == p.Root:
		return 0, "", fsapi.Errorf(fsapi.Busy, "it is what the client has attached to")
	case a.Type != fsapi.TypeDirectory && a.Nlink > 1:
		return 0, "", fsapi.Errorf(fsapi.NotSupported, "the file has %d names: name the one that is meant", a.Nlink)
	}
	return p.FS.Parent(r, p.ino)
}

func (r *request) unlinkat(in *ninep.Tunlinkat) (ninep.Message, error) {
	if in.Flags&^ninep.RemoveDir != 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "flags %#x", in.Flags)
	}
	p, err := r.change(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	return &ninep.Runlinkat{}, r.take(p, p.ino, in.Name, in.Flags&ninep.RemoveDir != 0)
}

// take takes away a name.
func (r *request) take(p place, dir fsapi.Ino, name string, isDir bool) error {
	if err := p.mayRemove(r, dir, name); err != nil {
		return err
	}
	return p.as(r, noGroup, func(c *fsapi.Cred) error {
		if isDir {
			return p.FS.Rmdir(r, c, dir, name)
		}
		return p.FS.Unlink(r, c, dir, name)
	}, dir)
}

func (r *request) remove(in *ninep.Tremove) (ninep.Message, error) {
	defer func() { _ = r.c.fids.drop(in.Fid) }()
	p, err := r.change(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	dir, name, err := r.parent(p)
	if err != nil {
		return nil, err
	}
	a, err := p.FS.Getattr(r, p.ino)
	if err != nil {
		return nil, err
	}
	return &ninep.Rremove{}, r.take(p, dir, name, a.Type == fsapi.TypeDirectory)
}
