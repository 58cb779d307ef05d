package redundancy

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// BadParts lists segments with the drives on which their parts were found missing or damaged.
type BadParts func(ctx context.Context, fn func(s *meta.SegmentState, liveBytes int64, on []fsapi.DriveID)) error

// PossiblyReadable reports whether copies can be read, if the unverified drives have their parts. bad are
// the drives that are known not to.
func PossiblyReadable(copies []fsapi.Placement, status map[fsapi.DriveID]DriveStatus, bad []fsapi.DriveID) bool {
	return tolerance.Readable(reachableCopies(copies, status, bad), nil)
}

// reachableCopies returns the parts on available or unverified drives that are not in bad.
func reachableCopies(copies []fsapi.Placement, status map[fsapi.DriveID]DriveStatus, bad []fsapi.DriveID) []fsapi.Placement {
	return fsapi.SurvivingCopies(copies, func(id fsapi.DriveID) bool {
		return !status[id].Available && !status[id].Unverified || slices.Contains(bad, id)
	})
}

// withoutDamaged corrects a summary by treating damaged parts as missing. The segment records still list those parts,
// so the counters include them.
func (t *Tally) withoutDamaged(ctx context.Context, s Summary) Summary {
	s.LostToMissingDrives = s.Classes[Lost]
	if !s.Ready || t.o.BadParts == nil {
		return s
	}
	status, delta := t.o.Drives(), newSums()
	err := t.o.BadParts(ctx, func(p *meta.SegmentState, liveBytes int64, on []fsapi.DriveID) {
		if len(on) == 0 {
			return
		}
		left := *p
		left.Copies, left.PendingSince = fsapi.SurvivingCopies(p.Copies, func(id fsapi.DriveID) bool { return slices.Contains(on, id) }), time.Time{}
		if !tolerance.Readable(left.Copies, nil) && liveBytes < p.Payload { // repair has moved the intact frames out
			left.Size = liveBytes
		}
		delta.count(-1, p, status)
		delta.count(1, &left, status)
	})
	s.Stale = s.Stale || err != nil // an incomplete list of damage would overstate the redundancy (promise D16)
	for c, d := range delta.classes {
		s.Classes[Class(c)] = s.Classes[Class(c)].plus(d)
	}
	for l, bytes := range delta.layouts {
		addLayout(s.Layouts, l, max(bytes, -s.Layouts[l]))
	}
	for name, d := range delta.domains {
		s.WritingInDomains[name] = s.WritingInDomains[name].plus(d.Writing)
		if s.Domains[name] = s.Domains[name].plus(d.Unreadable); s.Domains[name].Segments == 0 {
			delete(s.Domains, name)
		}
	}
	for u, losses := range delta.units {
		for name, d := range losses {
			l := s.Units[u][name]
			s.Units[u][name] = Loss{l.Unreadable.plus(d.Unreadable), l.Writing.plus(d.Writing), l.Colocated.plus(d.Colocated), l.Unprotected.plus(d.Unprotected)}
		}
	}
	return s
}

// plus adds d and clamps at zero, since a record may be newer than the summary.
func (s Sum) plus(d Sum) Sum { return Sum{max(s.Segments+d.Segments, 0), max(s.Bytes+d.Bytes, 0)} }
