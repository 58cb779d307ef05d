package tokens

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

const (
	// groupInterval replaces followInterval for other metadata groups, where each poll is a remote call.
	groupInterval = 500 * time.Millisecond
	// groupTimeout bounds the wait for a group's changes.
	groupTimeout = 5 * time.Second
	// cursorPrefix and a group number name the setting that holds the last handled transaction of that group.
	// The group keeps committing while this one elects a leader, so the new leader must resume from there.
	cursorPrefix = "rest.link-cursor/"
	// cursorInterval is how often the cursor is stored while no link changes.
	cursorInterval = 5 * time.Second
)

// groupSaves tracks saves (see sharefollow.go) in the other metadata groups that have linked files. All links
// are stored in the first group, so it reads the feeds of the others. It is safe for concurrent use.
type groupSaves struct {
	s       *Shares
	feeds   httpdoor.Groups
	reading keymutex.Mutex // by setting, so that a group that is down delays no other; taken before saves.mu
	cursors sync.Map       // groupCursor by group
}

// groupCursor is the last transaction of a group that was handled, and the last one stored.
type groupCursor struct {
	seen, stored uint64
	storedAt     time.Time
}

// FollowGroups makes links follow saves in other metadata groups. The caller runs the returned loop.
func (s *Shares) FollowGroups(feeds httpdoor.Groups) func(context.Context) error {
	g := &groupSaves{s: s, feeds: feeds}
	s.groups.Store(g)
	return func(ctx context.Context) error {
		httpdoor.FollowGroups(ctx, feeds, s.changed, func(context.Context) ([]uint32, error) { return g.linkedGroups(), nil }, g.follow)
		return nil
	}
}

// linkedGroups returns the other groups that have linked files.
func (g *groupSaves) linkedGroups() []uint32 {
	linked := map[fsapi.VolumeID]bool{}
	for _, r := range g.s.all() {
		if r.File != nil && !g.s.expired(r) && !g.s.o.Follower {
			linked[g.s.o.Renumbered(r.VolumeID)] = true
		}
	}
	return g.feeds.Holding(func(id fsapi.VolumeID, _ string) bool { return linked[id] })
}

var errCaughtUp = errors.New("all changes are handled")

// follow handles the changes of a group until ctx ends.
func (g *groupSaves) follow(ctx context.Context, group uint32) {
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, clock.Real, groupInterval) {
		if seen, err := g.read(ctx, group, false); err == nil { // else the next round continues
			_ = g.feeds.Feed(group, true).Follow(ctx, seen+1, func(uint64, []fsapi.Change) error { return errCaughtUp }) // sleeps until a transaction commits
		}
	}
	setting := fmt.Sprint(cursorPrefix, group)
	defer g.reading.Lock(setting)()
	if !slices.Contains(g.linkedGroups(), group) { // a stale cursor would replay old changes for a volume that moves there
		g.cursors.Delete(group)
		_ = g.s.meta.DeleteSetting(context.WithoutCancel(ctx), setting)
	}
}

// catchUp is like Shares.catchUp, for a volume in another group. If durable is set it stores the cursor, so
// that no later leader handles these changes again. g may be nil.
func (g *groupSaves) catchUp(ctx context.Context, volume fsapi.VolumeID, durable bool) (err error) {
	if g == nil || g.s.o.Follower {
		return nil
	}
	volume = g.s.o.Renumbered(volume)
	for _, group := range g.feeds.Holding(func(id fsapi.VolumeID, _ string) bool { return id == volume }) {
		_, err = g.read(ctx, group, durable)
	}
	return err
}

// read handles the changes that a group has committed so far, and returns the number of the last transaction.
func (g *groupSaves) read(ctx context.Context, group uint32, durable bool) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	setting, feed := fmt.Sprint(cursorPrefix, group), g.feeds.Feed(group, false)
	unlock, err := g.reading.LockContext(ctx, setting)
	if err != nil {
		return 0, err
	}
	defer unlock()
	last, err := feed.Last(ctx)
	cached, _ := g.cursors.Load(group)
	c, known := cached.(groupCursor)
	if err == nil && !known {
		known, err = g.s.meta.SettingJSON(ctx, setting, "the position of links in a group's log", &c.seen)
	}
	if err != nil {
		return 0, err
	}
	defer func() { g.cursors.Store(group, c) }()
	links := g.s.list.Load()
	if known && c.seen < last && slices.Contains(g.linkedGroups(), group) {
		err = feed.Follow(ctx, c.seen+1, func(seq uint64, changes []fsapi.Change) error {
			g.s.saves.mu.Lock()
			defer g.s.saves.mu.Unlock()
			if err := g.s.follow(ctx, changes); err != nil {
				return err
			}
			if c.seen = seq; seq >= last && len(changes) == 0 {
				last = seq
				return errCaughtUp
			}
			return nil
		})
		if !errors.Is(err, errCaughtUp) && !errors.Is(err, fsapi.NotExist) {
			return 0, err
		}
	}
	if c.seen = last; last != c.stored && (durable || links != g.s.list.Load() || time.Since(c.storedAt) >= cursorInterval) {
		if err := g.s.meta.PutSettingJSON(ctx, setting, last); err != nil {
			return 0, err
		}
		c.stored, c.storedAt = last, time.Now()
	}
	return last, nil
}
