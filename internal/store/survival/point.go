package survival

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Point is the last state of which a tier, together with the colder ones, has all data (D34).
type Point struct {
	Tier    string
	At      time.Time // zero: there is none
	Partial bool      // older files are still getting their copies there
}

// pointAfter returns the newest point that a recovery from a failure can restore, and the drives of its tier. It returns nil if the
// failure leaves no tier with a point, or hotter drives that have all data.
func (s *Store) pointAfter(f *Failure) (best *Point, on []Drive) {
	for i := range s.Points {
		p := &s.Points[i]
		var own []Drive
		spared, hotterLeft := true, false
		for _, d := range s.Drives {
			switch colder := fsapi.TierRank(d.Tier) - fsapi.TierRank(p.Tier); {
			case f.takes(d.Place):
				spared = spared && colder < 0
			case colder < 0:
				hotterLeft = true
			case colder == 0:
				own = append(own, d)
			}
		}
		if spared && (!hotterLeft || f.Unreadable.Segments > 0) && len(own) > 0 && s.coversAll(p) && (best == nil || p.At.After(best.At)) {
			best, on = p, own
		}
	}
	return best, on
}

// completeAt returns api.Verdict.CompleteAt.
func (s *Store) completeAt(f *Failure) *time.Time {
	if p, _ := s.pointAfter(f); p != nil && !p.At.IsZero() && !p.Partial {
		return &p.At
	}
	return nil
}

// coversAll reports whether a point speaks for all files that lag. It says nothing of those whose last copy is on a hotter
// tier.
func (s *Store) coversAll(p *Point) bool {
	return !slices.ContainsFunc(s.Policies, func(policy Policy) bool {
		last := -1
		for _, c := range policy.Copies {
			last = max(last, fsapi.TierRank(c.Tier))
		}
		return last < fsapi.TierRank(p.Tier) && slices.ContainsFunc(s.Points, func(o Point) bool { return fsapi.TierRank(o.Tier) == last })
	})
}

// describePoint returns a clause on the point that a failure would leave, or "".
func (s *Store) describePoint(f *Failure) string {
	p, on := s.pointAfter(f)
	if p == nil {
		return ""
	}
	subject := "tier " + p.Tier
	if len(on) == 1 && on[0].Bucket && !slices.ContainsFunc(s.Drives, func(d Drive) bool { return d.Bucket && d.Name != on[0].Name }) {
		subject = "the bucket"
	} else if len(on) == 1 {
		subject = "drive " + on[0].Name
	}
	switch {
	case p.At.IsZero():
		return "; " + subject + " has no complete state yet, so a file that is being changed may be lost as a whole"
	case p.Partial:
		return "; " + subject + " is still getting older files"
	}
	return "; " + subject + " has everything up to " + shortTime(p.At, s.Now)
}

// shortTime leaves out the date of today, and the seconds.
func shortTime(t, now time.Time) string {
	if t = t.In(now.Location()); t.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return t.Format("15:04")
	}
	return t.Format("2006-01-02 15:04")
}

// takeEarlierPoint makes v.CompleteAt hold for the failure of other too.
func takeEarlierPoint(v, other *api.Verdict) {
	switch {
	case v.CompleteAt == nil:
	case other.CompleteAt == nil && other.Outcome != api.OutcomeSafe && other.Answer != lastMoments && other.Answer != needsPassword:
		v.CompleteAt = nil
	case other.CompleteAt != nil && other.CompleteAt.Before(*v.CompleteAt):
		v.CompleteAt = other.CompleteAt
	}
}
