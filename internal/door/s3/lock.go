package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs"
)

// This file implements S3 Object Lock (WORM). It only sets and reports a file's retention and legal hold; the file
// system enforces them, for every protocol.

type lockXML struct {
	XMLName xml.Name     `xml:"ObjectLockConfiguration"`
	NS      string       `xml:"xmlns,attr,omitempty"`
	Enabled string       `xml:"ObjectLockEnabled"`
	Rule    *lockRuleXML `xml:",omitempty"`
}

type lockRuleXML struct {
	Default struct {
		Mode  string
		Days  *int `xml:",omitempty"`
		Years *int `xml:",omitempty"`
	} `xml:"DefaultRetention"`
}

func (q *request) getLock() error {
	l := q.bucket.settings.Lock
	if l == nil {
		return apiErrorf("ObjectLockConfigurationNotFoundError", "Object Lock configuration does not exist for this bucket")
	}
	out := lockXML{NS: namespace, Enabled: "Enabled"}
	if l.Mode != "" {
		out.Rule = &lockRuleXML{}
		out.Rule.Default.Mode = l.Mode
		if l.Days != 0 {
			out.Rule.Default.Days = &l.Days
		} else {
			out.Rule.Default.Years = &l.Years
		}
	}
	return q.replyXML(http.StatusOK, out)
}

func (q *request) putLock() error {
	var in lockXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	rule := &lockRule{}
	switch {
	case !q.bucket.settings.versioningEnabled():
		return apiErrorf("InvalidBucketState", "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration")
	case in.Enabled != "Enabled":
		return apiErrorf("MalformedXML", "ObjectLockEnabled must be Enabled")
	case in.Rule != nil:
		d := &in.Rule.Default
		if d.Mode != "GOVERNANCE" && d.Mode != "COMPLIANCE" || (d.Days == nil) == (d.Years == nil) {
			return apiErrorf("MalformedXML", "DefaultRetention needs a Mode, GOVERNANCE or COMPLIANCE, and either Days or Years")
		}
		rule = &lockRule{Mode: d.Mode}
		if d.Days != nil {
			rule.Days = *d.Days
		} else {
			rule.Years = *d.Years
		}
		if n := rule.Days + rule.Years; n < 1 || rule.Days > 36500 || rule.Years > 100 {
			return apiErrorf("InvalidRetentionPeriod", "Default retention period must be a positive integer value of 100 years at most")
		}
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) { s.Lock = rule })
}

// requestedRetention returns the retention of a new object: from the headers, or else the bucket's default.
func (q *request) requestedRetention() (r policy.Retained, err error) {
	if q.importer != nil {
		return q.importer.lock, nil
	}
	h, l := q.r.Header, q.bucket.settings.Lock
	mode, until, hold := h.Get("X-Amz-Object-Lock-Mode"), h.Get("X-Amz-Object-Lock-Retain-Until-Date"), h.Get("X-Amz-Object-Lock-Legal-Hold")
	if l == nil {
		if mode != "" || until != "" || hold != "" {
			return r, apiErrorf("InvalidRequest", "Bucket is missing Object Lock Configuration")
		}
		return r, nil
	}
	switch {
	case (mode == "") != (until == ""):
		return r, apiErrorf("InvalidArgument", "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied")
	case mode != "":
		if r, err = q.parseRetention(mode, until); err != nil {
			return r, err
		}
		if err := q.authorize("s3:PutObjectRetention", q.key); err != nil {
			return r, err
		}
	case l.Mode != "":
		now := q.opts.Clock.Now()
		r.Mode, r.Until = policy.RetentionMode(strings.ToLower(l.Mode)), now.AddDate(l.Years, 0, l.Days)
		r.Period = r.Until.Sub(now)
	}
	switch hold {
	case "", "OFF":
	case "ON":
		r.Hold = true
		err = q.authorize("s3:PutObjectLegalHold", q.key)
	default:
		err = apiErrorf("InvalidArgument", "Legal Hold must be either of 'ON' or 'OFF'")
	}
	return r, err
}

// lockHeaderKeys returns the condition keys for the lock in the headers of a write. Other actions get none, because
// they ignore those headers.
func lockHeaderKeys(q *request, action string) map[string][]string {
	if action != "s3:PutObject" && action != "s3:PutObjectRetention" && action != "s3:PutObjectLegalHold" {
		return nil
	}
	h := q.r.Header
	return lockKeys(q, h.Get("X-Amz-Object-Lock-Mode"), h.Get("X-Amz-Object-Lock-Retain-Until-Date"), h.Get("X-Amz-Object-Lock-Legal-Hold"))
}

// lockKeys returns the condition keys for the fields of a lock, as the client sent them. The handler rejects
// invalid ones.
func lockKeys(q *request, mode, until, hold string) map[string][]string {
	if mode == "" && hold == "" {
		return nil
	}
	r, _ := q.parseRetention(mode, until)
	keys := access.LockKeys(r, q.opts.Clock.Now())
	if hold != "" {
		keys[access.LegalHoldKey] = []string{hold}
	}
	return keys
}

// requestsLock reports whether the headers ask to lock the new object. A directory cannot be locked,
// so a folder object is stored as a file then.
func requestsLock(h http.Header) bool {
	return h.Get("X-Amz-Object-Lock-Mode") != "" || h.Get("X-Amz-Object-Lock-Legal-Hold") == "ON"
}

func (q *request) parseRetention(mode, until string) (r policy.Retained, err error) {
	if mode != "GOVERNANCE" && mode != "COMPLIANCE" {
		return r, apiErrorf("InvalidArgument", "Unknown wormMode directive: %q; give GOVERNANCE or COMPLIANCE", mode)
	}
	r.Mode = policy.RetentionMode(strings.ToLower(mode))
	if r.Until, err = time.Parse(time.RFC3339, until); err != nil {
		return r, apiErrorf("InvalidArgument", "The retain until date must be provided in ISO 8601 format")
	}
	if !r.Until.After(q.opts.Clock.Now()) {
		return r, apiErrorf("InvalidArgument", "The retain until date must be in the future!")
	}
	return r, nil
}

func (q *request) retentionOf(o *keyspace.Object) (r policy.Retained, err error) {
	v, err := q.bucket.fs.Getxattr(q.ctx, q.serverCred, o.Attr.Ino, vfs.RetentionXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return r, nil
	}
	if err != nil {
		return r, err
	}
	return policy.ParseRetained(string(v))
}

func (q *request) setLockHeaders(o *keyspace.Object) {
	if q.bucket.settings.Lock == nil {
		return
	}
	r, err := q.retentionOf(o)
	if err != nil {
		return
	}
	h := q.w.Header()
	if r.Mode != "" {
		h.Set("X-Amz-Object-Lock-Mode", strings.ToUpper(string(r.Mode)))
		h.Set("X-Amz-Object-Lock-Retain-Until-Date", xmlTime(r.Until))
	}
	if r.Hold {
		h.Set("X-Amz-Object-Lock-Legal-Hold", "ON")
	}
}

type retentionXML struct {
	XMLName xml.Name `xml:"Retention"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	Mode    string
	Until   string `xml:"RetainUntilDate"`
}

// findWithRetention returns the requested version and its retention. The bucket must have Object Lock.
func (q *request) findWithRetention() (*keyspace.Object, policy.Retained, error) {
	if q.bucket.settings.Lock == nil {
		return nil, policy.Retained{}, apiErrorf("InvalidRequest", "Bucket is missing Object Lock Configuration")
	}
	o, err := q.findRequested()
	if err != nil {
		return nil, policy.Retained{}, err
	}
	r, err := q.retentionOf(o)
	return o, r, err
}

func (q *request) getRetention() error {
	_, r, err := q.findWithRetention()
	if err != nil {
		return err
	}
	if r.Mode == "" {
		return apiErrorf("NoSuchObjectLockConfiguration", "The specified object does not have a ObjectLock configuration")
	}
	return q.replyXML(http.StatusOK, retentionXML{NS: namespace, Mode: strings.ToUpper(string(r.Mode)), Until: xmlTime(r.Until)})
}

func (q *request) putRetention() error {
	var in retentionXML
	readErr := q.readXML(&in)
	if err := q.authorizeWith("s3:PutObjectRetention", q.key, lockKeys(q, in.Mode, in.Until, ""), false); err != nil {
		return err
	}
	if readErr != nil {
		return readErr
	}
	bypass := q.mayBypass(q.key)
	return q.changeRetention(policy.Override{Governance: bypass}, func(old policy.Retained) (r policy.Retained, err error) {
		if in.Mode != "" || in.Until != "" {
			if in.Mode != "GOVERNANCE" && in.Mode != "COMPLIANCE" || in.Until == "" {
				return r, errMalformedXML("give Mode, GOVERNANCE or COMPLIANCE, and RetainUntilDate")
			}
			r, err = q.parseRetention(in.Mode, in.Until)
		}
		if err == nil && old.Mode == policy.Governance && old.Timed(q.opts.Clock.Now()) && r.Mode != old.Mode && !bypass {
			err = apiErrorf("AccessDenied", "The object is under governance retention: changing its mode needs x-amz-bypass-governance-retention")
		}
		r.Hold = old.Hold
		return r, err
	})
}

// versionsLock names the lock for deleting a key's versions or changing their retention. Options.SetRetention replaces
// both the date and the legal hold, so without it one of two concurrent changes would be refused.
func versionsLock(bucket, key string) string { return "versions/" + bucket + "/" + key }

// changeRetention durably updates the retention of the requested version, and replies.
func (q *request) changeRetention(override policy.Override, change func(old policy.Retained) (policy.Retained, error)) error {
	done, err := q.locks.LockContext(q.ctx, versionsLock(q.bucket.name, q.key))
	if err != nil {
		return err
	}
	defer done()
	o, r, err := q.findWithRetention()
	if err == nil {
		r, err = change(r)
	}
	if err == nil {
		err = q.opts.SetRetention(q.ctx, q.bucket.volume, o.Attr.Ino, r, override)
	}
	if err == nil {
		err = q.syncBucket()
	}
	if err != nil {
		return err
	}
	return q.replyEmpty(http.StatusOK)
}

// mayBypass reports whether the request asks to bypass governance retention and is authorized to.
func (q *request) mayBypass(key string) bool {
	return strings.EqualFold(q.r.Header.Get("X-Amz-Bypass-Governance-Retention"), "true") &&
		q.authorize("s3:BypassGovernanceRetention", key) == nil
}

// releaseGovernance clears the governance retention of a version before its deletion, if mayBypass allows it.
// REQUIRES versionsLock.
func (q *request) releaseGovernance(o *keyspace.Object) error {
	if q.bucket.settings.Lock == nil || o.HiddenVersion != nil || !q.mayBypass(o.Key) {
		return nil
	}
	r, err := q.retentionOf(o)
	if err != nil || r.Mode != policy.Governance || r.Hold {
		return err
	}
	return q.opts.SetRetention(q.ctx, q.bucket.volume, o.Attr.Ino, policy.Retained{}, policy.Override{Governance: true})
}

type legalHoldXML struct {
	XMLName xml.Name `xml:"LegalHold"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	Status  string
}

func (q *request) getLegalHold() error {
	_, r, err := q.findWithRetention()
	if err != nil {
		return err
	}
	return q.replyXML(http.StatusOK, legalHoldXML{NS: namespace, Status: map[bool]string{true: "ON", false: "OFF"}[r.Hold]})
}

func (q *request) putLegalHold() error {
	var in legalHoldXML
	readErr := q.readXML(&in)
	if err := q.authorizeWith("s3:PutObjectLegalHold", q.key, lockKeys(q, "", "", in.Status), false); err != nil {
		return err
	}
	if readErr != nil {
		return readErr
	}
	if in.Status != "ON" && in.Status != "OFF" {
		return errMalformedXML("Status is ON or OFF")
	}
	return q.changeRetention(policy.Override{Hold: true}, func(r policy.Retained) (policy.Retained, error) {
		r.Hold, r.SameEnd = in.Status == "ON", r.Mode != ""
		return r, nil
	})
}
