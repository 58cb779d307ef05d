package s3migrate

import (
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

var errConflict = errors.New("it was written in Strake, not by a migration from this address, and differs from the source: it is left as it is; --overwrite replaces it")

// plan is what makes a key in Strake equal to the source's, in the order of its fields.
type plan struct {
	// displaced are removed first. A version can only be added on top, so these are the ones above a
	// version that is missing, and those whose id the source has with other content.
	displaced []s3import.Version
	add       []version // oldest first
	after     string    // id of the newest version when the first is added
	// stale were deleted at the source. They go last, so that the key is never without a version.
	stale []s3import.Version
	kept  []pair
	// left are versions that the source does not have, and that stay because clients have written the key.
	left []s3import.Version
}

// pair is a version that both sides have.
type pair struct {
	source version
	target s3import.Version
}

// removes reports whether anything is lost in Strake by the plan.
func (p *plan) removes() bool { return len(p.displaced)+len(p.stale) > 0 }

// same reports whether two versions with one id have the same content.
func same(a, b *s3import.Version) bool {
	if b.Folder { // it has no date, and cannot stay when the key gets versions or a lock
		return a.Folder
	}
	return a.Marker == b.Marker && a.Size == b.Size && a.ETag == b.ETag && a.Modified.Truncate(time.Millisecond).Equal(b.Modified.Truncate(time.Millisecond))
}

// newPlan compares the versions of a key, both the oldest first: errConflict.
func newPlan(source []version, target []s3import.Version, overwrite bool) (plan, error) {
	var p plan
	place := make(map[string]int, len(source))
	for i := range source {
		place[source[i].ID] = i
	}
	foreign := false    // a differing version was written in Strake
	onlyMarkers := true // all such versions are delete markers
	for _, t := range target {
		i, known := place[t.ID]
		equal := known && same(&source[i].Version, &t)
		switch {
		case equal && i == len(p.kept): // it extends the common history
			p.kept = append(p.kept, pair{source[i], t})
			p.after = t.ID
			continue
		case t.Folder || known && (equal || t.ID != nullVersion):
			p.displaced = append(p.displaced, t)
		case known: // the new null version replaces it in one step
			p.after = t.ID
		default:
			p.stale = append(p.stale, t)
			p.after = t.ID
		}
		if !t.Imported {
			foreign = true
			onlyMarkers = onlyMarkers && t.Marker
		}
	}
	p.add = source[len(p.kept):]
	switch {
	case len(source) == 0 && foreign: // only Strake has the key, whatever overwrite says
		return plan{left: p.stale}, nil
	case !foreign || overwrite:
		return p, nil
	case onlyMarkers && target[len(target)-1].Marker && !slices.ContainsFunc(p.add, func(v version) bool { return !v.Marker }):
		return plan{kept: p.kept, left: p.stale}, nil // deleted on both sides, as by their lifecycles
	case len(p.add) == 0: // clients have gone on in Strake
		return plan{kept: p.kept, left: p.stale}, nil
	}
	return plan{}, errConflict
}

const compliance = "COMPLIANCE"

// stronger returns the lock that holds as long as both do.
func stronger(source, target s3import.Lock, now time.Time) s3import.Lock {
	l := source
	l.Hold = source.Hold || target.Hold
	if target.Mode == "" || source.Mode != "" && !target.Until.After(now) {
		return l
	}
	if source.Mode == "" || source.Until.Before(target.Until) { // the mode stays, too: compliance would last longer than asked for
		l.Mode, l.Until = target.Mode, target.Until
	}
	if target.Mode == compliance {
		l.Mode = target.Mode
	}
	return l
}

func sameLock(a, b s3import.Lock) bool {
	return a.Mode == b.Mode && a.Hold == b.Hold && a.Until.Equal(b.Until)
}
