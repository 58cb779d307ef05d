package s3

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Tiers moves objects to slower drives, for the transitions of lifecycles.
type Tiers interface {
	// MayLeave says why what lies below a directory of a volume cannot leave the tiers that
	// are faster than one, and what to do about it: fsapi.Invalid.
	MayLeave(ctx context.Context, volume string, dir fsapi.Ino, tier string) error
	// Leave takes a file from the tiers that are faster than one, and reports whether none of
	// it is left there. What cannot go yet stays, which is no error.
	Leave(ctx context.Context, volume string, ino fsapi.Ino, tier string) (gone bool, err error)
}

// transition moves an object to another storage class.
type transition struct {
	Class string    `json:"class"`
	Days  int       `json:"days,omitempty"` // since it was written, or is not the present version any more
	Date  time.Time `json:"date,omitzero"`
	Keep  int       `json:"keep,omitempty"` // newest versions behind the present one that stay
}

// transitionXML is a Transition or a NoncurrentVersionTransition.
type transitionXML struct {
	Days    *int   `xml:",omitempty"`
	Date    string `xml:",omitempty"`
	OldDays *int   `xml:"NoncurrentDays,omitempty"`
	Keep    int    `xml:"NewerNoncurrentVersions,omitempty"`
	Class   string `xml:"StorageClass"`
}

// movedRecord says that an object was moved, and which content.
type movedRecord struct {
	Tier string `json:"tier"`
	Of   int64  `json:"of"` // its fsapi.Attr.ContentStamp
}

// The header by which a client chooses whether small objects move to the cold tier, its values,
// and what is small, in bytes. A small object shares its segment with others, which would go
// along.
const (
	smallestHeader = "X-Amz-Transition-Default-Minimum-Object-Size"
	allFrom128K    = "all_storage_classes_128K"
	byClass        = "varies_by_storage_class"
	smallestMoved  = 128 << 10
)

// tierOf is the tier of a storage class to which a lifecycle can move objects; "" for others.
func tierOf(class string) string {
	switch class {
	case "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING":
		return "warm"
	case "GLACIER_IR", "GLACIER", "DEEP_ARCHIVE":
		return "cold"
	}
	return ""
}

// shownClass is the class that a moved object has. Clients do not read an object of the
// classes that AWS must restore first, and here each can be read at once.
func shownClass(class string) string {
	if class == "GLACIER" || class == "DEEP_ARCHIVE" {
		return "GLACIER_IR"
	}
	return class
}

// read checks a transition; old: it is for versions that are not the present one.
func (x *transitionXML) read(old bool) (t transition, err error) {
	t = transition{Class: x.Class, Keep: x.Keep}
	days := x.Days
	if old {
		days = x.OldDays
	}
	switch {
	case tierOf(x.Class) == "":
		return t, refuse("MalformedXML", "%q is not a StorageClass that objects can be moved to: give STANDARD_IA for the warm tier or GLACIER_IR for the cold one", x.Class)
	case old && (days == nil || x.Days != nil || x.Date != ""):
		return t, refuse("MalformedXML", "NoncurrentVersionTransition needs NoncurrentDays")
	case !old && ((days == nil) == (x.Date == "") || x.OldDays != nil || x.Keep != 0):
		return t, refuse("MalformedXML", "Transition needs either Days or Date")
	case days != nil && *days < 0 || x.Keep < 0:
		return t, refuse("InvalidArgument", "'Days' for a Transition action must be a nonnegative integer")
	case days != nil:
		t.Days = *days
		return t, nil
	}
	t.Date, err = lifeDate(x.Date)
	return t, err
}

func (t *transition) xml(old bool) transitionXML {
	x := transitionXML{Class: t.Class, Keep: t.Keep}
	switch {
	case old:
		x.OldDays = &t.Days
	case t.Date.IsZero():
		x.Days = &t.Days
	default:
		x.Date = stamp(t.Date)
	}
	return x
}

func readTransitions(list []transitionXML, old bool) (out []transition, err error) {
	for i := range list {
		t, err := list[i].read(old)
		if err != nil {
			return nil, err
		}
		out = append(out, t)
	}
	return out, nil
}

func showTransitions(list []transition, old bool) (out []transitionXML) {
	for i := range list {
		out = append(out, list[i].xml(old))
	}
	return out
}

// movesSmall reads the header that says whether small objects move to the cold tier.
func (q *request) movesSmall() (bool, error) {
	switch v := q.r.Header.Get(smallestHeader); v {
	case "", allFrom128K:
		return false, nil
	case byClass:
		return true, nil
	default:
		return false, refuse("InvalidArgument", "%s is %s or %s, not %q", smallestHeader, allFrom128K, byClass, v)
	}
}

func (q *request) showSmallest(small bool) {
	v := allFrom128K
	if small {
		v = byClass
	}
	q.w.Header().Set(smallestHeader, v)
}

// mayMove says why a rule could never move anything, as the policies of the bucket stand.
func (q *request) mayMove(rules []lifeRule) error {
	for i := range rules {
		for _, t := range append(rules[i].Moves[:len(rules[i].Moves):len(rules[i].Moves)], rules[i].OldMoves...) {
			if err := q.o.Tiers.MayLeave(q.ctx, q.b.volume, q.b.root.Ino, tierOf(t.Class)); err != nil {
				return refuse("InvalidRequest", "Objects cannot move to %s: %v", t.Class, err)
			}
		}
	}
	return nil
}

// movePresent moves the present version of a key, if a rule says so.
func (e *expiry) movePresent(k *entry) error {
	class := e.class(k.key, &k.attr, &k.rec, k.attr.Mtime, -1)
	if class == "" || k.rec.Folder {
		return nil
	}
	o, err := e.q.find(k.key)
	if err != nil || o.attr.Ino != k.attr.Ino || o.attr.Change != k.attr.Change { // changed meanwhile
		if isMissing(err) {
			err = nil
		}
		return err
	}
	return e.moveTo(o, class)
}

// movePast moves a version that is not the present one, if a rule says so. newer and since are
// as goes has them.
func (e *expiry) movePast(o *object, newer int, since time.Time) error {
	if class := e.class(o.key, &o.attr, &o.rec, since, newer); class != "" && newer >= 0 && !o.rec.Deleted {
		return e.moveTo(o, class)
	}
	return nil
}

// class is to which storage class an object is to move, the farthest that is due; "": to none, or
// it was moved already. It moves once for each content: what is read often comes back.
// since is when it was written, or replaced where it is not the present version; newer is how
// many versions were replaced after it, -1 for the present one.
func (e *expiry) class(key string, a *fsapi.Attr, rec *record, since time.Time, newer int) (class string) {
	if since.IsZero() {
		return ""
	}
	far := 0 // rank of the tier
	if m := rec.Moved; m != nil && a.HasContent(m.Of) {
		far = fsapi.TierRank(m.Tier)
	}
	for i := range e.rules {
		r := &e.rules[i]
		list := r.Moves
		if newer >= 0 {
			list = r.OldMoves
		}
		if len(list) == 0 || !r.about(key, a, rec) {
			continue
		}
		for _, t := range list {
			due := day(since, t.Days)
			if !t.Date.IsZero() {
				if !validDate(t.Date) {
					continue
				}
				due = t.Date
			}
			rank := fsapi.TierRank(tierOf(t.Class))
			if rank > far && !e.now.Before(due) && (newer < 0 || newer >= t.Keep) && e.large(r, t.Class, rec.size(a)) {
				class, far = t.Class, rank
			}
		}
	}
	return class
}

// large reports whether an object is not too small to be moved by a rule.
func (e *expiry) large(r *lifeRule, class string, size int64) bool {
	return size >= smallestMoved || r.Larger != 0 || r.Smaller != 0 || e.q.b.settings.MoveSmall && tierOf(class) == "cold"
}

// moveTo moves an object to a class. What cannot go yet is tried again at the next pass.
func (e *expiry) moveTo(o *object, class string) error {
	tier, at := tierOf(class), o.attr.ContentStamp()
	gone, err := e.q.o.Tiers.Leave(e.q.ctx, e.q.b.volume, o.attr.Ino, tier)
	if err != nil || !gone {
		return err
	}
	err = e.q.rewriteOnce(o, func(r *record) { r.Class, r.Moved = shownClass(class), &movedRecord{tier, at} })
	if overtaken(err) || errors.Is(err, fsapi.Immutable) { // a locked object keeps the class it had
		return nil
	}
	return err
}
