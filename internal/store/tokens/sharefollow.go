package tokens

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A link is bound to an inode, but many programs save a file by replacing its inode. This file watches the
// change feed, and moves a link to the new file that takes over the name if
//
//   - its file loses that name in the same transaction, as by rename(2) or an upload; or
//   - its file was renamed, and then is deleted within saveWindow, as by Vim and Word; or
//   - its file was renamed to the name of a backup, as by Emacs.
//
// A file that is created after a deletion is unrelated, and must not be exposed by the link. The same is
// assumed when changes were missed, as after a crash.

const (
	saveWindow = 30 * time.Second
	// followInterval is how long a save may stay unrecorded if nobody uses the link.
	followInterval = 100 * time.Millisecond
)

// Feed is the log of the committed changes in this metadata group.
type Feed interface {
	Last() uint64
	// Read calls fn for the transactions numbered from through to, until fn fails. It waits for those that are
	// not committed yet, and returns fsapi.NotExist if from is no longer retained.
	Read(ctx context.Context, from, to uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// fileName is the directory entry that a link follows. The file may have other hard links.
type fileName struct {
	Dir  fsapi.Ino `json:"dir"`
	Name []byte    `json:"name"`
	// Removed says that the file has lost this name. The link works again only if it gets it back.
	Removed bool `json:"removed,omitempty"`
}

// dentry is one name of a file.
type dentry struct {
	volume   fsapi.VolumeID
	dir, ino fsapi.Ino
	name     string
}

// pendingSave tracks a linked file that has lost its name, which may be the first step of a save.
type pendingSave struct {
	oldName dentry
	at      time.Time
	// successor is the file that has taken oldName, or zero. If the linked file has lost two names in a row,
	// earlierSuccessor took the first.
	successor, earlierSuccessor dentry
	gone                        bool // the linked file was deleted, or became a noncurrent version
	backup                      bool // its new name is that of a backup
}

// saveTracker holds the position in the feed and the saves in progress.
type saveTracker struct {
	feed Feed

	mu      sync.Mutex
	seen    uint64                  // the last transaction that was handled; guarded by mu
	pending map[dentry]*pendingSave // by the name that the link has now; guarded by mu
	linked  map[dentry]bool         // the names that links follow; guarded by mu
	indexed *[]*shareRecord         // the list from which linked was built; guarded by mu
}

// FollowSaves retargets links whose files are replaced, until ctx ends.
func (s *Shares) FollowSaves(ctx context.Context) error {
	for clock.Sleep(ctx, clock.Real, followInterval) == nil {
		next := s.saves.feed.Last() + 1
		if s.catchUp(ctx) == nil { // after an error the next iteration retries, and requests for links report it
			// Sleep until a transaction commits. If that fails, the loop polls.
			_ = s.saves.feed.Read(ctx, next, next, func(uint64, []fsapi.Change) error { return nil })
		}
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
	if list == sv.indexed {
		return
	}
	sv.indexed, sv.linked = list, map[dentry]bool{}
	for _, r := range *list {
		if r.File != nil && !s.expired(r) {
			sv.linked[s.target(r)] = true
		}
	}
}

func (s *Shares) target(r *shareRecord) dentry {
	return dentry{s.o.Renumbered(r.VolumeID), r.File.Dir, r.Ino, string(r.File.Name)}
}

// retarget points the links of one name to another. REQUIRES saves.mu.
func (s *Shares) retarget(ctx context.Context, from, to dentry, removed bool) error {
	_, err := s.change(ctx, func(r *shareRecord) bool { return r.File != nil && s.target(r) == from }, func(r *shareRecord) {
		r.Ino, r.File = to.ino, &fileName{to.dir, []byte(to.name), removed}
	})
	s.index()
	return err
}

// follow handles one transaction. It first records the names that linked files have lost, and then looks for
// successors, because RENAME_EXCHANGE reports these in the opposite order. REQUIRES saves.mu.
func (s *Shares) follow(ctx context.Context, changes []fsapi.Change) error {
	sv, now := &s.saves, s.o.Clock.Now()
	s.index()
	maps.DeleteFunc(sv.pending, func(_ dentry, p *pendingSave) bool { return now.Sub(p.at) > saveWindow })
	for i := range changes {
		if err := s.noteDeparture(ctx, &changes[i], now); err != nil {
			return err
		}
	}
	for current, p := range sv.pending {
		for i := range changes {
			c := &changes[i]
			arrives := c.Type == fsapi.TypeRegular && (c.Kind == fsapi.ChangeCreate || c.Kind == fsapi.ChangeRename)
			if arrives && c.Volume == current.volume && c.Ino != current.ino && c.Dir == p.oldName.dir && c.Name == p.oldName.name {
				p.successor = dentry{c.Volume, c.Dir, c.Ino, c.Name}
			}
		}
		replacedAfterBackup := p.backup && p.successor.ino != 0
		if !p.gone && !replacedAfterBackup { // so far it is an ordinary rename
			continue
		}
		to := cmp.Or(p.successor, p.earlierSuccessor, current)
		if err := s.retarget(ctx, current, to, to == current); err != nil {
			return err
		}
		delete(sv.pending, current)
	}
	return nil
}

// noteDeparture starts a pendingSave if c removes or renames a linked file. REQUIRES saves.mu.
func (s *Shares) noteDeparture(ctx context.Context, c *fsapi.Change, now time.Time) error {
	sv := &s.saves
	from := dentry{c.Volume, c.Dir, c.Ino, c.Name}
	to := from
	if c.Kind == fsapi.ChangeRename {
		from.dir, from.name = c.FromDir, c.From
	} else if c.Kind != fsapi.ChangeRemove {
		return nil
	}
	for _, p := range sv.pending {
		if p.successor == from {
			p.successor = dentry{}
		}
	}
	if !sv.linked[from] {
		return nil
	}
	p := &pendingSave{oldName: from, at: now, gone: true, backup: to.name == from.name+"~" || to.name == from.name+".bak"}
	if before := sv.pending[from]; before != nil {
		p.earlierSuccessor = before.successor
	}
	if c.Kind == fsapi.ChangeRename {
		fs, err := s.o.Volumes.Numbered(c.Volume)
		if err == nil {
			_, err = access.DirPath(ctx, fs, c.Dir)
		}
		if err == nil {
			err = s.retarget(ctx, from, to, false)
		}
		if p.gone = errors.Is(err, fsapi.NotExist); err != nil && !p.gone {
			return err
		}
	}
	delete(sv.pending, from)
	if p.gone {
		to = from
	}
	sv.pending[to] = p
	return nil
}
