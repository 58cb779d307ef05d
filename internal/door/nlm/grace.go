package nlm

import (
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// errGrace rejects a new lock during the grace period, or a reclaim outside it.
var errGrace = errors.New("new lock during the grace period, or reclaim outside it")

// lockKey identifies the locks of one svid on one file.
type lockKey struct {
	fileKey
	svid uint32
}

// pendingReclaims lists the locks that a host held before the server restarted and has not yet reclaimed.
type pendingReclaims struct {
	unknown bool // the record did not list the locks, as after a crash
	locks   map[lockKey]vfs.Spans
}

// grace is the grace period after a server restart. While it lasts, the reserved files accept only reclaims.
// It ends when no reclaims are pending, or when it times out. It is safe for concurrent use.
type grace struct {
	// mu guards the fields below. A reclaim holds it for reading, so that the period cannot end halfway
	// through.
	mu sync.RWMutex

	ended    chan struct{}                         // closed at the end; nil if no period was started
	files    map[fsapi.VolumeID]map[fsapi.Ino]bool // the reserved files; a nil inner map means the whole volume
	pending  map[hostKey]*pendingReclaims
	releases []func() // each ends the reservation in one volume
}

// begin starts the grace period and reserves the files. pending must not be empty.
func (g *grace) begin(
	pending map[hostKey]*pendingReclaims, volumes map[hostKey][]fsapi.VolumeID,
	reserve func(fsapi.VolumeID, map[fsapi.Ino]bool) func(),
) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended, g.pending, g.files = make(chan struct{}), pending, map[fsapi.VolumeID]map[fsapi.Ino]bool{}
	for _, o := range pending {
		for k := range o.locks {
			if g.files[k.volume] == nil {
				g.files[k.volume] = map[fsapi.Ino]bool{}
			}
			g.files[k.volume][k.ino] = true
		}
	}
	for host, o := range pending {
		for _, v := range volumes[host] {
			if o.unknown {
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
	g.files, g.pending, g.releases = nil, nil, nil
}

// active reports whether the grace period is in progress.
func (g *grace) active() bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.files != nil
}

func (g *grace) coversLocked(k fileKey) bool {
	inodes, ok := g.files[k.volume]
	return ok && (inodes == nil || inodes[k.ino])
}

// covers reports whether the locks of a file can only be reclaimed.
func (g *grace) covers(k fileKey) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.coversLocked(k)
}

// reclaim calls acquire and, if it succeeds, marks the range as reclaimed. It returns errGrace if the file is
// not reserved.
func (g *grace) reclaim(h hostKey, k fileKey, svid uint32, s vfs.Span, acquire func() error) error {
	g.mu.RLock()
	err := errGrace
	if g.coversLocked(k) {
		err = acquire()
	}
	g.mu.RUnlock()
	if err == nil {
		g.resolveRange(h, k, svid, s)
	}
	return err
}

// resolveRange removes a range that the host has reclaimed or unlocked from its pending reclaims.
func (g *grace) resolveRange(h hostKey, k fileKey, svid uint32, s vfs.Span) {
	if !g.active() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	o := g.pending[h]
	if o == nil || o.unknown {
		return
	}
	key := lockKey{k, svid}
	o.locks[key] = o.locks[key].Without(s)
	if len(o.locks[key]) == 0 {
		delete(o.locks, key)
	}
	if len(o.locks) == 0 {
		delete(g.pending, h)
	}
	g.endIfDoneLocked()
}

// resolveHost drops all pending reclaims of a host that has restarted or whose locks were freed.
func (g *grace) resolveHost(h hostKey) {
	if !g.active() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.pending, h)
	g.endIfDoneLocked()
}

// endIfDoneLocked ends the period if no reclaims are pending. REQUIRES g.mu.
func (g *grace) endIfDoneLocked() {
	if g.files != nil && len(g.pending) == 0 {
		g.endLocked()
	}
}

// pendingFor returns a host's pending reclaims, or nil.
func (g *grace) pendingFor(h hostKey) *pendingReclaims {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return g.pending[h]
}

// awaitGrace ends the grace period after Options.Grace, unless it ends earlier.
func (d *Door) awaitGrace() {
	d.grace.mu.RLock()
	ended := d.grace.ended
	d.grace.mu.RUnlock()
	if ended == nil {
		return
	}
	d.o.Log.Info("nlm: clients held locks when the server stopped: starting the grace period", "timeout", d.o.Grace)
	select {
	case <-d.ctx.Done(): // Close records the pending reclaims, and then ends the period
		return
	case <-ended:
	case <-d.o.Clock.After(d.o.Grace):
		d.grace.end()
	}
	d.o.Log.Info("nlm: the grace period has ended")
}
