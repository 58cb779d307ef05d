package session

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A client with a directory lease acknowledges changes locally and sends them later in batches. The server applies a batch in
// order, as ordinary calls with the session's rights, and syncs the log once. Consecutive creations share a transaction.
//
// A batch may be resent after a restart. Each change of names or attributes stores its number as the last call of
// message.DeferredSlot, so the next server skips it. Data and times are buffered, so it applies all of those again.
// That cannot undo another client's change, because the lease is released only after the reply.

// A client chooses the time stamps of its changes, within these bounds of the server's clock.
const (
	maxStampAge  = time.Minute
	maxStampLead = time.Second
)

// deferredBatch is one batch that is being applied.
type deferredBatch struct {
	s           *session
	ranges      []message.InoRange
	lastStored  uint64                      // number of the last change stored by an earlier server or by createInBulk
	lastScanned uint64                      // number of the last change that createInBulk has examined
	bulkFiles   map[fsapi.Ino]*vfs.NewEntry // regular files of the last createInBulk
	paths       map[fsapi.Ino]string        // of the files that it opens, for a confined session
	changed     []fsapi.Ino                 // must be durable before the reply
	dir         fsapi.Ino                   // the last directory that got a name; 0: none
}

// applyDeferred applies a batch up to the first failure. No other client caches its inodes, so it awaits no invalidations.
func applyDeferred(ctx context.Context, s *session, q *message.Deferred, _ []byte) (message.Message, error) {
	l := &s.dirLease
	l.batches.Add(1)
	defer l.batches.Add(-1)
	l.applying.Lock()
	defer l.applying.Unlock()
	ctx = vfs.WithRecallMode(ctx, vfs.RecallExempt)
	r, err := beginDeferred(ctx, s, q)
	if err != nil {
		return nil, err
	}
	var m message.Applied
	for i := range q.Changes {
		r.createInBulk(ctx, q.Changes[i:])
		token, err := r.apply(ctx, &q.Changes[i])
		if kind := fsapi.KindOf(err); err != nil && (kind == fsapi.Fenced || kind == fsapi.Closed || ctx.Err() != nil) {
			s.fence() // the client resends the batch to the next server
			return nil, err
		}
		if err != nil {
			m.Failure = err.Error()
			s.srv.o.Log.Error("cannot apply changes that a mount had deferred: see 'strake status' on its machine", "host", s.rec.Host, "dir", s.rec.Dir, "err", err)
			break
		}
		m.Tokens = append(m.Tokens, token)
	}
	l.grantCacheLeases(r.changed...)
	if err := s.awaitDurable(ctx, r.changed...); err != nil {
		return nil, err
	}
	if q.Release {
		l.end()
	} else if m.Recall = s.vol.Local.HoldsLease(&l.holder) && !r.mayGoOn(ctx); m.Recall {
		l.recall()
	}
	return &m, nil
}

// mayGoOn reports whether further changes would succeed. They would not, for example, if the drives or a quota are filling up.
func (b *deferredBatch) mayGoOn(ctx context.Context) bool {
	s := b.s
	return (b.dir == 0 || s.vol.Local.MayLease(ctx, b.dir)) && s.vol.Local.HasReservation(ctx, &s.dirLease.holder)
}

// beginDeferred checks a batch as a whole.
func beginDeferred(ctx context.Context, s *session, q *message.Deferred) (r *deferredBatch, err error) {
	r = &deferredBatch{s: s, ranges: q.Ranges, paths: map[fsapi.Ino]string{}}
	switch {
	case len(q.Changes) == 0:
	case q.Release || q.Slot != message.DeferredSlot || s.rec.ReadOnly:
		err = fsapi.Errorf(fsapi.Invalid, "this client may not defer changes")
	case !s.hasReclaimed():
		r.lastStored, err = s.srv.o.Records.LastCall(ctx, s.id, message.DeferredSlot)
	case !s.vol.Local.HoldsLease(&s.dirLease.holder):
		err = fsapi.Errorf(fsapi.Invalid, "the client has deferred changes without a lease")
	}
	return r, cmp.Or(err, s.dirLease.checkRanges(q.Ranges))
}

// createInBulk creates the inodes at the start of list in one transaction, with their final modes and owners, and
// advances lastStored. It must therefore stop at any other change that needs a transaction. It bypasses the session's view,
// so it is not for rights that depend on paths.
func (b *deferredBatch) createInBulk(ctx context.Context, list []message.DeferredChange) {
	s := b.s
	if g := s.rights.Load().grant; list[0].Kind != message.DeferMake || list[0].Seq <= max(b.lastStored, b.lastScanned) || s.isConfined() || g != nil && g.Role < access.RoleWrite {
		return
	}
	entries, files, highest := make([]vfs.NewEntry, 0, len(list)), map[fsapi.Ino]*vfs.NewEntry{}, s.dirLease.lastIno
	for i := range list {
		c := &list[i]
		if c.Kind == message.DeferMake && b.inoAllowed(c.Ino, highest) {
			entries, highest = append(entries, vfs.NewEntry{Preset: b.preset(c), Cred: s.localCred(c.Cred, fsapi.Call{}), Dir: c.Dir, Name: c.Name, Node: c.Node}), c.Ino
			if c.Node.Type == fsapi.TypeRegular {
				files[c.Ino] = &entries[len(entries)-1]
			}
		} else if c.Kind != message.DeferWrite && !mergeSetattr(files[c.Ino], c) {
			break
		}
		b.lastScanned = c.Seq
	}
	if len(entries) > 1 && s.vol.Local.MakeAll(ctx, fsapi.Call{Session: s.id, Slot: message.DeferredSlot, Seq: b.lastScanned}, entries) {
		b.lastStored, b.bulkFiles = b.lastScanned, files
	}
}

// mergeSetattr merges a change of mode or owner into a new regular file, and reports whether it could. e may be nil.
func mergeSetattr(e *vfs.NewEntry, c *message.DeferredChange) bool {
	if e == nil || c.Kind != message.DeferSetattr || !c.Cred.KernelChecked && c.Cred.Uid != 0 || *cmp.Or(c.Set.Mode, e.Mode, &e.Node.Mode)&(fsapi.ModeSetuid|fsapi.ModeSetgid) != 0 {
		return false
	}
	e.Mode, e.Uid, e.Gid = cmp.Or(c.Set.Mode, e.Mode), cmp.Or(c.Set.Uid, e.Uid), cmp.Or(c.Set.Gid, e.Gid)
	return true
}

// inoAllowed reports whether ino was granted to the client and is above last, so that no number is used twice.
func (b *deferredBatch) inoAllowed(ino, last fsapi.Ino) bool {
	return ino > last && slices.ContainsFunc(b.ranges, func(in message.InoRange) bool { return in.First <= ino && ino < in.End })
}

func (b *deferredBatch) preset(c *message.DeferredChange) (p fsapi.Preset) {
	if c.Kind == message.DeferMake {
		p.Ino = c.Ino
	}
	if age := b.s.srv.o.Clock.Now().Sub(c.At); -maxStampLead <= age && age <= maxStampAge {
		p.At = c.At
	}
	return p
}

// apply applies the parts of a change that are not stored yet. It returns the reopen token of a new file.
func (b *deferredBatch) apply(ctx context.Context, c *message.DeferredChange) (token []byte, err error) {
	s, stored := b.s, c.Seq <= b.lastStored
	cred := s.localCred(c.Cred, fsapi.Call{Slot: message.DeferredSlot, Seq: c.Seq, Write: c.Data, Preset: b.preset(c)})
	cred.NoWait = false // a batch cannot be retried
	b.changed = append(b.changed, c.Ino, cmp.Or(c.Dir, c.Ino))
	switch {
	case c.Kind == message.DeferMake:
		b.dir = c.Dir
		token, err = b.createInode(ctx, cred, c, stored)
	case c.Kind == message.DeferWrite:
		err = b.write(ctx, cred, c)
	case c.Kind == message.DeferSetattr:
		err = b.setattr(ctx, cred, c, stored)
	case !stored:
		err = b.changeName(ctx, cred, c)
	}
	if stored && b.bulkFiles == nil && err != nil && b.wasRemoved(ctx, c.Ino, err) {
		return token, nil
	}
	return token, err
}

// wasRemoved reports whether the repetition of a change has failed because a later one has removed the file, or put it into the trash.
func (b *deferredBatch) wasRemoved(ctx context.Context, ino fsapi.Ino, err error) bool {
	kind := fsapi.KindOf(err)
	if kind == fsapi.Access { // no right covers a file without a path
		_, _, err := b.s.vol.FS.Parent(ctx, ino)
		return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale)
	}
	return kind == fsapi.Stale || kind == fsapi.ReadOnly
}

// changeName removes or moves a name, if it belongs to the inode that the client has seen.
func (b *deferredBatch) changeName(ctx context.Context, cred *fsapi.Cred, c *message.DeferredChange) error {
	fs := b.s.fs()
	expect := func(dir fsapi.Ino, name string, ino fsapi.Ino) error {
		a, err := fs.Lookup(ctx, cred, dir, name)
		if err == nil && (a.Ino != ino || (a.Type == fsapi.TypeDirectory) != (c.Kind == message.DeferRmdir)) {
			return fsapi.Errorf(fsapi.Conflict, "%q in directory %d is not the file that the client has changed", name, dir)
		}
		return err
	}
	if err := expect(c.Dir, c.Name, c.Ino); err != nil {
		return err
	}
	switch c.Kind {
	case message.DeferUnlink:
		return fs.Unlink(ctx, cred, c.Dir, c.Name)
	case message.DeferRmdir:
		b.dir = c.Dir // the previous one may be the removed directory
		return fs.Rmdir(ctx, cred, c.Dir, c.Name)
	case message.DeferRename:
		return fs.Rename(ctx, cred, c.Dir, c.Name, c.ToDir, c.To, vfs.RenameNoReplace)
	case message.DeferReplace:
		if err := expect(c.ToDir, c.To, c.Replaced); err != nil {
			return err
		}
		return fs.Rename(ctx, cred, c.Dir, c.Name, c.ToDir, c.To, 0)
	}
	return fsapi.Errorf(fsapi.NotSupported, "the server does not know deferred change %d: it may be older than the client", c.Kind)
}

func (b *deferredBatch) createInode(ctx context.Context, cred *fsapi.Cred, c *message.DeferredChange, stored bool) (token []byte, err error) {
	s, l := b.s, &b.s.dirLease
	if !b.inoAllowed(c.Ino, l.lastIno) {
		return nil, fsapi.Errorf(fsapi.Invalid, "inode number %d is used, or not of this client's lease", c.Ino)
	}
	l.lastIno = c.Ino
	if c.Flags == 0 {
		if !stored {
			_, err = s.fs().Mknod(ctx, cred, c.Dir, c.Name, c.Node)
		}
		return nil, err
	}
	path := access.PathIn(ctx, s.rights.Load().view, c.Dir, c.Name) // its rights hold if the file is deleted while open
	token = s.tokens.sign(&message.ReopenToken{Ino: c.Ino, Flags: c.Flags, Cred: c.Cred, Path: path})
	b.paths[c.Ino] = path
	var f vfs.File
	switch {
	case stored && c.Handle == 0:
		return token, nil
	case stored:
		f, err = s.reopen(ctx, cred, c.Ino, c.Flags, path)
	default:
		_, f, err = s.fs().Create(ctx, cred, c.Dir, c.Name, c.Node, c.Flags|vfs.OpenExcl)
	}
	switch {
	case err != nil:
	case c.Handle == 0:
		err = f.Close()
	default:
		s.addFile(c.Handle, f, c.Flags, cred)
	}
	return token, err
}

// write needs no handle: the client may have closed the file since, and the next server would not have it.
func (b *deferredBatch) write(ctx context.Context, cred *fsapi.Cred, c *message.DeferredChange) error {
	if err := b.mayWrite(ctx, cred, c.Ino); err != nil {
		return err
	}
	f, err := b.s.reopen(ctx, cred, c.Ino, vfs.OpenWrite, b.paths[c.Ino])
	if err != nil {
		return err
	}
	_, _, err = vfs.Mutate(ctx, f, &vfs.Mutation{Kind: vfs.MutateWrite, Call: cred.Call, Data: c.Bytes, Off: c.Off})
	return cmp.Or(err, f.Close())
}

// mayWrite checks a deferred write. A user's own word does not count, but the mode of a file that they own does not either: the
// handle that created it may write, as git does with its read-only objects.
func (b *deferredBatch) mayWrite(ctx context.Context, cred *fsapi.Cred, ino fsapi.Ino) error {
	const writeAccess = 2 // W_OK
	fs := b.s.fs()
	if g := b.s.rights.Load().grant; g != nil && g.User != nil {
		if a, err := fs.Getattr(ctx, ino); err != nil || a.Uid == g.User.Cred.Uid {
			return err
		}
	} else if cred.KernelChecked {
		return nil
	}
	return fs.Access(ctx, cred, ino, writeAccess)
}

// setattr changes attributes. Of a stored change it repeats only a regular file's times, which are buffered with its data.
func (b *deferredBatch) setattr(ctx context.Context, cred *fsapi.Cred, c *message.DeferredChange, stored bool) error {
	if stored && c.Data.Seq == 0 && b.bulkFiles[c.Ino] == nil {
		return nil
	}
	set := c.Set
	if stored {
		set.Mode, set.Uid, set.Gid = nil, nil, nil
	}
	_, err := b.s.fs().Setattr(ctx, cred, c.Ino, set)
	return err
}
