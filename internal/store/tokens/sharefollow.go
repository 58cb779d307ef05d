package tokens

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Programs save a file by replacing its inode. A link passes to the file that takes the name of its own, if
//
//   - its file loses that name in the same transaction, as by rename(2) or an upload; or
//   - its file was renamed, and then is deleted within saveWindow, as by Vim and Word; or
//   - its file was renamed to the name of a backup, as by Emacs.
//
// A file that is created after a deletion is another one. So is every file after changes that were missed, as in a crash.

const (
	saveWindow = 30 * time.Second
	// followInterval is how long a save may stay unrecorded if nobody uses the link.
	followInterval = 100 * time.Millisecond
)

// Feed is the log of the committed changes in this metadata group.
type Feed interface {
	Last() uint64
	// Read calls fn for each transaction from one number up to another, until fn fails. It returns fsapi.NotExist if
	// from is no longer retained.
	Read(ctx context.Context, from, to uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// inode is a file of a volume.
type inode struct {
	volume fsapi.VolumeID
	ino    fsapi.Ino
}

// save is a linked file that has left a name.
type save struct {
	dir  fsapi.Ino
	name string
	at   time.Time
	// heir has taken that name. earlierHeir had taken the name before it, and counts only in the transaction of the change.
	heir, earlierHeir fsapi.Ino
	backup            bool // the new name is that of a backup
}

// saves is the state of following the feed.
type saves struct {
	feed Feed

	mu      sync.Mutex
	seen    uint64          // the last transaction that was handled; guarded by mu
	pending map[inode]*save // guarded by mu
	linked  map[inode]bool  // the files that links follow; guarded by mu
	of      *[]*shareRecord // the list that linked was made of; guarded by mu
}

// FollowSaves passes links on to the files that replace theirs, until ctx ends.
func (s *Shares) FollowSaves(ctx context.Context) error {
	for clock.Sleep(ctx, clock.Real, followInterval) == nil {
		_ = s.catchUp(ctx) // the next round continues, and visitors get the error
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	return s.catchUp(ctx)
}

// catchUp handles the changes that were committed before the call.
func (s *Shares) catchUp(ctx context.Context) error {
	sv := &s.saves
	sv.mu.Lock()
	defer sv.mu.Unlock()
	last := sv.feed.Last()
	if last <= sv.seen || s.o.Follower {
		return nil
	}
	if s.index(); len(sv.linked) > 0 {
		err := sv.feed.Read(ctx, sv.seen+1, last, func(seq uint64, changes []fsapi.Change) error {
			sv.seen = seq - 1
			return s.follow(ctx, changes)
		})
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	sv.seen = last
	return nil
}

// index brings saves.linked up to date. REQUIRES saves.mu.
func (s *Shares) index() {
	sv, list := &s.saves, s.list.Load()
	if list == sv.of {
		return
	}
	sv.of, sv.linked = list, map[inode]bool{}
	for _, r := range *list {
		if r.File && !s.expired(r) {
			sv.linked[s.target(r)] = true
		}
	}
}

func (s *Shares) target(r *shareRecord) inode { return inode{s.o.Renumbered(r.VolumeID), r.Ino} }

// follow handles one transaction. REQUIRES saves.mu.
func (s *Shares) follow(ctx context.Context, changes []fsapi.Change) error {
	sv := &s.saves
	s.index()
	left := sv.noteDepartures(changes, s.o.Clock.Now())
	if len(sv.pending) == 0 {
		return nil
	}
	sv.noteArrivals(changes)
	for old, p := range sv.pending {
		heir, done := p.heir, p.backup && p.heir != 0
		if c := left[old]; c != nil {
			gone, err := s.isGone(ctx, c)
			if err != nil {
				return err
			}
			if heir == 0 {
				heir = p.earlierHeir
			}
			if done = done || gone; !gone && c.Kind == fsapi.ChangeRemove { // one of several names
				done, heir = true, 0
			}
		}
		if !done {
			continue
		}
		if heir != 0 {
			if _, err := s.change(ctx, func(r *shareRecord) bool { return r.File && s.target(r) == old }, func(r *shareRecord) { r.Ino = heir }); err != nil {
				return err
			}
		}
		delete(sv.pending, old)
	}
	return nil
}

// noteDepartures returns the linked files that leave a name, with the last such change of each.
func (sv *saves) noteDepartures(changes []fsapi.Change, now time.Time) (left map[inode]*fsapi.Change) {
	maps.DeleteFunc(sv.pending, func(_ inode, p *save) bool { return now.Sub(p.at) > saveWindow })
	for i := range changes {
		c := &changes[i]
		if c.Kind != fsapi.ChangeRemove && c.Kind != fsapi.ChangeRename {
			continue
		}
		for old, p := range sv.pending {
			if old.volume == c.Volume && p.heir == c.Ino {
				p.heir = 0
			}
		}
		file := inode{c.Volume, c.Ino}
		if !sv.linked[file] {
			continue
		}
		p := &save{dir: c.Dir, name: c.Name, at: now}
		if c.Kind == fsapi.ChangeRename {
			p.dir, p.name, p.backup = c.FromDir, c.From, c.Name == c.From+"~" || c.Name == c.From+".bak"
		}
		if before := sv.pending[file]; before != nil {
			p.earlierHeir = before.heir
		}
		if left == nil {
			left = map[inode]*fsapi.Change{}
		}
		sv.pending[file], left[file] = p, c
	}
	return left
}

func (sv *saves) noteArrivals(changes []fsapi.Change) {
	for i := range changes {
		c := &changes[i]
		if c.Type != fsapi.TypeRegular || c.Kind != fsapi.ChangeCreate && c.Kind != fsapi.ChangeRename {
			continue
		}
		for old, p := range sv.pending {
			if old.volume == c.Volume && old.ino != c.Ino && p.dir == c.Dir && p.name == c.Name {
				p.heir = c.Ino
			}
		}
	}
}

// isGone reports whether a change has taken a file's last name, or made it an old version.
func (s *Shares) isGone(ctx context.Context, c *fsapi.Change) (bool, error) {
	fs, err := s.o.Volumes.Numbered(c.Volume)
	if err == nil && c.Kind == fsapi.ChangeRemove {
		_, err = access.DirPath(ctx, fs, c.Ino)
	} else if err == nil { // by its directory, since the file may have been deleted since
		_, err = access.DirPath(ctx, fs, c.Dir)
	}
	if errors.Is(err, fsapi.NotExist) {
		return true, nil
	}
	return false, err
}
