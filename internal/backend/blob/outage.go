package blob

import (
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// This file tells a write that only has to wait for drives from one that needs an administrator (D28).

// SetExpected sets the function that lists the drives of a tier, attached or not, that take segments or will again when an
// outage ends. Only ID and Name are used. Without it, all suspect and offline members are expected. Call it before the
// set is used.
func (s *DriveSet) SetExpected(list func(tier string) []drive.Info) { s.expected = list }

// unavailable returns the expected drives of a tier that take no segments now. One that is withheld comes back, or gets a
// successor.
func (s *DriveSet) unavailable(tier string) (list []drive.Info) {
	if s.expected != nil {
		list = s.expected(tier)
	} else {
		for _, m := range s.members() {
			if i := m.Info(); i.Tier == tier {
				list = append(list, i)
			}
		}
	}
	return slices.DeleteFunc(list, func(i drive.Info) bool {
		st := s.State(i.ID)
		return st != drive.Suspect && st != drive.Offline && !s.Withheld(i.ID)
	})
}

// Outage returns an error with fsapi.CodeOutage if none of the copies can be written until unavailable drives return. It
// does no I/O.
func (s *DriveSet) Outage(copies ...policy.Copy) error {
	var names []string
	for _, c := range copies {
		lacking := c.WriteQuorum() - s.countWritable(c.Tier) - s.countCordoned(c.Tier)
		if lacking <= 0 {
			return nil
		}
		if away := s.unavailable(c.Tier); len(away) >= lacking {
			for _, i := range away {
				names = append(names, "drive "+i.Name+" is unreachable")
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "%s", strings.Join(names, ", "))
}

// drivesDownError marks the error of a placement that no free space would help, since too many drives are suspect or offline.
type drivesDownError struct{ error }

// Unwrap returns the error of the placement.
func (e drivesDownError) Unwrap() error { return e.error }

// markOutage gives fsapi.CodeOutage to the error of a client's segment, if the return of unavailable drives would let it
// be written. If they are dead instead, the error becomes fsapi.IO. tried are the parts that were attempted.
func markOutage(b *Batch, err error, tried []*partWriter) error {
	set, ok := b.store.o.Drives.(*DriveSet)
	if !ok || b.plan != nil || b.repack || drive.IsBackground(b.ctx) || b.ctx.Err() != nil || errors.Is(err, fsapi.Fenced) {
		return err
	}
	outage := fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "%s", err.Error()) // not wrapped: a lack of drives is fsapi.NoSpace
	switch failure := fsapi.FailureOf(err); {
	case len(tried) > 0:
	case failure == fsapi.FailureUnavailable:
		return outage
	case failure != fsapi.FailureFull:
		return err
	}
	down, copies := 0, AckCopies(b.class.Copies) // down counts those that lack working drives
	for _, c := range copies {
		returning := map[fsapi.DriveID]bool{} // false: it has failed in another way
		for _, i := range set.unavailable(c.Tier) {
			returning[i.ID] = true
		}
		for _, p := range tried {
			if p != nil && p.err != nil && p.d.Info().Tier == c.Tier {
				returning[p.d.Info().ID] = fsapi.FailureOf(p.err) == fsapi.FailureUnavailable
			}
		}
		others := PlacementRequest{Tier: c.Tier, Min: c.WriteQuorum(), BytesPerDrive: driveBytes(c, b.sizeHint()), UseCordoned: true}
		for id, returns := range returning {
			if others.Avoid = append(others.Avoid, id); returns {
				others.Min--
			}
		}
		var lacking error
		switch {
		case others.Min < c.WriteQuorum():
			_, lacking = set.Place(b.ctx, others)
		case len(tried) == 0: // the drives may have returned since the failure
			_, lacking = b.store.placeCopy(b.ctx, b.class.Copies, c, b.sizeHint(), others)
		default:
			continue
		}
		if lacking == nil || fsapi.FailureOf(lacking) == fsapi.FailureUnavailable {
			return outage
		}
		if errors.As(lacking, new(drivesDownError)) {
			down++
		}
	}
	if len(tried) == 0 && down == len(copies) { // "no space left" would make the user delete files
		return fsapi.Errorf(fsapi.IO, "%s", err.Error())
	}
	return err
}
