package remote

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Unsaved gives access to the changes that an FS has acknowledged, and the server may not have made durable. Safe for
// concurrent use.
type Unsaved struct{ fs *FS }

// UnsavedInode has those of one inode.
type UnsavedInode struct {
	Ino   fsapi.Ino
	Btime time.Time  // zero: unknown
	Cred  fsapi.Cred // of its creator, or else of a writer

	Made    *vfs.NewNode   // nil: the server has the inode
	Names   []vfs.HardLink // that it has had since its first deferred creation, rename or removal, in order
	Removed bool           // the last of Names is removed
	Set     vfs.SetAttr    // its new mode, owner and times; never Size

	Writes     []Write     // in order
	Lineage    vfs.Lineage // of Writes
	Locked     bool        // Writes were made under a lock, which ends with the session (D13)
	Shared     bool        // another client may have written between them, so their versions prove nothing
	Resent     bool        // a restarted server may have got some again, with change counters beyond Lineage
	Unfinished bool        // a further write is on its way, and the server may have it
}

// Write is a change of a file's content.
type Write struct {
	Off  int64
	Data []byte // must not be modified
	Size *int64 // a truncation; nil: none
}

// List returns the changes of the inodes that have had some for at least minAge, by inode number. complete reports that
// no other inode has any.
func (s *Unsaved) List(minAge time.Duration) (list []UnsavedInode, complete bool) {
	fs := s.fs
	fs.dirLease.mu.Lock()
	defer fs.dirLease.mu.Unlock()
	backlog, now := fs.dirLease.backlog.list, fs.o.Clock.Now()
	complete = len(backlog) == 0 || fs.o.SinceBoot()-backlog[0].since >= minAge
	withBacklog := complete
	var due []*inode
	for _, i := range fs.allInodes() {
		switch oldest := i.oldestUncommitted(); {
		case oldest.IsZero():
		case now.Sub(oldest) >= minAge:
			due = append(due, i)
		default:
			complete = false
		}
	}
	list, _ = s.listLocked(due, withBacklog)
	return list, complete
}

// listLocked returns the changes of some inodes, and optionally of those in the backlog. writes are the uncommitted ones
// among them. REQUIRES dirLease.mu, without which a write might be seen in both places, or in none.
func (s *Unsaved) listLocked(inodes []*inode, withBacklog bool) (list []UnsavedInode, writes map[*inode][]*pendingWrite) {
	all, writes := map[fsapi.Ino]*UnsavedInode{}, map[*inode][]*pendingWrite{}
	for _, i := range inodes {
		if !i.oldestUncommitted().IsZero() {
			all[i.ino], writes[i] = i.export()
		}
	}
	var backlog []*deferredChange
	if withBacklog {
		backlog = s.fs.dirLease.backlog.list
	}
	add := func(ch *deferredChange) {
		if all[ch.Ino] == nil {
			all[ch.Ino] = &UnsavedInode{Ino: ch.Ino}
			if i := findInode(s.fs, ch.Ino); i != nil {
				all[i.ino], writes[i] = i.export()
			}
			all[ch.Ino].Cred = ch.Cred
		}
		all[ch.Ino].addDeferred(ch)
	}
	for _, ch := range backlog {
		if add(ch); ch.Replaced != 0 {
			add(&deferredChange{DeferredChange: message.DeferredChange{Kind: message.DeferUnlink, Cred: ch.Cred, Ino: ch.Replaced, Dir: ch.ToDir, Name: ch.To}})
		}
		for _, dir := range [...]fsapi.Ino{ch.Dir, ch.ToDir} {
			if u := all[dir]; u != nil {
				u.Set.Mtime = &ch.At
			}
		}
	}
	for _, ino := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[ino])
	}
	return list, writes
}

func (i *inode) export() (*UnsavedInode, []*pendingWrite) {
	i.mu.Lock()
	defer i.mu.Unlock()
	u := &UnsavedInode{Ino: i.ino, Btime: i.btime, Lineage: vfs.Lineage{Base: i.base}, Locked: i.fs.lockHolders.cover(i.ino, i.reliesOn)}
	for _, k := range i.uncommitted {
		u.addWrite(k)
		u.Cred = k.cred
	}
	if len(i.uncommitted) > 0 {
		oldest := i.uncommitted[0].Seq
		u.Locked, u.Shared, u.Resent = u.Locked || oldest < i.lockLostAt, oldest < i.sharedAt, oldest < i.resentAt
	}
	u.Unfinished = slices.ContainsFunc(i.inFlight, func(k *pendingWrite) bool { return len(k.data) > 0 && k.AckedAt.IsZero() })
	if i.writer != nil {
		u.Cred = *i.writer
	}
	return u, slices.Clone(i.uncommitted)
}

func (u *UnsavedInode) addDeferred(ch *deferredChange) {
	if name := (vfs.HardLink{Dir: ch.Dir, Name: ch.Name}); ch.Dir != 0 && len(u.Names) == 0 {
		u.Names = append(u.Names, name)
	}
	switch ch.Kind {
	case message.DeferMake:
		u.Made, u.Btime = &ch.Node, ch.At
	case message.DeferRename, message.DeferReplace:
		u.Names = append(u.Names, vfs.HardLink{Dir: ch.ToDir, Name: ch.To})
	case message.DeferUnlink, message.DeferRmdir:
		u.Removed = true
	case message.DeferSetattr:
		to, from := &u.Set, &ch.Set
		to.Mode, to.Uid, to.Gid = cmp.Or(from.Mode, to.Mode), cmp.Or(from.Uid, to.Uid), cmp.Or(from.Gid, to.Gid)
		to.Atime, to.Mtime = cmp.Or(from.Atime, to.Atime), cmp.Or(from.Mtime, to.Mtime)
	case message.DeferWrite:
		u.addWrite(ch.write)
	}
}

func (u *UnsavedInode) addWrite(k *pendingWrite) {
	if size := k.newSize(); size != nil || len(k.data) > 0 {
		u.Writes = append(u.Writes, Write{Off: k.off, Data: k.data, Size: size})
	}
	if k.set == nil || k.set.TouchMtime {
		u.Set.Mtime = &k.AckedAt
	} else {
		u.Set.Atime, u.Set.Mtime = cmp.Or(k.set.Atime, u.Set.Atime), cmp.Or(k.set.Mtime, u.Set.Mtime)
	}
	if u.Set.Mtime != nil {
		u.Lineage.Mtime = *u.Set.Mtime
	}
	if v := k.version; v.Change != 0 {
		u.Lineage.Written, u.Lineage.Change = append(u.Lineage.Written, v.Content), max(u.Lineage.Change, v.Change)
	}
}

// setBase notes the version that the next write is made against, unless earlier ones are unsaved.
func (i *inode) setBase(a *fsapi.Attr) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.inFlight)+len(i.uncommitted) == 0 && (!i.baseKnown || a.Change > i.base.Change) {
		i.setBaseLocked(a)
	}
}

func (i *inode) setBaseLocked(a *fsapi.Attr) {
	i.base, i.baseKnown = vfs.VersionOf(a), a.Ino != 0
	if i.baseKnown {
		i.btime = a.Btime
	}
}

// outdateBase follows a change of the content whose version is not known.
func (i *inode) outdateBase() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.baseKnown = false
}

// noteForeignWrite follows the notice of another client's write. i may be nil.
func (i *inode) noteForeignWrite() {
	if i != nil {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.baseKnown, i.sharedAt = false, i.nextSeq
	}
}

// fetchBase precedes a write. It seldom needs a call, since opens and earlier writes tell the version.
func (i *inode) fetchBase(ctx context.Context) {
	if !i.fs.Unsaved.spooled() {
		return
	}
	i.mu.Lock()
	needed := !i.baseKnown && len(i.inFlight)+len(i.uncommitted) == 0
	i.mu.Unlock()
	if needed {
		a, _ := i.fs.Getattr(ctx, i.ino) // without a base, an unsent write ends in a conflict copy
		i.setBase(&a)
	}
}

// Commit returns when the changes that this FS has acknowledged are durable, or on record in Losses. Unlike Syncfs, it
// leaves a loss for the programs to hear of.
func (s *Unsaved) Commit(ctx context.Context) error {
	if err := s.fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	if err := s.fs.replay.commit(ctx, func(time.Time) bool { return true }); err != nil {
		return err
	}
	return s.deliver(ctx, everyInode)
}

// CommitInode is Commit for one inode.
func (s *Unsaved) CommitInode(ctx context.Context, ino fsapi.Ino) error {
	if err := s.fs.dirLease.flushInode(ctx, ino); err != nil {
		return err
	}
	if i := findInode(s.fs, ino); i != nil && !i.oldestUncommitted().IsZero() {
		if err := i.commit(ctx); err != nil {
			return err
		}
	}
	return s.deliver(ctx, ino)
}

// SyncInode is CommitInode that reports a loss as fsync does.
func (s *Unsaved) SyncInode(ctx context.Context, ino fsapi.Ino) error {
	if err := s.CommitInode(ctx, ino); err != nil {
		return err
	}
	return s.fs.Losses.takeForSync(ino)
}
