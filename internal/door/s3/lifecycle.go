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
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// lifecycleRule is a stored rule that expires old objects or moves them to slower tiers. Zero fields are unset.
type lifecycleRule struct {
	ID                  string           `json:"id,omitempty"`
	Disabled            bool             `json:"off,omitempty"`
	Prefix              string           `json:"prefix,omitempty"`
	Tags                []objectmeta.Tag `json:"tags,omitempty"`
	SizeGreaterThan     int64            `json:"larger,omitempty"`   // bytes
	SizeLessThan        int64            `json:"smaller,omitempty"`  // bytes
	ExpireDays          int              `json:"days,omitempty"`     // age at which the current version expires
	ExpireDate          time.Time        `json:"date,omitzero"`      // when all current versions expire
	ExpireDeleteMarkers bool             `json:"markers,omitempty"`  // remove delete markers that hide no version
	NoncurrentDays      int              `json:"old_days,omitempty"` // until a noncurrent version expires; 0 with NoncurrentKeep: at once
	NoncurrentKeep      int              `json:"old_keep,omitempty"` // number of newest noncurrent versions that are exempt
	AbortDays           int              `json:"uploads,omitempty"`  // until an incomplete upload is aborted

	// MinIO's actions that delete a key with all its versions. Earlier releases ignore them, and also NoncurrentKeep
	// without NoncurrentDays, so they delete less.
	ExpireAllDays    int `json:"all_days,omitempty"`    // age of the current version; excludes ExpireDays
	DeletedAfterDays int `json:"marker_days,omitempty"` // age of the delete marker at the top

	Transitions           []transition `json:"moves,omitempty"`
	NoncurrentTransitions []transition `json:"old_moves,omitempty"`

	Syntax ruleSyntax `json:"form,omitempty"`
}

// The XML of a lifecycle configuration.
type (
	lifecycleXML struct {
		XMLName xml.Name           `xml:"LifecycleConfiguration"`
		NS      string             `xml:"xmlns,attr,omitempty"`
		Rules   []lifecycleRuleXML `xml:"Rule"`
		// ExpiryUpdatedAt is a timestamp of MinIO's site replication. It is accepted and ignored.
		ExpiryUpdatedAt string `xml:",omitempty"`
	}
	lifecycleRuleXML struct {
		ID                    string `xml:",omitempty"`
		Status                string
		Prefix                *string             `xml:",omitempty"`
		Filter                *lifecycleFilterXML `xml:",omitempty"`
		Expiration            *expirationXML      `xml:",omitempty"`
		DelMarker             *delMarkerXML       `xml:"DelMarkerExpiration,omitempty"`
		Noncurrent            *noncurrentXML      `xml:"NoncurrentVersionExpiration,omitempty"`
		Abort                 *abortXML           `xml:"AbortIncompleteMultipartUpload,omitempty"`
		Transitions           []transitionXML     `xml:"Transition,omitempty"`
		NoncurrentTransitions []transitionXML     `xml:"NoncurrentVersionTransition,omitempty"`
	}
	lifecycleFilterXML struct {
		Prefix          *string             `xml:",omitempty"`
		Tag             []objectmeta.Tag    `xml:",omitempty"`
		SizeGreaterThan *int64              `xml:"ObjectSizeGreaterThan,omitempty"`
		SizeLessThan    *int64              `xml:"ObjectSizeLessThan,omitempty"`
		And             *lifecycleFilterXML `xml:",omitempty"`
	}
	expirationXML struct {
		Days   *int   `xml:",omitempty"`
		Date   string `xml:",omitempty"`
		Marker *bool  `xml:"ExpiredObjectDeleteMarker,omitempty"`
		All    bool   `xml:"ExpiredObjectAllVersions,omitempty"`
	}
	delMarkerXML struct {
		Days *int `xml:",omitempty"`
	}
	noncurrentXML struct {
		Days       int  `xml:"NoncurrentDays,omitempty"`
		KeepNewest *int `xml:"NewerNoncurrentVersions,omitempty"`
		// Max is MinIO's former name for KeepNewest. It is never sent: a client that edits the rules would drop it.
		Max int `xml:"MaxNoncurrentVersions,omitempty"`
	}
	abortXML struct {
		Days int `xml:"DaysAfterInitiation"`
	}
)

const maxLifecycleRules = 1000

func (x *lifecycleRuleXML) parse() (r lifecycleRule, err error) {
	bad := func(why string) (lifecycleRule, error) { return r, apiErrorf("MalformedXML", "%s", why) }
	r = lifecycleRule{ID: cmp.Or(x.ID, rand.Text()), Disabled: x.Status == "Disabled"}
	switch {
	case x.Status != "Enabled" && x.Status != "Disabled":
		return bad("The Status of a lifecycle rule is Enabled or Disabled")
	case len(x.ID) > 255:
		return r, apiErrorf("InvalidArgument", "ID length should not exceed allowed limit of 255")
	}
	if err := r.readFilter(x); err != nil {
		return r, err
	}
	if err := cmp.Or(r.readExpiration(x.Expiration), r.readDelMarker(x.DelMarker), r.readNoncurrent(x.Noncurrent)); err != nil {
		return r, err
	}
	if a := x.Abort; a != nil {
		if r.AbortDays = a.Days; a.Days < 1 {
			return bad("DaysAfterInitiation must be a positive integer")
		}
	}
	deletes := x.Expiration != nil || r.DeletedAfterDays != 0 || x.Noncurrent != nil || x.Abort != nil
	if !deletes && len(x.Transitions)+len(x.NoncurrentTransitions) == 0 {
		return bad("At least one action needs to be specified in a rule")
	}
	if r.Transitions, err = readTransitions(x.Transitions, false); err != nil {
		return r, err
	}
	if r.NoncurrentTransitions, err = readTransitions(x.NoncurrentTransitions, true); err != nil {
		return r, err
	}
	return r, r.checkOrder()
}

// currentDays returns the age in days at which the current version expires, alone or with all others; 0: never.
func (r *lifecycleRule) currentDays() int { return cmp.Or(r.ExpireDays, r.ExpireAllDays) }

// expiresAllVersions reports whether the rule is enabled and can delete a key with all its versions.
func (r *lifecycleRule) expiresAllVersions() bool {
	return !r.Disabled && (r.ExpireAllDays != 0 || r.DeletedAfterDays != 0)
}

// checkOrder rejects a rule that expires objects before it would transition them.
func (r *lifecycleRule) checkOrder() error {
	for _, t := range r.Transitions {
		if days := r.currentDays(); days != 0 && t.Date.IsZero() && t.Days >= days {
			return apiErrorf("InvalidArgument",
				"'Days' in the Expiration action for rule '%s' must be greater than 'Days' in the Transition action", r.ID)
		}
	}
	for _, t := range r.NoncurrentTransitions {
		if r.NoncurrentDays != 0 && t.Days >= r.NoncurrentDays {
			return apiErrorf("InvalidArgument", "'NoncurrentDays' in the NoncurrentVersionExpiration action for rule '%s' must "+
				"be greater than 'NoncurrentDays' in the NoncurrentVersionTransition action", r.ID)
		}
	}
	return nil
}

// parseISODate reads a date with or without a time.
func parseISODate(text string) (time.Time, error) {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t, err = time.Parse(time.DateOnly, text)
	}
	if err != nil {
		return t, apiErrorf("MalformedXML", "%q is not a date of ISO 8601", text)
	}
	return t, nil
}

// parseLifecycleDate reads the date of an expiration or a transition.
func parseLifecycleDate(text string) (time.Time, error) {
	t, err := parseISODate(text)
	if err == nil && !validDate(t) {
		err = apiErrorf("InvalidArgument",
			"'Date' must be at midnight GMT, and after 1970: %s is not. Give a date such as 2030-01-01T00:00:00Z", text)
	}
	return t, err
}

// validDate reports whether t is a midnight UTC after 1970. Some clients read a date such as 20300101 as Unix seconds
// and send a time in 1970, which would expire everything. Earlier releases stored any date, so dates are checked again
// before a rule is applied.
func validDate(t time.Time) bool {
	return t.Equal(t.Truncate(24*time.Hour)) && t.UTC().Year() > 1970
}

// hasInvalidDate reports whether a rule has a date that is ignored.
func (r *lifecycleRule) hasInvalidDate() bool {
	invalid := func(t time.Time) bool { return !t.IsZero() && !validDate(t) }
	return invalid(r.ExpireDate) || slices.ContainsFunc(r.Transitions, func(t transition) bool { return invalid(t.Date) })
}

func countTrue(list ...bool) (n int) {
	for _, b := range list {
		if b {
			n++
		}
	}
	return n
}

func (r *lifecycleRule) toXML() lifecycleRuleXML {
	x := lifecycleRuleXML{ID: r.ID, Status: "Enabled", Expiration: r.writeExpiration()}
	if r.Disabled {
		x.Status = "Disabled"
	}
	r.writeFilter(&x)
	if r.DeletedAfterDays != 0 {
		x.DelMarker = &delMarkerXML{Days: &r.DeletedAfterDays}
	}
	if r.NoncurrentDays != 0 || r.NoncurrentKeep != 0 {
		x.Noncurrent = &noncurrentXML{Days: r.NoncurrentDays, KeepNewest: writeOptional(r.NoncurrentKeep, r.Syntax, syntaxZeroKeep)}
	}
	if r.AbortDays != 0 {
		x.Abort = &abortXML{r.AbortDays}
	}
	x.Transitions, x.NoncurrentTransitions = transitionsToXML(r.Transitions, false), transitionsToXML(r.NoncurrentTransitions, true)
	return x
}

func (q *request) getLifecycle() error {
	if len(q.bucket.settings.Lifecycle) == 0 {
		return apiErrorf("NoSuchLifecycleConfiguration", "The lifecycle configuration does not exist")
	}
	out := lifecycleXML{NS: namespace}
	for i := range q.bucket.settings.Lifecycle {
		out.Rules = append(out.Rules, q.bucket.settings.Lifecycle[i].toXML())
	}
	q.setMinSizeHeader(q.bucket.settings.TransitionSmall)
	return q.replyXML(http.StatusOK, out)
}

func (q *request) putLifecycle() error {
	small, err := q.parseMinSizeHeader()
	if err != nil {
		return err
	}
	var in lifecycleXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Rules) == 0 || len(in.Rules) > maxLifecycleRules {
		return apiErrorf("MalformedXML", "Give 1 to %d lifecycle rules", maxLifecycleRules)
	}
	rules, ids := make([]lifecycleRule, len(in.Rules)), map[string]bool{}
	for i := range in.Rules {
		var err error
		if rules[i], err = in.Rules[i].parse(); err != nil {
			return err
		}
		if id := rules[i].ID; ids[id] {
			return apiErrorf("InvalidArgument", "Rule ID must be unique. Found same ID for more than one rule: %s", id)
		}
		if rules[i].expiresAllVersions() && q.bucket.settings.Lock != nil {
			return apiErrorf("InvalidArgument", "ExpiredObjectAllVersions and DelMarkerExpiration do not apply to a bucket "+
				"with Object Lock: use NoncurrentVersionExpiration in rule '%s'", rules[i].ID)
		}
		ids[rules[i].ID] = true
	}
	if err := q.checkTransitions(rules); err != nil {
		return err
	}
	if err := q.updateSettings(func(s *bucketSettings) { s.Lifecycle, s.TransitionSmall = rules, small }); err != nil {
		return err
	}
	q.setMinSizeHeader(small)
	return q.replyEmpty(http.StatusOK)
}

func (q *request) deleteLifecycle() error {
	return q.updateSettingsAndReply(http.StatusNoContent, func(s *bucketSettings) { s.Lifecycle, s.TransitionSmall = nil, false })
}

// dueDate adds days to since and rounds up to midnight UTC, as AWS does.
func dueDate(since time.Time, days int) time.Time {
	at := since.UTC().AddDate(0, 0, days)
	if midnight := at.Truncate(24 * time.Hour); !midnight.Equal(at) {
		return midnight.Add(24 * time.Hour)
	}
	return at
}

// appliesTo reports whether the rule is enabled and its filter matches an object.
func (r *lifecycleRule) appliesTo(key string, a *fsapi.Attr, rec *objectmeta.Record) bool {
	size := rec.SizeOf(a)
	tooSmall := r.SizeGreaterThan != 0 && size <= r.SizeGreaterThan
	tooLarge := r.SizeLessThan != 0 && size >= r.SizeLessThan
	if r.Disabled || !strings.HasPrefix(key, r.Prefix) || tooSmall || tooLarge {
		return false
	}
	if r.Syntax.has(syntaxZeroMinSize) && a.Size == 0 && a.Type != 0 && !rec.IsDeleteMarker { // uploads and delete markers have no size
		return false
	}
	for _, t := range r.Tags {
		if !slices.Contains(rec.Tags, t) {
			return false
		}
	}
	return true
}
