package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
)

// This file brings back what was written after a gap in the metadata log (D27). The batches after a gap cannot be applied:
// they would count references and bytes that the restored state does not have. The files that they describe are
// created again in lost+found instead, by ordinary transactions.

// protectLateData prepares metadata that ends at a gap, before a store opens on it. It recreates the later
// volumes, which only the keyring still lists.
func protectLateData(ctx context.Context, m *meta.Store, n *datadir.Node) error {
	next, err := meta.NextVolumeID(ctx, m)
	if err != nil {
		return err
	}
	known, err := m.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, key := range slices.SortedFunc(slices.Values(n.Keys.Volumes()), func(a, b keyring.Volume) int { return cmp.Compare(a.ID, b.ID) }) {
		for ; next <= key.ID; next++ {
			v := meta.Volume{Name: recoveredName(next), Encrypted: key.Cipher != fsapi.CipherNone}
			if next == 1 {
				v.Name = n.Config.Volume.Name
			} else if len(known) > 0 {
				v.Policy.Copies = known[0].Policy.Copies // the default may name a tier without drives
			}
			if v, err = m.CreateVolumeFor(ctx, v, uint32(os.Geteuid()), uint32(os.Getegid())); err == nil && v.ID != key.ID {
				err = m.DeleteVolume(ctx, v.ID)
			}
			if err != nil {
				return err
			}
		}
	}
	return drives.SkipLostInodes(ctx, m) // or new files in lost+found are taken for directories from after the gap
}

// restoreLate recreates the files that the batches after a gap have written, below lost+found/after-gap-BATCH.
// later may have further gaps, each of which begins a new directory. The unknown segments must have been
// adopted. The user is told the result, and the files that fail.
func (r *rebuild) restoreLate(ctx context.Context, n *store.Store, later kv.Source) error {
	err := r.eachRun(ctx, n.Engine, later, func(first kv.Seq, remains kv.Engine, earlier kv.Reader) error {
		l := &lateFiles{meta: n.Meta, dir: fmt.Sprint("after-gap-", first)}
		err := remains.View(ctx, func(names kv.Reader) error {
			return meta.RemainingFiles(ctx, names, earlier, func(f *meta.RemainingFile) error {
				if err := remains.View(ctx, func(from kv.Reader) error { return l.restore(ctx, from, f) }); err != nil && ctx.Err() == nil {
					r.notify(fmt.Sprintf("the later file %q (inode %d) cannot be restored: %v", pathOf(f), f.Ino, err))
				}
				return ctx.Err()
			})
		})
		if l.whole+l.partial > 0 {
			r.notify(fmt.Sprintf("files that were written after the gap are in lost+found/%s: %d whole, %d in part", l.dir, l.whole, l.partial))
		}
		return err
	})
	if err != nil {
		return err
	}
	return n.Meta.Sync(ctx)
}

// listLate sets s.Later to the files that restoreLate would recreate.
func (r *rebuild) listLate(ctx context.Context, s *staged, later kv.Source) error {
	names, err := volumeNames(ctx, s.meta)
	if err != nil {
		return err
	}
	return r.eachRun(ctx, s.engine, later, func(_ kv.Seq, remains kv.Engine, earlier kv.Reader) error {
		return remains.View(ctx, func(from kv.Reader) error {
			return meta.RemainingFiles(ctx, from, earlier, func(f *meta.RemainingFile) error {
				s.Later.add(pathOf(f), cmp.Or(names[f.Volume], recoveredName(f.Volume)))
				return nil
			})
		})
	})
}

// recoveredName names a volume whose own name is lost or taken.
func recoveredName(id fsapi.VolumeID) string { return fmt.Sprint("recovered-", id) }

// eachRun calls fn for each gapless run of batches in later. remains has only that run applied, and earlier is restored as it was
// before the first call.
func (r *rebuild) eachRun(ctx context.Context, restored kv.Engine, later kv.Source, fn func(first kv.Seq, remains kv.Engine, earlier kv.Reader) error) (err error) {
	scratch, err := r.scratch("late")
	if err != nil {
		return err
	}
	earlier, err := restored.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, scratch.Close(), earlier.Close()) }()
	var first, next kv.Seq
	var remains kv.Engine
	endRun := func() error {
		run := remains
		if remains = nil; run == nil {
			return nil
		}
		return fn(first, run, earlier)
	}
	err = later(ctx, func(b kv.Batch) (err error) {
		if b.Seq != next {
			if err := endRun(); err != nil {
				return err
			}
			if remains, err = scratch.Empty(); err != nil {
				return err
			}
			first = b.Seq
		}
		next = b.Seq + 1
		return replayInto(ctx, remains)(b)
	})
	return errors.Join(err, endRun()) // also the batches before an error
}

// lateFiles creates copies of files in one directory of lost+found.
type lateFiles struct {
	meta           *meta.Store
	dir            string
	whole, partial int
	onCopy         func(*meta.RemainingFile, fsapi.Ino) // is told of each new file, maybe several times; may be nil
}

// eachReadable calls fn for each extent of f whose data has survived. It passes a journal frame only if the
// store has no record of the chunk.
func (l *lateFiles) eachReadable(ctx context.Context, r kv.Reader, f *meta.RemainingFile, fn func(*fsapi.Extent, *fsapi.JournalFrame) error) error {
	return f.Extents(ctx, r, func(e *fsapi.Extent, frame *fsapi.JournalFrame) error {
		if e.Kind == fsapi.ExtentData {
			switch _, err := l.meta.Chunk(ctx, f.Volume, e.Chunk); {
			case err == nil:
				frame = nil
			case !errors.Is(err, fsapi.NotExist):
				return err
			case frame == nil:
				return nil
			}
		}
		return fn(e, frame)
	})
}

// restore creates one file, unless none of its content is known. It is named NAME.partial, and has holes for the unknown
// ranges, until it is proven whole. The earlier version cannot fill them, since the gap may have changed it.
func (l *lateFiles) restore(ctx context.Context, r kv.Reader, f *meta.RemainingFile) error {
	if done, err := l.exists(ctx, f); err != nil || done { // an interrupted run has restored it
		return err
	}
	var ino fsapi.Ino // of the new file; 0: not created yet
	change := func(fn func(*meta.Tx, *meta.Inode) error) error {
		var made fsapi.Ino
		_, err := l.meta.Update(ctx, f.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			tx.IgnoreVolumeQuota()
			in, err := l.open(tx, r, f, ino)
			if err != nil {
				return err
			}
			made = in.Ino
			return fn(tx, in)
		})
		if ino = made; err == nil && l.onCopy != nil {
			l.onCopy(f, ino)
		}
		return err
	}
	known, chunks := int64(0), map[fsapi.ChunkID]bool{}
	err := l.eachReadable(ctx, r, f, func(e *fsapi.Extent, frame *fsapi.JournalFrame) error {
		known, chunks[e.Chunk] = known+e.Len, true
		return change(func(tx *meta.Tx, in *meta.Inode) error {
			if frame != nil {
				chunk := fsapi.Chunk{ID: e.Chunk, Len: e.ChunkLen, Loc: frame.Loc}
				if err := tx.RecordStored(&fsapi.StoredData{Chunks: []fsapi.Chunk{chunk}, Journal: []fsapi.JournalFrame{*frame}}); err != nil {
					return err
				}
			}
			return tx.SetExtents(in, e.Off, e.End(), []fsapi.Extent{*e})
		})
	})
	if err != nil || f.Type == fsapi.TypeRegular && known != f.Used {
		if known > 0 {
			l.partial++
		}
		return err
	}
	err = change(func(tx *meta.Tx, in *meta.Inode) error {
		parent, err := tx.Inode(in.Parent)
		if err != nil {
			return err
		}
		if _, err := tx.Lookup(parent.Ino, f.Name); !errors.Is(err, fsapi.NotExist) {
			return cmp.Or(err, error(fsapi.Exist))
		}
		return tx.Rename(parent, in.Name, in, parent, f.Name, nil, false, meta.UnlinkDelete)
	})
	if err != nil {
		return err
	}
	l.whole++
	_, err = l.meta.Update(ctx, f.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error { return dropPieces(tx, f.Ino, chunks) })
	return err
}

// exists reports whether the whole copy of f is there.
func (l *lateFiles) exists(ctx context.Context, f *meta.RemainingFile) (found bool, err error) {
	err = l.meta.View(ctx, f.Volume, func(tx *meta.Tx) error {
		in, err := tx.Inode(fsapi.RootIno)
		for _, name := range slices.Concat([]string{"lost+found", l.dir}, f.Dirs, []string{f.Name}) {
			if err != nil {
				return err
			}
			in, err = tx.Lookup(in.Ino, name)
		}
		found = err == nil && isCopyOf(in, f)
		return err
	})
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	return found, err
}

func isCopyOf(in *meta.Inode, f *meta.RemainingFile) bool {
	return in.Type == f.Type && in.Size == f.Size && in.Mtime.Equal(f.Mtime)
}

// open returns the inode ino, or, if that is 0, creates the copy of f with the directories above it.
func (l *lateFiles) open(tx *meta.Tx, r kv.Reader, f *meta.RemainingFile, ino fsapi.Ino) (*meta.Inode, error) {
	if ino != 0 {
		return tx.Inode(ino)
	}
	parent, err := tx.LostAndFound(append([]string{l.dir}, f.Dirs...)...)
	if err != nil {
		return nil, err
	}
	const suffix = ".partial"
	name := f.Name[:min(len(f.Name), fsapi.MaxName-len(suffix))] + suffix
	if in, err := tx.Lookup(parent.Ino, name); err == nil && isCopyOf(in, f) { // an interrupted run has begun it
		return in, nil
	}
	in, err := tx.Create(parent, name, meta.NewInode{Type: f.Type, Mode: f.Mode, Uid: f.Uid, Gid: f.Gid, Target: f.Target, Mtime: &f.Mtime})
	if err != nil {
		return nil, err
	}
	in.Size = f.Size
	if err := tx.SetInode(in); err != nil {
		return nil, err
	}
	return in, f.Xattrs(r, func(name string, value []byte) error {
		// These belong to records that the copy lacks: its storage policy, retention and former paths.
		if name == vfs.PolicyXattr || name == vfs.RetentionXattr || strings.HasPrefix(name, vfs.PathXattrPrefix) {
			return nil
		}
		return tx.CopyXattr(in, name, value)
	})
}

// dropPieces removes the nameless files that the adoption made of an inode's content, if they hold only the given chunks.
func dropPieces(tx *meta.Tx, of fsapi.Ino, chunks map[fsapi.ChunkID]bool) error {
	parent, err := tx.LostAndFound()
	if err != nil {
		return err
	}
	const maxExtents = 1 << 16
	for name := adopt.PiecePrefix(of); ; {
		next, err := tx.ReadDir(parent.Ino, name, 1)
		if err != nil || len(next) == 0 || !strings.HasPrefix(next[0].Name, adopt.PiecePrefix(of)) {
			return err
		}
		name = next[0].Name
		in, err := tx.Lookup(parent.Ino, name)
		if err != nil {
			return err
		}
		list, err := tx.Extents(in.Ino, 0, in.Size, maxExtents)
		if err == nil && len(list) < maxExtents && !slices.ContainsFunc(list, func(e fsapi.Extent) bool { return !chunks[e.Chunk] }) {
			err = tx.Unlink(parent, name, in, meta.UnlinkDelete)
		}
		if err != nil {
			return err
		}
	}
}
