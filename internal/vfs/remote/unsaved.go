package remote

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Unsaved gives access to the changes that an FS has acknowledged, and the server may not have made durable. Safe for
// concurrent use.
type Unsaved struct {
	fs       *FS
	discards atomic.Uint64
}

// UnsavedInode has those of one inode.
type UnsavedInode struct {
	Ino     fsapi.Ino
	Made    *vfs.NewNode  // nil: the server has the inode
	OldName *vfs.HardLink // its name before a rename that the server may lack; nil: there is none
	Mode    *uint32       // nil: unchanged
	Writes  []Write       // in order
	Lineage vfs.Lineage   // of Writes
}

// Write is a change of a file's content or modification time.
type Write struct {
	Off   int64
	Data  []byte    // must not be modified
	Size  *int64    // a truncation; nil: none
	Mtime time.Time // of the file afterwards; zero: unchanged
}

// List returns what would be lost with the session, by inode number. Removals are left out. It is complete only while
// no call can succeed, as in Options.OnDisconnect.
func (s *Unsaved) List() []UnsavedInode {
	fs := s.fs
	all := map[fsapi.Ino]*UnsavedInode{}
	of := func(ino fsapi.Ino) *UnsavedInode {
		if all[ino] == nil {
			all[ino] = &UnsavedInode{Ino: ino}
		}
		return all[ino]
	}
	add := func(i *inode, k *pendingWrite) { // REQUIRES i.mu
		u := of(i.ino)
		u.Writes, u.Lineage.Base = append(u.Writes, k.export()), i.base
		if v := k.version; v.Change != 0 {
			u.Lineage.Written, u.Lineage.Change = append(u.Lineage.Written, v.Content), max(u.Lineage.Change, v.Change)
		}
	}
	fs.dirLease.mu.Lock() // or a write might be seen in both lists, or in none
	defer fs.dirLease.mu.Unlock()
	for _, i := range fs.allInodes() {
		i.mu.Lock()
		for _, k := range i.uncommitted {
			add(i, k)
		}
		i.mu.Unlock()
	}
	for _, ch := range fs.dirLease.backlog.list {
		switch u := of(ch.Ino); {
		case ch.Kind == message.DeferMake:
			u.Made = &ch.Node
		case ch.Kind == message.DeferRename && u.OldName == nil:
			u.OldName = &vfs.HardLink{Dir: ch.Dir, Name: ch.Name}
		case ch.Kind == message.DeferSetattr:
			u.Mode = cmp.Or(ch.Set.Mode, u.Mode)
		}
		if ch.write != nil {
			ch.inode.mu.Lock()
			add(ch.inode, ch.write)
			ch.inode.mu.Unlock()
		}
	}
	list := make([]UnsavedInode, 0, len(all))
	for _, ino := range slices.Sorted(maps.Keys(all)) {
		list = append(list, *all[ino])
	}
	return list
}

func (k *pendingWrite) export() Write {
	w := Write{Off: k.off, Data: k.data, Size: k.truncateTo, Mtime: k.AckedAt}
	if k.set != nil {
		if w.Size = k.set.Size; k.set.Mtime != nil {
			w.Mtime = *k.set.Mtime
		} else if !k.set.TouchMtime {
			w.Mtime = time.Time{}
		}
	}
	return w
}

// spooled reports whether the changes outlive the session. They then need the version that they were made against.
func (s *Unsaved) spooled() bool { return s.fs.o.OnDisconnect != nil }

// setBase notes the version that the next write is made against, unless earlier ones are unsaved.
func (i *inode) setBase(a *fsapi.Attr) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.inFlight)+len(i.uncommitted) == 0 && (!i.baseKnown || a.Change > i.base.Change) {
		i.base, i.baseKnown = vfs.VersionOf(a), true
	}
}

// outdateBase follows a change of the content whose version is not known. i may be nil.
func (i *inode) outdateBase() {
	if i != nil {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.baseKnown = false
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
		if i.setBase(&a); a.Ino == 0 {
			i.outdateBase()
		}
	}
}

// Any reports whether List would return anything.
func (s *Unsaved) Any() bool {
	deferred, _ := s.fs.dirLease.pending() // first, since its writes move on to the replay buffer
	return deferred > 0 || s.fs.replay.hasUncommitted()
}

// Has reports whether an inode has writes that the server has taken, and may not have made durable.
func (s *Unsaved) Has(ino fsapi.Ino) bool {
	i := findInode(s.fs, ino)
	return i != nil && !i.oldestUncommitted().IsZero()
}

// Discards counts the times that the FS has given up changes which it had acknowledged.
func (s *Unsaved) Discards() uint64 { return s.discards.Load() }

// Lost returns the loss of deferred changes that the next Syncfs or Close will report, or nil.
func (s *Unsaved) Lost() error {
	s.fs.dirLease.mu.Lock()
	defer s.fs.dirLease.mu.Unlock()
	return s.fs.dirLease.backlog.unreported
}

// Commit returns when the changes that this FS has acknowledged are durable, or given up: see Discards. Unlike Syncfs,
// it leaves a loss for the programs to hear of.
func (s *Unsaved) Commit(ctx context.Context) error {
	if err := s.fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	return s.fs.replay.commit(ctx, func(time.Time) bool { return true })
}
