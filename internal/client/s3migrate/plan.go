package s3migrate

import (
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

var errConflict = errors.New("it was written in Strake, not by a migration from this address, and differs from the source: " +
	"it is left as it is; --overwrite replaces it")

// plan holds the changes that give a key in the target the source's version history. They are applied in the
// order displaced, add, kept, stale.
type plan struct {
	// displaced are removed first. Versions can only be appended, so those that are newer than a missing version
	// must be removed and copied again. So must those whose ID has other content at the source.
	displaced []s3import.Version
	add       []version // oldest first
	after     string    // ID of the target's latest version when the first one is added
	// stale were deleted at the source. They are removed last, so that the key is never without a version.
	stale []s3import.Version
	kept  []versionPair
	// left are versions that the source does not have, and that stay because clients have written the key.
	left []s3import.Version
}

// versionPair is a version that both sides have.
type versionPair struct {
	source version
	target s3import.Version
}

// removes reports whether the plan removes any version from the target.
func (p *plan) removes() bool { return len(p.displaced)+len(p.stale) > 0 }

// sameVersion reports whether the source's version a and the target's version b, which have the same ID, are
// equal.
func sameVersion(a, b *s3import.Version) bool {
	if b.Folder { // a directory has no date, and must be replaced when the key gets versions or a lock
		return a.Folder
	}
	return a.Marker == b.Marker && a.Size == b.Size && a.ETag == b.ETag &&
		a.Modified.Truncate(time.Millisecond).Equal(b.Modified.Truncate(time.Millisecond))
}

// newPlan compares the versions of a key, which are both sorted oldest first. Unless overwrite is set, it
// returns errConflict if clients have written the key in Strake and the source has new versions too.
func newPlan(source []version, target []s3import.Version, overwrite bool) (plan, error) {
	var p plan
	sourceIndex := make(map[string]int, len(source))
	for i := range source {
		sourceIndex[source[i].ID] = i
	}
	foreign := false    // a differing version was written in Strake
	onlyMarkers := true // all such versions are delete markers
	for _, t := range target {
		i, known := sourceIndex[t.ID]
		equal := known && sameVersion(&source[i].Version, &t)
		switch {
		case equal && i == len(p.kept): // it extends the common history
			p.kept = append(p.kept, versionPair{source[i], t})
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
	case len(p.add) == 0: // only Strake has new versions
		return plan{kept: p.kept, left: p.stale}, nil
	}
	return plan{}, errConflict
}

const compliance = "COMPLIANCE"

// strongerLock merges the source's lock into the target's, without shortening its retention or lifting its legal
// hold.
func strongerLock(source, target s3import.Lock, now time.Time) s3import.Lock {
	l := source
	l.Hold = source.Hold || target.Hold
	if target.Mode == "" || source.Mode != "" && !target.Until.After(now) {
		return l
	}
	if source.Mode == "" || source.Until.Before(target.Until) { // keep the mode too, so as not to extend compliance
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
