package meta

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// CopyGuard keeps a relayout (the job that gives data the copies that its policy now wants) from dropping copies that
// another file needs. Between the relayout's read and its commit, another file may start to share the same chunks and
// find their copies sufficient. Both sides therefore register here, and the later one yields: either the relayout keeps
// those copies, or the file gets a Recheck.
//
// Guards are not persistent, because an interrupted relayout starts over. Safe for concurrent use.
type CopyGuard struct {
	s *Store
	v *volumeState

	pathsMu sync.Mutex
	paths   snapshotPaths // guarded by pathsMu

	// Guarded by v.guards.mu.
	relied         map[fsapi.Location][]fsapi.CopySpec // copies that others rely on, by copyUnit
	reliedOverflow []fsapi.CopySpec                    // applies to all locations once relied is full
	changes        map[fsapi.Location][][]fsapi.CopySpec
	closedChanges  map[fsapi.Location][][]fsapi.CopySpec // changes of guards that were closed while this one was open
}

// reliedMax limits the size of CopyGuard.relied.
const reliedMax = 1 << 16

// copyGuards are the open guards of a volume.
type copyGuards struct {
	anyOpen atomic.Bool // len(all) > 0
	mu      sync.Mutex
	all     []*CopyGuard // guarded by mu
}

// copyUnit returns the unit that has one list of wanted copies: a whole segment, or a journal frame.
func copyUnit(loc fsapi.Location) fsapi.Location {
	if loc.Segment.IsJournal() {
		return loc
	}
	return fsapi.Location{Segment: loc.Segment}
}

// GuardCopies opens a guard, which the caller must close. It waits for the volume's running transactions, so all later
// ones see the guard, and the policies and Recheck records committed before it.
func (s *Store) GuardCopies(ctx context.Context, vol fsapi.VolumeID) (*CopyGuard, error) {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return nil, err
	}
	g := &CopyGuard{
		s: s, v: v, relied: map[fsapi.Location][]fsapi.CopySpec{},
		changes: map[fsapi.Location][][]fsapi.CopySpec{}, closedChanges: map[fsapi.Location][][]fsapi.CopySpec{},
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.guards.mu.Lock()
	defer v.guards.mu.Unlock()
	v.guards.all = append(v.guards.all, g)
	v.guards.anyOpen.Store(true)
	return g, nil
}

// Close releases the guard. Call it after the announced changes were committed or abandoned.
func (g *CopyGuard) Close() {
	g.v.mu.Lock() // a running transaction may have read the old copies
	defer g.v.mu.Unlock()
	gs := &g.v.guards
	gs.mu.Lock()
	defer gs.mu.Unlock()
	gs.all = slices.DeleteFunc(gs.all, func(o *CopyGuard) bool { return o == g })
	gs.anyOpen.Store(len(gs.all) > 0)
	for _, o := range gs.all {
		for at, list := range g.changes {
			o.closedChanges[at] = append(o.closedChanges[at], list...)
		}
	}
}

// AnnounceChange announces that the data at loc, or part of its segment, is about to get different copies. It returns the
// copies to use: want plus those that others now rely on.
func (g *CopyGuard) AnnounceChange(loc fsapi.Location, want []fsapi.CopySpec) []fsapi.CopySpec {
	at := copyUnit(loc)
	g.v.guards.mu.Lock()
	defer g.v.guards.mu.Unlock()
	want = fsapi.CoverCopies(fsapi.CoverCopies(want, g.relied[at]), g.reliedOverflow)
	if !slices.ContainsFunc(g.changes[at], func(c []fsapi.CopySpec) bool { return slices.Equal(c, want) }) {
		g.changes[at] = append(g.changes[at], want)
	}
	return want
}

// RelyOnCopies announces that a file relies on the data at loc having the copies in want. It returns false if another relayout
// may drop them; the file must then be rechecked.
func (g *CopyGuard) RelyOnCopies(loc fsapi.Location, want []fsapi.CopySpec) bool {
	return g.v.guards.relyOnCopies(g, loc, want)
}

// relyOnCopies implements RelyOnCopies. by is nil for an ordinary transaction.
func (gs *copyGuards) relyOnCopies(by *CopyGuard, loc fsapi.Location, want []fsapi.CopySpec) bool {
	at := copyUnit(loc)
	fewer := func(c []fsapi.CopySpec) bool { return !fsapi.Covers(c, want) }
	gs.mu.Lock()
	defer gs.mu.Unlock()
	sure := by == nil || !slices.ContainsFunc(by.closedChanges[at], fewer)
	for _, g := range gs.all {
		if g == by {
			continue
		}
		if had, known := g.relied[at]; known || len(g.relied) < reliedMax {
			g.relied[at] = fsapi.CoverCopies(had, want)
		} else {
			g.reliedOverflow = fsapi.CoverCopies(g.reliedOverflow, want)
		}
		sure = sure && !slices.ContainsFunc(g.changes[at], fewer)
	}
	return sure
}
