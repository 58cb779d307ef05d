package session

import (
	"cmp"
	"context"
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
	changed     []fsapi.Ino                 // must be durable before the reply
	dir         fsapi.Ino                   // the last directory that got a name; 0: none
}

// applyDeferred applies a batch up to the first failure. No other client knows its inodes, so it awaits no invalidations.
func applyDeferred(ctx context.Context, s *session, q *message.Deferred, _ []byte) (message.Message, error) {
	l := &s.dirLease
	l.batches.Add(1)
	defer l.batches.Add(-1)
	l.applying.Lock()
	defer l.applying.Unlock()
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
	} else if r.dir != 0 && !s.vol.Local.MayLease(ctx, r.dir) && s.vol.Local.HoldsLease(&l.holder) { // for example, the drives are filling up
		l.recall()
	}
	return &m, nil
}

// beginDeferred checks a batch as a whole.
func beginDeferred(ctx context.Context, s *session, q *message.Deferred) (r *deferredBatch, err error) {
	r = &deferredBatch{s: s, ranges: q.Ranges}
	switch {
	case len(q.Changes) == 0:
	case q.Release || q.Slot != message.DeferredSlot || s.rec.ReadOnly || s.rec.Confined:
		err = fsapi.Errorf(fsapi.Invalid, "this client may not defer changes")
	case !s.hasReclaimed():
		r.lastStored, err = s.srv.o.Records.LastCall(ctx, s.id, message.DeferredSlot)
	case !s.vol.Local.HoldsLease(&s.dirLease.holder):
		err = fsapi.Errorf(fsapi.Invalid, "the client has deferred changes without a lease")
	}
	return r, cmp.Or(err, s.dirLease.checkRanges(q.Ranges))
}

// createInBulk creates the inodes at the start of list in one transaction, with their final modes and owners, and
// advances lastStored. It must therefore stop at any other change that needs a transaction.
func (b *deferredBatch) createInBulk(ctx context.Context, list []message.DeferredChange) {
	s := b.s
	if g := s.rights.Load().grant; list[0].Kind != message.DeferMake || list[0].Seq <= max(b.lastStored, b.lastScanned) || g != nil && g.Role < access.RoleWrite {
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
	case stored:
	case c.Kind == message.DeferUnlink:
		err = s.fs().Unlink(ctx, cred, c.Dir, c.Name)
	case c.Kind == message.DeferRmdir:
		b.dir = c.Dir // the previous one may be the removed directory
		err = s.fs().Rmdir(ctx, cred, c.Dir, c.Name)
	case c.Kind == message.DeferRename:
		err = s.fs().Rename(ctx, cred, c.Dir, c.Name, c.ToDir, c.To, vfs.RenameNoReplace)
	default:
		err = fsapi.Errorf(fsapi.NotSupported, "the server does not know deferred change %d: it may be older than the client", c.Kind)
	}
	if kind := fsapi.KindOf(err); stored && b.bulkFiles == nil && err != nil && (kind == fsapi.Stale || kind == fsapi.ReadOnly) {
		return token, nil // a later change has removed the file, or put it into the trash
	}
	return token, err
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
	token = s.tokens.sign(&message.ReopenToken{Ino: c.Ino, Flags: c.Flags, Cred: c.Cred})
	var f vfs.File
	switch {
	case stored && c.Handle == 0:
		return token, nil
	case stored:
		f, err = s.reopen(ctx, cred, c.Ino, c.Flags, "")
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
	if !cred.KernelChecked {
		if err := b.s.fs().Access(ctx, cred, c.Ino, 2); err != nil {
			return err
		}
	}
	f, err := b.s.reopen(ctx, cred, c.Ino, vfs.OpenWrite, "")
	if err != nil {
		return err
	}
	_, _, err = vfs.Mutate(ctx, f, &vfs.Mutation{Kind: vfs.MutateWrite, Call: cred.Call, Data: c.Bytes, Off: c.Off})
	return cmp.Or(err, f.Close())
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
