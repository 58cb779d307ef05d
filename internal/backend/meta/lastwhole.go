package meta

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// WholeSearch replays the log, and finds the last state in which each of some late files could be read. With ack=remote
// that state has at least the file's last fsync (D2). Not for concurrent use.
type WholeSearch struct {
	x      *Incomplete
	now    kv.Snapshot // of x.Store
	replay kv.Engine
	files  map[fileID]*wholeFile
	// awaited has the keys of the chunks that have been missed. A later batch may move one to a segment that has arrived.
	awaited map[string]bool

	// A step is a run of batches with one stamp. The states within it may be incomplete.
	stamp   clock.Stamp
	before  *sharedSnapshot // the state before the step; nil: none has begun
	touched map[string]bool // keys of the files' extents
	placed  []fileID        // the files and directories that may have got another policy
}

type fileID struct {
	vol fsapi.VolumeID
	ino fsapi.Ino
}

type wholeFile struct {
	remote  bool            // it has had ack=remote
	missing map[string]bool // keys of the extents that cannot be read
	last    *sharedSnapshot // the last state in which none was missing, if one is now; nil: there is none
}

type sharedSnapshot struct {
	kv.Snapshot
	users int
}

func (s *sharedSnapshot) release() error {
	if s == nil {
		return nil
	}
	if s.users--; s.users > 0 {
		return nil
	}
	return s.Close()
}

// SearchWhole begins a search at the state that replay has. The search changes replay, and must be closed.
func (x *Incomplete) SearchWhole(ctx context.Context, replay kv.Engine, files []*LateFile) (*WholeSearch, error) {
	now, err := x.Store.engine.Snapshot()
	if err != nil {
		return nil, err
	}
	w := &WholeSearch{x: x, now: now, replay: replay, files: map[fileID]*wholeFile{}, awaited: map[string]bool{}, touched: map[string]bool{}}
	err = replay.View(ctx, func(then kv.Reader) error {
		for _, f := range files {
			w.files[fileID{f.VolumeID, f.Ino}] = &wholeFile{remote: f.RemoteAck, missing: map[string]bool{}}
			err := scanAll(ctx, then, inoKey(nil, tabExtent, f.VolumeID, f.Ino), func(k, _ []byte) error { return w.check(then, k) })
			if err != nil {
				return err
			}
		}
		return w.noteAllRemote(then)
	})
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// fileOf returns the file that the key of an extent belongs to, or nil if it is not searched for.
func (w *WholeSearch) fileOf(key []byte) *wholeFile {
	if len(key) <= inoKeyLen || key[0] != tabExtent {
		return nil
	}
	return w.files[fileID{keyVolume(key), keyIno(key)}]
}

// check notes whether the extent with a key is missing.
func (w *WholeSearch) check(then kv.Reader, key []byte) error {
	f := w.fileOf(key)
	delete(f.missing, string(key))
	e, ok, err := getRecord(then, key, decodeExtent)
	if err != nil || !ok {
		return err
	}
	if ok, err = w.x.hasExtent(w.now, then, keyVolume(key), &e); err == nil && !ok {
		f.missing[string(key)], w.awaited[string(chunkKey(nil, tabChunk, keyVolume(key), &e.Chunk))] = true, true
	}
	return err
}

// hasRemoteAck reports whether an inode has a name, and ack=remote.
func hasRemoteAck(state volumeAt, ino fsapi.Ino) (bool, error) {
	tx := state.tx()
	in, err := tx.Inode(ino)
	if err != nil || in.Nlink == 0 {
		return false, ignoreKind(err, fsapi.Stale, fsapi.NotExist)
	}
	return tx.acksRemote(in)
}

// noteAllRemote notes the files that have ack=remote in a state.
func (w *WholeSearch) noteAllRemote(then kv.Reader) (err error) {
	caches := newStore(nil, Options{})
	for id, f := range w.files {
		if !f.remote && err == nil {
			f.remote, err = hasRemoteAck(volumeAt{caches, id.vol, then}, id.ino)
		}
	}
	return err
}

// notePlaced is noteAllRemote for the files that the step may have given ack=remote.
func (w *WholeSearch) notePlaced(then kv.Reader) error {
	for _, id := range w.placed {
		remote, err := hasRemoteAck(newVolumeAt(id.vol, then), id.ino)
		switch f := w.files[id]; {
		case err != nil:
			return err
		case remote && f != nil:
			f.remote = true
		case remote: // a directory
			return w.noteAllRemote(then)
		}
	}
	return nil
}

// placedBy returns the inode whose policy an operation may change: it creates or moves a file of the search, moves a
// directory, or sets ack=remote.
func (w *WholeSearch) placedBy(op kv.Op) (id fileID, placed bool) {
	switch {
	case SetsRemoteAck(op) && op.Key[0] == tabVolume:
		return fileID{keyVolume(op.Key), fsapi.RootIno}, true
	case op.Kind != kv.OpPut || len(op.Key) < inoKeyLen:
		return id, false
	}
	id = fileID{keyVolume(op.Key), keyIno(op.Key)}
	switch op.Key[0] {
	case tabInode:
		return id, w.files[id] != nil && !w.files[id].remote
	case tabXattr:
		return id, string(op.Key[inoKeyLen:]) == formerPathsXattr
	}
	return id, SetsRemoteAck(op)
}

// SetsRemoteAck reports whether an operation stores a policy with ack=remote.
func SetsRemoteAck(op kv.Op) bool {
	var p policy.Policy // a damaged one is zero
	switch {
	case op.Kind != kv.OpPut || len(op.Key) < volKeyLen:
	case op.Key[0] == tabPolicy:
		p, _ = decodePolicy(op.Key, op.Value)
	case op.Key[0] == tabVolume:
		v, _ := decodeVolume(op.Key, op.Value, keyVolume(op.Key))
		p = v.Policy
	}
	return p.Ack == policy.AckRemote
}

// HasRemoteAck reports whether a state has a policy with ack=remote.
func HasRemoteAck(r kv.Reader) (found bool, err error) {
	for _, tab := range []byte{tabVolume, tabPolicy} {
		err = errors.Join(err, scanPrefix(r, []byte{tab}, func(k, v []byte) (bool, error) {
			found = found || SetsRemoteAck(kv.Op{Kind: kv.OpPut, Key: k, Value: v})
			return !found, nil
		}))
	}
	return found, err
}

// Apply replays the next batch.
func (w *WholeSearch) Apply(ctx context.Context, b kv.Batch) error {
	if w.before == nil || b.Stamp != w.stamp {
		if err := w.endStep(ctx); err != nil {
			return err
		}
		snap, err := w.replay.Snapshot()
		if err != nil {
			return err
		}
		w.before, w.stamp = &sharedSnapshot{snap, 1}, b.Stamp
	}
	moved := false
	for _, op := range b.Ops {
		if w.fileOf(op.Key) != nil {
			w.touched[string(op.Key)] = true
		}
		if id, placed := w.placedBy(op); placed {
			w.placed = append(w.placed, id)
		}
		moved = moved || op.Kind == kv.OpPut && w.awaited[string(op.Key)]
	}
	if moved {
		for _, f := range w.files {
			for key := range f.missing {
				w.touched[key] = true
			}
		}
	}
	_, err := w.replay.Update(ctx, kv.UpdateOptions{}, b.Apply)
	return err
}

// endStep gives the state before the step to the files that it has made unreadable.
func (w *WholeSearch) endStep(ctx context.Context) error {
	wasWhole := map[*wholeFile]bool{}
	for key := range w.touched {
		f := w.fileOf([]byte(key))
		wasWhole[f] = len(f.missing) == 0
	}
	err := w.replay.View(ctx, func(then kv.Reader) error {
		for key := range w.touched {
			if err := w.check(then, []byte(key)); err != nil {
				return err
			}
		}
		return w.notePlaced(then)
	})
	for f, was := range wasWhole {
		if was && len(f.missing) > 0 {
			err = errors.Join(err, f.last.release())
			f.last = w.before
			f.last.users++
		}
	}
	clear(w.touched)
	w.placed = nil
	err = errors.Join(err, w.before.release())
	w.before = nil
	return err
}

// Last calls fn with the last state in which a file of the search was whole, or did not exist. It does not if there was none,
// or if the file has never had ack=remote.
func (w *WholeSearch) Last(ctx context.Context, late *LateFile, fn func(then kv.Reader) error) error {
	if err := w.endStep(ctx); err != nil {
		return err
	}
	switch f := w.files[fileID{late.VolumeID, late.Ino}]; {
	case !f.remote:
	case len(f.missing) == 0:
		return w.replay.View(ctx, fn)
	case f.last != nil:
		return fn(f.last)
	}
	return nil
}

// Close releases the states.
func (w *WholeSearch) Close() error {
	err := errors.Join(w.before.release(), w.now.Close())
	for _, f := range w.files {
		err = errors.Join(err, f.last.release())
	}
	return err
}
