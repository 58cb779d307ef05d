package s3

import (
	"cmp"
	"crypto/rand"
	"encoding/xml"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// lifeRule deletes what has become old, or moves it to slower tiers. Zero fields ask for nothing.
type lifeRule struct {
	ID      string    `json:"id,omitempty"`
	Off     bool      `json:"off,omitempty"`
	Prefix  string    `json:"prefix,omitempty"`
	Tags    []tag     `json:"tags,omitempty"`
	Larger  int64     `json:"larger,omitempty"`   // only objects of more bytes
	Smaller int64     `json:"smaller,omitempty"`  // only objects of fewer
	Days    int       `json:"days,omitempty"`     // of the present version
	Date    time.Time `json:"date,omitzero"`      // when all present versions go
	Markers bool      `json:"markers,omitempty"`  // delete markers with nothing behind them go
	OldDays int       `json:"old_days,omitempty"` // since a version is not the present one any more
	OldKeep int       `json:"old_keep,omitempty"` // newest of those, which stay
	Uploads int       `json:"uploads,omitempty"`  // days since an upload began

	Moves    []transition `json:"moves,omitempty"`     // of the present version
	OldMoves []transition `json:"old_moves,omitempty"` // of the others

	Form lifeForm `json:"form,omitempty"`
}

// The document of a lifecycle.
type (
	lifecycleXML struct {
		XMLName xml.Name      `xml:"LifecycleConfiguration"`
		NS      string        `xml:"xmlns,attr,omitempty"`
		Rules   []lifeRuleXML `xml:"Rule"`
	}
	lifeRuleXML struct {
		ID         string `xml:",omitempty"`
		Status     string
		Prefix     *string         `xml:",omitempty"`
		Filter     *lifeFilterXML  `xml:",omitempty"`
		Expiration *expirationXML  `xml:",omitempty"`
		Noncurrent *noncurrentXML  `xml:"NoncurrentVersionExpiration,omitempty"`
		Abort      *abortXML       `xml:"AbortIncompleteMultipartUpload,omitempty"`
		Moves      []transitionXML `xml:"Transition,omitempty"`
		OldMoves   []transitionXML `xml:"NoncurrentVersionTransition,omitempty"`
		Others     unknownXML      `xml:",any"`
	}
	lifeFilterXML struct {
		Prefix  *string        `xml:",omitempty"`
		Tag     []tag          `xml:",omitempty"`
		Larger  *int64         `xml:"ObjectSizeGreaterThan,omitempty"`
		Smaller *int64         `xml:"ObjectSizeLessThan,omitempty"`
		And     *lifeFilterXML `xml:",omitempty"`
		Others  unknownXML     `xml:",any"`
	}
	expirationXML struct {
		Days   *int       `xml:",omitempty"`
		Date   string     `xml:",omitempty"`
		Marker *bool      `xml:"ExpiredObjectDeleteMarker,omitempty"`
		Others unknownXML `xml:",any"`
	}
	noncurrentXML struct {
		Days int  `xml:"NoncurrentDays,omitempty"`
		Keep *int `xml:"NewerNoncurrentVersions,omitempty"`
	}
	abortXML struct {
		Days int `xml:"DaysAfterInitiation"`
	}
)

// maxLifeRules is the most rules of a bucket.
const maxLifeRules = 1000

func (x *lifeRuleXML) read() (r lifeRule, err error) {
	bad := func(why string) (lifeRule, error) { return r, refuse("MalformedXML", "%s", why) }
	r = lifeRule{ID: cmp.Or(x.ID, rand.Text()), Off: x.Status == "Disabled"}
	switch {
	case x.Status != "Enabled" && x.Status != "Disabled":
		return bad("The Status of a lifecycle rule is Enabled or Disabled")
	case len(x.ID) > 255:
		return r, refuse("InvalidArgument", "ID length should not exceed allowed limit of 255")
	}
	if err := cmp.Or(x.Others.refuse("a lifecycle rule"), r.readFilter(x)); err != nil {
		return r, err
	}
	if x.Expiration != nil {
		if err := r.readExpiration(x.Expiration); err != nil {
			return r, err
		}
	}
	if n := x.Noncurrent; n != nil {
		if r.OldDays, r.OldKeep = n.Days, given(n.Keep, &r.Form, formNoKeep); n.Days < 1 || r.OldKeep < 0 {
			return bad("NoncurrentDays must be a positive integer")
		}
	}
	if a := x.Abort; a != nil {
		if r.Uploads = a.Days; a.Days < 1 {
			return bad("DaysAfterInitiation must be a positive integer")
		}
	}
	if x.Expiration == nil && x.Noncurrent == nil && x.Abort == nil && len(x.Moves)+len(x.OldMoves) == 0 {
		return bad("At least one action needs to be specified in a rule")
	}
	if r.Moves, err = readTransitions(x.Moves, false); err != nil {
		return r, err
	}
	if r.OldMoves, err = readTransitions(x.OldMoves, true); err != nil {
		return r, err
	}
	return r, r.ordered()
}

// ordered refuses a rule that deletes objects before it would move them.
func (r *lifeRule) ordered() error {
	for _, t := range r.Moves {
		if r.Days != 0 && t.Date.IsZero() && t.Days >= r.Days {
			return refuse("InvalidArgument", "'Days' in the Expiration action for rule '%s' must be greater than 'Days' in the Transition action", r.ID)
		}
	}
	for _, t := range r.OldMoves {
		if r.OldDays != 0 && t.Days >= r.OldDays {
			return refuse("InvalidArgument", "'NoncurrentDays' in the NoncurrentVersionExpiration action for rule '%s' must be greater than 'NoncurrentDays' in the NoncurrentVersionTransition action", r.ID)
		}
	}
	return nil
}

// isoDate reads a date with or without a time.
func isoDate(text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t, err = time.Parse(time.DateOnly, text)
	}
	if err != nil {
		return t, refuse("MalformedXML", "%q is not a date of ISO 8601", text)
	}
	return t, nil
}

// lifeDate reads the date of an expiration or a transition.
func lifeDate(text string) (time.Time, error) {
	t, err := isoDate(text)
	if err == nil && !validDate(t) {
		err = refuse("InvalidArgument", "'Date' must be at midnight GMT, and after 1970: %s is not. Give a date such as 2030-01-01T00:00:00Z", text)
	}
	return t, err
}

// validDate reports whether a rule may have a date. Clients that take a date such as 20300101 for
// seconds send a moment of 1970, which would expire everything; one in 86,400 of those is a midnight.
// Earlier releases stored any date, so this is asked again before a rule is carried out.
func validDate(t time.Time) bool {
	return t.Equal(t.Truncate(24*time.Hour)) && t.UTC().Year() > 1970
}

// invalidDate reports whether a rule has a date that is ignored.
func (r *lifeRule) invalidDate() bool {
	invalid := func(t time.Time) bool { return !t.IsZero() && !validDate(t) }
	return invalid(r.Date) || slices.ContainsFunc(r.Moves, func(t transition) bool { return invalid(t.Date) })
}

func count(list ...bool) (n int) {
	for _, b := range list {
		if b {
			n++
		}
	}
	return n
}

func (r *lifeRule) xml() lifeRuleXML {
	x := lifeRuleXML{ID: r.ID, Status: "Enabled", Expiration: r.expiration()}
	if r.Off {
		x.Status = "Disabled"
	}
	r.showFilter(&x)
	if r.OldDays != 0 {
		x.Noncurrent = &noncurrentXML{r.OldDays, element(r.OldKeep, r.Form, formNoKeep)}
	}
	if r.Uploads != 0 {
		x.Abort = &abortXML{r.Uploads}
	}
	x.Moves, x.OldMoves = showTransitions(r.Moves, false), showTransitions(r.OldMoves, true)
	return x
}

func (q *request) getLifecycle() error {
	if len(q.b.settings.Life) == 0 {
		return refuse("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist")
	}
	out := lifecycleXML{NS: namespace}
	for i := range q.b.settings.Life {
		out.Rules = append(out.Rules, q.b.settings.Life[i].xml())
	}
	q.showSmallest(q.b.settings.MoveSmall)
	return q.xml(http.StatusOK, out)
}

func (q *request) putLifecycle() error {
	small, err := q.movesSmall()
	if err != nil {
		return err
	}
	var in lifecycleXML
	if err := q.document(&in); err != nil {
		return err
	}
	if len(in.Rules) == 0 || len(in.Rules) > maxLifeRules {
		return refuse("MalformedXML", "Give 1 to %d lifecycle rules", maxLifeRules)
	}
	rules, ids := make([]lifeRule, len(in.Rules)), map[string]bool{}
	for i := range in.Rules {
		var err error
		if rules[i], err = in.Rules[i].read(); err != nil {
			return err
		}
		if id := rules[i].ID; ids[id] {
			return refuse("InvalidArgument", "Rule ID must be unique. Found same ID for more than one rule: %s", id)
		}
		ids[rules[i].ID] = true
	}
	if err := q.mayMove(rules); err != nil {
		return err
	}
	if err := q.set(func(s *settings) { s.Life, s.MoveSmall = rules, small }); err != nil {
		return err
	}
	q.showSmallest(small)
	return q.empty(http.StatusOK)
}

func (q *request) deleteLifecycle() error {
	return q.configure(http.StatusNoContent, func(s *settings) { s.Life, s.MoveSmall = nil, false })
}

// day is when something is so many days old: at the next midnight, as AWS counts.
func day(since time.Time, days int) time.Time {
	at := since.UTC().AddDate(0, 0, days)
	if midnight := at.Truncate(24 * time.Hour); !midnight.Equal(at) {
		return midnight.Add(24 * time.Hour)
	}
	return at
}

// about reports whether a rule is about an object.
func (r *lifeRule) about(key string, a *fsapi.Attr, rec *record) bool {
	if size := rec.size(a); r.Off || !strings.HasPrefix(key, r.Prefix) || r.Larger != 0 && size <= r.Larger || r.Smaller != 0 && size >= r.Smaller {
		return false
	}
	if r.Form.has(formLarger) && a.Size == 0 && a.Type != 0 && !rec.Deleted { // uploads and delete markers have no size
		return false
	}
	for _, t := range r.Tags {
		if !slices.Contains(rec.Tags, t) {
			return false
		}
	}
	return true
}
