package s3

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Tiers moves objects to slower drives, for the transitions of lifecycles.
type Tiers interface {
	// CheckDemoteTo returns fsapi.Invalid, with advice, if the storage policy keeps the files below dir on tiers faster than tier.
	CheckDemoteTo(ctx context.Context, volume string, dir fsapi.Ino, tier string) error
	// DemoteTo evicts a file from the tiers faster than tier and reports whether none of it remains there. Data that
	// cannot move yet is not an error.
	DemoteTo(ctx context.Context, volume string, ino fsapi.Ino, tier string) (demoted bool, err error)
}

// transition moves an object to another storage class.
type transition struct {
	Class      string    `json:"class"`
	Days       int       `json:"days,omitempty"` // since the version was written or became noncurrent
	Date       time.Time `json:"date,omitzero"`
	KeepNewest int       `json:"keep,omitempty"` // number of newest noncurrent versions that are exempt
}

// transitionXML is a Transition or a NoncurrentVersionTransition.
type transitionXML struct {
	Days           *int   `xml:",omitempty"`
	Date           string `xml:",omitempty"`
	NoncurrentDays *int   `xml:"NoncurrentDays,omitempty"`
	KeepNewest     int    `xml:"NewerNoncurrentVersions,omitempty"`
	Class          string `xml:"StorageClass"`
}

// The header that chooses whether small objects transition to the cold tier, its values, and the size threshold in
// bytes. A small object shares its segment (the unit of placement) with others, which would move with it.
const (
	minSizeHeader     = "X-Amz-Transition-Default-Minimum-Object-Size"
	allFrom128K       = "all_storage_classes_128K"
	byClass           = "varies_by_storage_class"
	minTransitionSize = 128 << 10
)

// tierOf returns the tier of a storage class, or "" if objects cannot transition to it.
func tierOf(class string) string {
	switch class {
	case "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING":
		return "warm"
	case "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE":
		return "cold"
	}
	return ""
}

// reportedClass returns the class of a transitioned object. Archive classes become GLACIER_IR, because clients would
// wait for a restore that is not needed here.
func reportedClass(class string) string {
	if class == "GLACIER" || class == "DEEP_ARCHIVE" {
		return "GLACIER_IR"
	}
	return class
}

// parse validates a Transition or, if noncurrent is set, a NoncurrentVersionTransition.
func (x *transitionXML) parse(noncurrent bool) (t transition, err error) {
	t = transition{Class: x.Class, KeepNewest: x.KeepNewest}
	days := x.Days
	if noncurrent {
		days = x.NoncurrentDays
	}
	switch {
	case tierOf(x.Class) == "":
		return t, apiErrorf("MalformedXML",
			"%q is not a StorageClass that objects can be moved to: give STANDARD_IA for the warm tier or GLACIER_IR for the cold one", x.Class)
	case noncurrent && (days == nil || x.Days != nil || x.Date != ""):
		return t, apiErrorf("MalformedXML", "NoncurrentVersionTransition needs NoncurrentDays")
	case !noncurrent && ((days == nil) == (x.Date == "") || x.NoncurrentDays != nil || x.KeepNewest != 0):
		return t, apiErrorf("MalformedXML", "Transition needs either Days or Date")
	case days != nil && *days < 0 || x.KeepNewest < 0:
		return t, apiErrorf("InvalidArgument", "'Days' for a Transition action must be a nonnegative integer")
	case days != nil:
		t.Days = *days
		return t, nil
	}
	t.Date, err = parseLifecycleDate(x.Date)
	return t, err
}

func (t *transition) toXML(noncurrent bool) transitionXML {
	x := transitionXML{Class: t.Class, KeepNewest: t.KeepNewest}
	switch {
	case noncurrent:
		x.NoncurrentDays = &t.Days
	case t.Date.IsZero():
		x.Days = &t.Days
	default:
		x.Date = xmlTime(t.Date)
	}
	return x
}

func readTransitions(list []transitionXML, noncurrent bool) (out []transition, err error) {
	for i := range list {
		t, err := list[i].parse(noncurrent)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	return out, nil
}

func transitionsToXML(list []transition, noncurrent bool) (out []transitionXML) {
	for i := range list {
		out = append(out, list[i].toXML(noncurrent))
	}
	return out
}

// parseMinSizeHeader reads the header that says whether small objects move to the cold tier.
func (q *request) parseMinSizeHeader() (bool, error) {
	switch v := q.r.Header.Get(minSizeHeader); v {
	case "", allFrom128K:
		return false, nil
	case byClass:
		return true, nil
	default:
		return false, apiErrorf("InvalidArgument", "%s is %s or %s, not %q", minSizeHeader, allFrom128K, byClass, v)
	}
}

func (q *request) setMinSizeHeader(small bool) {
	v := allFrom128K
	if small {
		v = byClass
	}
	q.w.Header().Set(minSizeHeader, v)
}

// checkTransitions rejects transitions that the bucket's storage policy would never allow.
func (q *request) checkTransitions(rules []lifecycleRule) error {
	for i := range rules {
		for _, t := range slices.Concat(rules[i].Transitions, rules[i].NoncurrentTransitions) {
			if err := q.opts.Tiers.CheckDemoteTo(q.ctx, q.bucket.volume, q.bucket.root.Ino, tierOf(t.Class)); err != nil {
				return apiErrorf("InvalidRequest", "Objects cannot move to %s: %v", t.Class, err)
			}
		}
	}
	return nil
}

// transitionCurrent moves the current version of a key if a rule is due.
func (p *lifecyclePass) transitionCurrent(k *keyspace.Object) error {
	class := p.dueClass(k, k.Attr.Mtime, -1)
	if class == "" || k.Record.IsFolder {
		return nil
	}
	o, err := p.request.keys().Find(p.request.ctx, k.Key)
	if err != nil || o.Attr.Ino != k.Attr.Ino || o.Attr.Change != k.Attr.Change { // changed meanwhile
		if isMissing(err) {
			err = nil
		}
		return err
	}
	return p.transitionTo(o, class)
}

// transitionNoncurrent moves a noncurrent version if a rule is due. See isExpired for newer and since.
func (p *lifecyclePass) transitionNoncurrent(o *keyspace.Object, newer int, since time.Time) error {
	if class := p.dueClass(o, since, newer); class != "" && newer >= 0 && !o.Record.IsDeleteMarker {
		return p.transitionTo(o, class)
	}
	return nil
}

// dueClass returns the coldest storage class that is due for an object, or "". Content moves to a tier only once, so
// that data promoted by reads stays promoted. since is when the version was written or became noncurrent. newer counts
// the newer noncurrent versions, and is -1 for the current one.
func (p *lifecyclePass) dueClass(o *keyspace.Object, since time.Time, newer int) (class string) {
	if since.IsZero() {
		return ""
	}
	coldest := 0 // rank of the tier
	if m := o.Record.Transition; m != nil && o.Attr.HasContent(m.Stamp) {
		coldest = fsapi.TierRank(m.Tier)
	}
	for i := range p.rules {
		r := &p.rules[i]
		list := r.Transitions
		if newer >= 0 {
			list = r.NoncurrentTransitions
		}
		if len(list) == 0 || !r.appliesTo(o.Key, &o.Attr, &o.Record) {
			continue
		}
		for _, t := range list {
			due := dueDate(since, t.Days)
			if !t.Date.IsZero() {
				if !validDate(t.Date) {
					continue
				}
				due = t.Date
			}
			rank := fsapi.TierRank(tierOf(t.Class))
			if rank > coldest && !p.now.Before(due) && (newer < 0 || newer >= t.KeepNewest) && p.isLargeEnough(r, t.Class, o.Size()) {
				class, coldest = t.Class, rank
			}
		}
	}
	return class
}

func (p *lifecyclePass) isLargeEnough(r *lifecycleRule, class string, size int64) bool {
	return size >= minTransitionSize || r.SizeGreaterThan != 0 || r.SizeLessThan != 0 ||
		p.request.bucket.settings.TransitionSmall && tierOf(class) == "cold"
}

// transitionTo moves an object to the tier of class and records that. The next pass retries data that cannot move yet.
func (p *lifecyclePass) transitionTo(o *keyspace.Object, class string) error {
	tier, contentStamp := tierOf(class), o.Attr.ContentStamp()
	demoted, err := p.request.opts.Tiers.DemoteTo(p.request.ctx, p.request.bucket.volume, o.Attr.Ino, tier)
	if err != nil || !demoted {
		p.postponed = true
		return err
	}
	err = p.request.tryUpdateRecord(o, func(r *objectmeta.Record) {
		r.Class, r.Transition = reportedClass(class), &objectmeta.Transition{Tier: tier, Stamp: contentStamp}
	})
	if keyspace.LostRace(err) || errors.Is(err, fsapi.Immutable) { // a locked object keeps the class it had
		return nil
	}
	return err
}
