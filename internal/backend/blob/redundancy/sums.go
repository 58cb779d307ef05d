package redundancy

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// Unit is a level of the topology at which many drives fail together.
type Unit int

// The units, from the smallest to the largest.
const (
	Machine Unit = iota
	Rack
	Site
	UnitCount // how many kinds there are
)

// DriveStatus is a drive's availability and its failure domains.
type DriveStatus struct {
	Available bool
	// Unverified is set if the drive responds but may have been rolled back. Available is then false.
	Unverified bool
	Domain     string            // its most likely point of failure: its disk, or its machine
	UnitNames  [UnitCount]string // its machine, rack and site; "" for none, as with a bucket
}

// Loss is what the loss of a unit would cost.
type Loss struct {
	Unreadable  Sum // segments that would become unreadable
	Writing     Sum // those of Unreadable that are of that class
	Colocated   Sum // those of Unreadable that have their full redundancy, but all of it in this unit
	Unprotected Sum // segments that survive any one domain now, and would not until they are repaired
}

func (l *Loss) addUnreadable(sign, size int64, class Class) {
	if l.Unreadable.add(sign, sign*size); class == Writing {
		l.Writing.add(sign, sign*size)
	}
}

// Sum counts segments and their bytes, each once however many copies it has.
type Sum struct{ Segments, Bytes int64 }

func (s *Sum) add(segments, bytes int64) {
	s.Segments += segments
	s.Bytes += bytes
}

// Class compares a segment's available copies with its wanted copies.
type Class int

// The classes. Each segment that is in use is in one.
const (
	Complete   Class = iota // all copies are available
	Writing                 // it is new, and the rest of its copies are being written for the first time
	Degraded                // some are missing, but it survives another failure
	Critical                // some are missing, and one more failure loses it
	Lost                    // it cannot be read
	Unverified              // it can be read only with drives that are not verified, which may lack it
	classes
)

// DriveUsage counts the data on one drive.
type DriveUsage struct {
	Parts     Sum // replicas and shards with their own sizes, condemned ones too
	Sum           // the segments in use that these parts belong to
	Evictable Sum // the Parts that may be evicted, because a colder copy is complete
}

// sums holds the redundancy counters. Subtracting a segment exactly undoes adding it, given the same drive status. Not
// for concurrent use.
type sums struct {
	classes [classes]Sum
	pending [3]int64 // Summary.PendingBytes
	drives  map[fsapi.DriveID]*DriveUsage
	domains map[string]*Loss // by domain; only Unreadable and Writing are counted
	units   [UnitCount]map[string]*Loss
	layouts map[Layout]int64
	lost    map[fsapi.SegmentID]Sum // the segments of class Lost; nil once they were more than maxLostTracked
	layout  tolerance.Layout        // scratch space for count
}

func newSums() *sums {
	s := &sums{drives: map[fsapi.DriveID]*DriveUsage{}, domains: map[string]*Loss{}, layouts: map[Layout]int64{}}
	s.lost = map[fsapi.SegmentID]Sum{}
	for u := range s.units {
		s.units[u] = map[string]*Loss{}
	}
	return s
}

// count adds a segment if sign is 1, and subtracts it if sign is -1.
func (s *sums) count(sign int64, p *meta.SegmentState, status map[fsapi.DriveID]DriveStatus) {
	used := p.Condemned.IsZero()
	evictable := evictableCopies(&p.Segment)
	for i := range p.Copies {
		c := &p.Copies[i]
		for part, id := range c.Drives {
			if id == 0 {
				continue
			}
			h := s.drives[id]
			if h == nil {
				h = new(DriveUsage)
				s.drives[id] = h
			}
			h.Parts.add(sign, sign*blob.PartSize(p.Size, c, part))
			if evictable[i] {
				h.Evictable.add(sign, sign*blob.PartSize(p.Size, c, part))
			}
			if used && !driveSeenBefore(p.Copies, i, part, id) {
				h.add(sign, sign*p.Size)
			}
		}
	}
	if !used {
		return
	}
	for _, w := range p.Want {
		if !w.Evictable && !slices.ContainsFunc(p.Copies, func(c fsapi.Placement) bool { return c.Tier == w.Tier }) && fsapi.TierRank(w.Tier) >= 0 {
			s.pending[fsapi.TierRank(w.Tier)] += sign * p.Size
		}
	}
	available := fsapi.SurvivingCopies(p.Copies, func(id fsapi.DriveID) bool { return !status[id].Available })
	unverified := !tolerance.Readable(available, nil) && PossiblyReadable(p.Copies, status, nil)
	if unverified { // the loss of these drives would still cost it
		available = reachableCopies(p.Copies, status, nil)
	}
	s.layout.Reset(available, func(id fsapi.DriveID) tolerance.Place {
		d := status[id]
		return tolerance.Place{d.Domain, d.UnitNames[Machine], d.UnitNames[Rack], d.UnitNames[Site]}
	})
	survives, critical := s.layout.Without(tolerance.NoLoss, 0)
	class := classify(p, available, len(critical) > 0)
	if unverified {
		class = Unverified
	}
	s.classes[class].add(sign, sign*p.Size)
	if class == Lost {
		s.trackLost(p.ID, Sum{sign, sign * p.Size})
	}
	if !survives {
		return
	}
	addLayout(s.layouts, layoutOf(p.Segment, available, class), sign*p.Size)
	unprotected, colocated := len(critical) > 0, class == Complete && wantsRedundancy(p.Want)
	for _, d := range critical {
		sumOf(s.domains, s.layout.Names(0)[d]).addUnreadable(sign, p.Size, class)
	}
	for u := range s.units {
		for i, name := range s.layout.Names(1 + u) {
			survives, critical := s.layout.Without(1+u, i)
			switch {
			case name == "":
			case !survives:
				sumOf(s.units[u], name).addUnreadable(sign, p.Size, class)
				if colocated {
					sumOf(s.units[u], name).Colocated.add(sign, sign*p.Size)
				}
			case !unprotected && len(critical) > 0:
				sumOf(s.units[u], name).Unprotected.add(sign, sign*p.Size)
			}
		}
	}
}

// wantsRedundancy reports whether these copies are meant to survive a failure.
func wantsRedundancy(want []fsapi.CopySpec) bool {
	permanent := 0
	for _, c := range want {
		if c.Width() > max(1, c.K) {
			return true
		}
		if !c.Evictable {
			permanent++
		}
	}
	return permanent > 1
}

func sumOf[T any](by map[string]*T, name string) *T {
	if by[name] == nil {
		by[name] = new(T)
	}
	return by[name]
}

// evictableCopies reports for each copy whether it may be evicted, because a colder permanent copy is complete.
func evictableCopies(s *fsapi.Segment) []bool {
	list := make([]bool, len(s.Copies))
	for i := range s.Copies {
		c := &s.Copies[i]
		list[i] = slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool { return w.Evictable && c.MatchesLayout(w) }) &&
			slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool {
				cold := s.FindCopy(w)
				return !w.Evictable && fsapi.TierRank(w.Tier) > fsapi.TierRank(c.Tier) && cold != nil && cold.Complete(w)
			})
	}
	return list
}

// driveSeenBefore reports whether an earlier part of a segment is on the same drive.
func driveSeenBefore(copies []fsapi.Placement, i, part int, id fsapi.DriveID) bool {
	for k := range i {
		if slices.Contains(copies[k].Drives, id) {
			return true
		}
	}
	return slices.Contains(copies[i].Drives[:part], id)
}

// classify returns a segment's class, given its available copies and whether some domain is a single point of failure.
func classify(p *meta.SegmentState, available []fsapi.Placement, hasCritical bool) Class {
	now := p.Segment
	now.Copies = available
	switch {
	case !tolerance.Readable(available, nil):
		return Lost
	case len(now.PendingCopies()) == 0:
		return Complete
	case p.PendingSince.Equal(p.Created) && countParts(available) == countParts(p.Copies):
		return Writing
	case hasCritical:
		return Critical
	}
	return Degraded
}

func countParts(copies []fsapi.Placement) (n int) {
	for i := range copies {
		n += copies[i].Count()
	}
	return n
}
