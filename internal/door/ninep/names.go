package ninep

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// fidRef is a request's reference to a fid, with a snapshot of the fid's state.
type fidRef struct {
	*attachment
	f     *fid
	ino   fsapi.Ino
	open  *openState   // nil if the fid is not open
	terms export.Terms // the export options that apply to ino; set by authorize
}

// ref returns a reference to fid n, without any access check. The caller must call unref.
func (r *request) ref(n uint32) (fidRef, error) {
	f, err := r.c.fids.get(n)
	if err != nil {
		return fidRef{}, err
	}
	p := fidRef{attachment: f.at, f: f}
	p.ino, p.open = f.state()
	return p, nil
}

// refAuthorized is like ref, and also calls authorize.
func (r *request) refAuthorized(n uint32) (fidRef, error) {
	p, err := r.ref(n)
	if err != nil {
		return p, err
	}
	if err = p.authorize(r); err != nil {
		r.unref(p)
	}
	return p, err
}

// refWritable is like refAuthorized, but fails in a read-only export.
func (r *request) refWritable(n uint32) (fidRef, error) {
	p, err := r.refAuthorized(n)
	if err != nil {
		return p, err
	}
	if err = p.terms.Writable(); err != nil {
		r.unref(p)
	}
	return p, err
}

// unref drops a reference. That can fail only if the client has clunked the fid meanwhile.
func (r *request) unref(p fidRef) { _ = r.c.fids.put(p.f) }

func (r *request) walk(in *ninep.Twalk) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	out := &ninep.Rwalk{Qids: make([]ninep.Qid, 0, len(in.Names))}
	for _, name := range in.Names {
		a, err := p.lookup(r, name)
		if err != nil && len(out.Qids) > 0 {
			return out, nil // a partial walk returns fewer qids, and does not create newfid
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
			return nil, errAlreadyOpen
		}
	}
	return out, r.c.fids.add(in.NewFid, &fid{at: p.attachment, ino: p.ino}, old)
}

// lookup finds a name in a directory.
func (p *fidRef) lookup(ctx context.Context, name string) (a fsapi.Attr, err error) {
	if err := p.authorize(ctx); err != nil {
		return a, err
	}
	err = p.asUser(ctx, noGroup, func(c *fsapi.Cred) (err error) {
		a, err = export.Lookup(ctx, p.FS, c, p.Root, p.ino, name)
		return err
	}, p.ino)
	return a, err
}

// mayRemove returns fsapi.NotPermitted if the entry is on the path of another export.
func (at *attachment) mayRemove(ctx context.Context, dir fsapi.Ino, name string) error {
	return at.d.checker.MayRemove(ctx, at.d.rules(at.Client), &at.Mount, dir, name)
}

// createNode implements Tmkdir, Tsymlink and Tmknod.
func (r *request) createNode(dir uint32, name string, gid uint32, n vfs.NewNode) (q ninep.Qid, err error) {
	p, err := r.refWritable(dir)
	if err != nil {
		return q, err
	}
	defer r.unref(p)
	n.Mode &= fsapi.ModeMask
	err = p.asUser(r, gid, func(c *fsapi.Cred) error {
		a, err := p.FS.Mknod(r, c, p.ino, name, n)
		q = qidOf(&a)
		return err
	}, p.ino)
	return q, err
}

func (r *request) symlink(in *ninep.Tsymlink) (ninep.Message, error) {
	q, err := r.createNode(in.Fid, in.Name, in.Gid, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: in.Target})
	return &ninep.Rsymlink{Qid: q}, err
}

func (r *request) mkdir(in *ninep.Tmkdir) (ninep.Message, error) {
	q, err := r.createNode(in.Fid, in.Name, in.Gid, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: in.Mode})
	return &ninep.Rmkdir{Qid: q}, err
}

func (r *request) mknod(in *ninep.Tmknod) (ninep.Message, error) {
	n := vfs.NewNode{Mode: in.Mode, Rdev: joinDev(in.Major, in.Minor)}
	for t, mode := range modeTypes {
		if mode == in.Mode&ninep.ModeType {
			n.Type = fsapi.FileType(t)
		}
	}
	if in.Mode&ninep.ModeType == 0 { // as mknod(2)
		n.Type = fsapi.TypeRegular
	}
	if n.Type == fsapi.TypeDirectory || n.Type == fsapi.TypeSymlink {
		return nil, fsapi.Errorf(fsapi.Invalid, "invalid mode %#o for Tmknod", in.Mode)
	}
	q, err := r.createNode(in.Fid, in.Name, in.Gid, n)
	return &ninep.Rmknod{Qid: q}, err
}

func (r *request) readlink(in *ninep.Treadlink) (ninep.Message, error) {
	p, err := r.refAuthorized(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	target, err := p.FS.Readlink(r, p.ino)
	return &ninep.Rreadlink{Target: target}, err
}

// withFidPair calls do with two writable fids, for a link or rename. They must be in the same volume and have
// the same export options.
func (r *request) withFidPair(first, second uint32, do func(a, b fidRef) error) error {
	a, err := r.refWritable(first)
	if err != nil {
		return err
	}
	defer r.unref(a)
	b, err := r.refWritable(second)
	if err != nil {
		return err
	}
	defer r.unref(b)
	if a.Volume != b.Volume {
		return fsapi.Errorf(fsapi.CrossDevice, "volumes %d and %d", a.Volume, b.Volume)
	}
	if err := a.terms.Same(b.terms); err != nil {
		return err
	}
	return do(a, b)
}

func (r *request) link(in *ninep.Tlink) (ninep.Message, error) {
	return &ninep.Rlink{}, r.withFidPair(in.Dir, in.Fid, func(dir, file fidRef) error {
		return dir.asUser(r, noGroup, func(c *fsapi.Cred) error {
			_, err := dir.FS.Link(r, c, file.ino, dir.ino, in.Name)
			return err
		}, dir.ino)
	})
}

func (r *request) renameat(in *ninep.Trenameat) (ninep.Message, error) {
	return &ninep.Rrenameat{}, r.withFidPair(in.OldDir, in.NewDir, func(from, to fidRef) error {
		return r.move(from, from.ino, in.OldName, to, in.NewName)
	})
}

func (r *request) move(from fidRef, dir fsapi.Ino, name string, to fidRef, newName string) error {
	if err := cmp.Or(from.mayRemove(r, dir, name), to.mayRemove(r, to.ino, newName)); err != nil {
		return err
	}
	return from.asUser(r, noGroup, func(c *fsapi.Cred) error {
		return from.FS.Rename(r, c, dir, name, to.ino, newName, 0)
	}, dir, to.ino)
}

func (r *request) rename(in *ninep.Trename) (ninep.Message, error) {
	return &ninep.Rrename{}, r.withFidPair(in.Fid, in.Dir, func(file, to fidRef) error {
		dir, name, err := r.parent(file)
		if err != nil {
			return err
		}
		return r.move(file, dir, name, to, in.Name)
	})
}

// parent returns the directory and name of a fid's inode, for Trename and Tremove. A fid does not record the
// name that it was walked by, so parent fails for a file with several hard links.
func (r *request) parent(p fidRef) (dir fsapi.Ino, name string, err error) {
	a, err := p.FS.Getattr(r, p.ino)
	switch {
	case err != nil:
		return 0, "", err
	case p.ino == p.Root:
		return 0, "", fsapi.Errorf(fsapi.Busy, "cannot rename or remove the attached directory")
	case a.Type != fsapi.TypeDirectory && a.Nlink > 1:
		return 0, "", fsapi.Errorf(fsapi.NotSupported, "the file has %d hard links: use Trenameat or Tunlinkat", a.Nlink)
	}
	return p.FS.Parent(r, p.ino)
}

func (r *request) unlinkat(in *ninep.Tunlinkat) (ninep.Message, error) {
	if in.Flags&^ninep.RemoveDir != 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "invalid Tunlinkat flags %#x", in.Flags)
	}
	p, err := r.refWritable(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	return &ninep.Runlinkat{}, r.removeEntry(p, p.ino, in.Name, in.Flags&ninep.RemoveDir != 0)
}

// removeEntry removes a file or an empty directory from dir.
func (r *request) removeEntry(p fidRef, dir fsapi.Ino, name string, isDir bool) error {
	if err := p.mayRemove(r, dir, name); err != nil {
		return err
	}
	return p.asUser(r, noGroup, func(c *fsapi.Cred) error {
		if isDir {
			return p.FS.Rmdir(r, c, dir, name)
		}
		return p.FS.Unlink(r, c, dir, name)
	}, dir)
}

// remove implements Tremove, which clunks the fid even if the removal fails.
func (r *request) remove(in *ninep.Tremove) (ninep.Message, error) {
	defer func() { _ = r.c.fids.clunk(in.Fid) }()
	p, err := r.refWritable(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	dir, name, err := r.parent(p)
	if err != nil {
		return nil, err
	}
	a, err := p.FS.Getattr(r, p.ino)
	if err != nil {
		return nil, err
	}
	return &ninep.Rremove{}, r.removeEntry(p, dir, name, a.Type == fsapi.TypeDirectory)
}
