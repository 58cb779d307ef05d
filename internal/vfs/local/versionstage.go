package local

import (
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A version with too many extents for one transaction is staged: the mutation clones the quiesced file into an orphan in
// steps, and its transaction then only gives that a name (M2). An orphan that is not used, or that a crash leaves, is
// dropped like any other.

// stagedClones are the orphans that have the content of one file. It needs one for each of its keys.
type stagedClones struct {
	wanted  int
	source  fsapi.Attr // of the file when they were made
	handles []*file    // keep them from being dropped
}

func (s *stagedClones) release() {
	for _, f := range s.handles {
		_ = f.Close() // only a second Close fails
	}
	s.handles = nil
}

func (s *stagedClones) areOf(a *fsapi.Attr) bool {
	return vfs.SameContent(&s.source, a) && s.source.Uid == a.Uid && s.source.Gid == a.Gid
}

// linkStaged is createLike for a file that has the extents of in. If that has not been staged yet, it returns an empty
// one, and the transaction will be restarted.
func (v *versionTx) linkStaged(dir *meta.Inode, name string, in *meta.Inode) (*meta.Inode, error) {
	x := v.txOp
	u := x.m.use(in.Ino)
	if u.created || u.truncated || u.overwritten {
		return nil, errTooFragmented(x, name)
	}
	if u.stagedTaken++; u.stagedTaken > len(u.staged.handles) {
		u.staged.wanted = u.stagedTaken
		u.want, u.have = u.want|needStaged, u.have&^needStaged
		return v.createLike(dir, name, in)
	}
	if !u.staged.areOf(&in.Attr) { // an earlier operation of the batch has changed it
		return nil, errTooFragmented(x, name)
	}
	clone, err := x.loadInode(u.staged.handles[u.stagedTaken-1].n.ino)
	if err != nil {
		return nil, err
	}
	clone.Mode = in.Mode
	x.notifyCreate(dir, name, clone)
	if err := x.tx.Link(dir, name, clone); err != nil {
		return nil, err
	}
	if err := v.copyXattrs(in, clone); err != nil {
		return clone, err
	}
	return clone, v.copyPolicy(in, clone)
}

// stageClones meets needStaged for a quiesced file.
func (m *mutation) stageClones(u *inodeUse) error {
	if u.want&needStaged == 0 {
		return nil
	}
	var source *meta.Inode
	err := m.fs.view(m.ctx, func(tx *meta.Tx) (err error) {
		source, err = u.n.loadStored(tx)
		return err
	})
	if fsapi.KindOf(err) == fsapi.Stale { // the transaction finds what has its name now
		u.want &^= needStaged
		return nil
	}
	if err != nil {
		return err
	}
	if !u.staged.areOf(&source.Attr) {
		u.staged.release()
		u.staged.source = source.Attr
	}
	for len(u.staged.handles) < u.staged.wanted {
		f, err := m.cloneInSteps(source)
		if err != nil {
			return err
		}
		u.staged.handles = append(u.staged.handles, f)
	}
	u.have |= needStaged
	return nil
}

// cloneInSteps returns a handle of a new orphan with the extents of a quiesced file.
func (m *mutation) cloneInSteps(source *meta.Inode) (*file, error) {
	fs := m.fs
	var f *file
	step := func(fn func(tx *meta.Tx) (*meta.Inode, error)) error {
		fs.gate.RLock()
		defer fs.gate.RUnlock()
		var stored *meta.Inode
		seq, err := fs.update(func(tx *meta.Tx) error {
			return meta.StretchQuotas(tx, func() (err error) { stored, err = fn(tx); return err })
		})
		switch {
		case err != nil:
			return err
		case f == nil:
			n := fs.names.nodes.addCommitted(stored, seq)
			f = fs.openNode(fsapi.Root, n, vfs.OpenRead|vfs.OpenNoAtime)
			n.unpin()
		default:
			f.n.install(stored, seq)
		}
		return fsapi.Wrap(fsapi.Interrupted, m.ctx.Err(), "clone a version")
	}
	err := step(func(tx *meta.Tx) (*meta.Inode, error) { return meta.CreateOrphanLike(tx, source) })
	for end := int64(0); err == nil && end < fsapi.MaxFileSize; {
		from := end
		err = step(func(tx *meta.Tx) (*meta.Inode, error) {
			clone, err := f.n.loadStored(tx)
			if err != nil {
				return nil, err
			}
			if end, err = cloneExtents(tx, tx, clone, source, from); err != nil {
				return nil, err
			}
			return clone, tx.SetInode(clone)
		})
	}
	if err != nil && f != nil {
		_ = f.Close() // as above
	}
	return f, err
}

// errTooFragmented refuses an operation whose version cannot be cloned.
func errTooFragmented(x *txOp, name string) error {
	kind := fsapi.FileTooBig
	if x.op.Kind == vfs.OpRename {
		kind = fsapi.CrossDevice // mv(1) copies then
	}
	return fsapi.Errorf(kind, "keeping the version %q would clone more than %d extents at once: copy the file, and remove the original", name, maxClonedExtents)
}
