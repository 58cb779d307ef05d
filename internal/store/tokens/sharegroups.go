package tokens

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
)

const (
	// groupInterval is followInterval for a further metadata group, where each look is a request.
	groupInterval = 500 * time.Millisecond
	// groupTimeout bounds the wait for a group's changes.
	groupTimeout = 5 * time.Second
)

// GroupFeeds are the logs of changes in the further metadata groups. Each numbers its own transactions.
type GroupFeeds interface {
	// GroupOf returns 0 for a volume of this group.
	GroupOf(id fsapi.VolumeID) uint32
	Last(ctx context.Context, group uint32) (uint64, error)
	// Follow is Feed.Read without an end. It reports its progress by calls without changes.
	Follow(ctx context.Context, group uint32, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// groupSaves follows saves (sharefollow.go) in the further groups that have linked files. Safe for concurrent use.
type groupSaves struct {
	s       *Shares
	feeds   GroupFeeds
	reading keymutex.Mutex // by group, so that one that is down delays no other; taken before saves.mu
	seen    sync.Map       // by group, the last transaction that was handled
}

// FollowGroups makes links follow saves in further groups. The caller runs the returned loop.
func (s *Shares) FollowGroups(feeds GroupFeeds) func(context.Context) error {
	g := &groupSaves{s: s, feeds: feeds}
	s.groups.Store(g)
	return func(ctx context.Context) error {
		for ctx.Err() == nil {
			var all sync.WaitGroup
			for _, volume := range g.linkedGroups() {
				all.Go(func() { _ = g.catchUp(ctx, volume) }) // the next round continues
			}
			all.Wait()
			_ = clock.Sleep(ctx, clock.Aligned(clock.Real), groupInterval)
		}
		return nil
	}
}

// linkedGroups returns the further groups that have linked files, each with one such volume.
func (g *groupSaves) linkedGroups() map[uint32]fsapi.VolumeID {
	groups, asked := map[uint32]fsapi.VolumeID{}, map[fsapi.VolumeID]bool{}
	for _, r := range g.s.all() {
		if r.File != nil && !asked[r.VolumeID] && !g.s.expired(r) {
			groups[g.feeds.GroupOf(g.s.o.Renumbered(r.VolumeID))], asked[r.VolumeID] = r.VolumeID, true
		}
	}
	delete(groups, 0)
	return groups
}

var errCaughtUp = errors.New("all changes are handled")

// catchUp is Shares.catchUp for the further group of a volume, if it is in one. g may be nil.
func (g *groupSaves) catchUp(ctx context.Context, volume fsapi.VolumeID) error {
	if g == nil || g.s.o.Follower {
		return nil
	}
	group := g.feeds.GroupOf(g.s.o.Renumbered(volume))
	if group == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	unlock, err := g.reading.LockContext(ctx, strconv.Itoa(int(group)))
	if err != nil {
		return err
	}
	defer unlock()
	last, err := g.feeds.Last(ctx, group)
	if err != nil {
		return err
	}
	if seen, ok := g.seen.Load(group); ok && seen.(uint64) < last && g.linkedGroups()[group] != 0 {
		err := g.feeds.Follow(ctx, group, seen.(uint64)+1, func(seq uint64, changes []fsapi.Change) error {
			g.s.saves.mu.Lock()
			defer g.s.saves.mu.Unlock()
			if err := g.s.follow(ctx, changes); err != nil {
				return err
			}
			if g.seen.Store(group, seq); seq >= last && len(changes) == 0 {
				return errCaughtUp
			}
			return nil
		})
		if errors.Is(err, errCaughtUp) {
			return nil
		} else if !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	g.seen.Store(group, last)
	return nil
}
