package nlm

import (
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// errGrace refuses a new lock while old ones are reclaimed, and an old one at any other time.
var errGrace = errors.New("not during the grace period, or only then")

// lockKey is an owner's part of a file.
type lockKey struct {
	fileKey
	svid uint32
}

// debt is what a host had when the server ended.
type debt struct {
	all   bool // which locks there were is not known
	locks map[lockKey]vfs.Spans
}

// grace is the time in which hosts reclaim their locks. Safe for concurrent use.
type grace struct {
	mu sync.RWMutex // shared by who reclaims

	ended    chan struct{}                         // nil: there is none; guarded by mu
	files    map[fsapi.VolumeID]map[fsapi.Ino]bool // that are reserved; nil for a volume: all; guarded by mu
	owed     map[hostKey]*debt                     // guarded by mu
	releases []func()                              // of the volumes; guarded by mu
}

// begin starts the grace period for what hosts had. There must be something.
func (g *grace) begin(
	owed map[hostKey]*debt, volumes map[hostKey][]fsapi.VolumeID,
	reserve func(fsapi.VolumeID, map[fsapi.Ino]bool) func(),
) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended, g.owed, g.files = make(chan struct{}), owed, map[fsapi.VolumeID]map[fsapi.Ino]bool{}
	for _, o := range owed {
		for k := range o.locks {
			if g.files[k.volume] == nil {
				g.files[k.volume] = map[fsapi.Ino]bool{}
			}
			g.files[k.volume][k.ino] = true
		}
	}
	for host, o := range owed {
		for _, v := range volumes[host] {
			if o.all {
				g.files[v] = nil
			}
		}
	}
	for v, inodes := range g.files {
		if release := reserve(v, inodes); release != nil {
			g.releases = append(g.releases, release)
		}
	}
}

// end ends the period, if there is one.
func (g *grace) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.endLocked()
}

func (g *grace) endLocked() {
	for _, release := range g.releases {
		release()
	}
	if g.files != nil {
		close(g.ended)
	}
	g.files, g.owed, g.releases = nil, nil, nil
}

// on reports whether the period lasts.
func (g *grace) on() bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.files != nil
}

func (g *grace) coversLocked(k fileKey) bool {
	inodes, there := g.files[k.volume]
	return there && (inodes == nil || inodes[k.ino])
}

// covers reports whether the locks of a file can only be reclaimed.
func (g *grace) covers(k fileKey) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.coversLocked(k)
}

// reclaim lets a host take a lock that it had: errGrace where the time for it is over.
func (g *grace) reclaim(h hostKey, k fileKey, svid uint32, s vfs.Span, take func() error) error {
	g.mu.RLock()
	err := errGrace
	if g.coversLocked(k) {
		err = take()
	}
	g.mu.RUnlock()
	if err == nil {
		g.forgive(h, k, svid, s)
	}
	return err
}

// forgive says that a host has reclaimed a range, or does not want it any more. The period
// ends with the last one.
func (g *grace) forgive(h hostKey, k fileKey, svid uint32, s vfs.Span) {
	if !g.on() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	o := g.owed[h]
	if o == nil || o.all {
		return
	}
	key := lockKey{k, svid}
	o.locks[key] = o.locks[key].Without(s)
	if len(o.locks[key]) == 0 {
		delete(o.locks, key)
	}
	if len(o.locks) == 0 {
		delete(g.owed, h)
	}
	g.paid()
}

// absolve says that a host has none of its old locks any more.
func (g *grace) absolve(h hostKey) {
	if !g.on() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.owed, h)
	g.paid()
}

// paid ends the period where nobody has anything to reclaim. REQUIRES g.mu.
func (g *grace) paid() {
	if g.files != nil && len(g.owed) == 0 {
		g.endLocked()
	}
}

// left is what a host has not reclaimed; nil: nothing.
func (g *grace) left(h hostKey) *debt {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.owed[h]
}

// awaitGrace ends the grace period when it is over.
func (d *Door) awaitGrace() {
	d.grace.mu.RLock()
	ended := d.grace.ended
	d.grace.mu.RUnlock()
	if ended == nil {
		return
	}
	d.o.Log.Info("nlm: clients held locks when the server stopped: starting the grace period", "at most", d.o.Grace)
	select {
	case <-d.ctx.Done(): // what is still owed is noted before it ends
		return
	case <-ended:
	case <-d.o.Clock.After(d.o.Grace):
		d.grace.end()
	}
	d.o.Log.Info("nlm: the grace period has ended")
}
