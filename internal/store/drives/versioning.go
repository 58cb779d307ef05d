package drives

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// Intervals and timeout of the query of a bucket's versioning and lifecycle rules.
const (
	versioningInterval = 24 * time.Hour
	versioningRetry    = time.Hour // while there is a warning, or after a failed query
	versioningTimeout  = 5 * time.Second
)

// Versioning detects buckets that keep, and bill for, old versions of deleted objects, and those whose lifecycle rules
// take current objects away. The result is only used for warnings. Safe for concurrent use.
type Versioning struct {
	t      *Table
	states map[fsapi.DriveID]versioningState // of open drives; guarded by t.mu
}

// versioningState is the result of the last query of a bucket.
type versioningState struct {
	keeps  bool
	expiry object.Expiry
	next   time.Time // when the next query is due
}

func (s versioningState) warns() bool { return s.keeps || s.expiry != object.NoExpiry }

func (v *Versioning) last(id fsapi.DriveID) versioningState {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	return v.states[id]
}

// check queries the open buckets that are due.
func (v *Versioning) check(ctx context.Context) {
	for _, rec := range v.t.Buckets() {
		if !v.t.n.Clock.Now().Before(v.last(rec.ID).next) {
			v.query(ctx, rec.ID)
		}
	}
}

// query refreshes the state of a drive, if it is a healthy bucket. A denied request counts as "no warning",
// because the permission for it is optional. Any other failure leaves the previous result in place.
func (v *Versioning) query(ctx context.Context, id fsapi.DriveID) {
	t := v.t
	w := t.Get(id).Watch
	if !Healthy(w) {
		return
	}
	b, ok := undecorated(w).(*bucket.Drive)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, versioningTimeout)
	defer cancel()
	expiry, expiryErr := b.Expiry(ctx)
	keeps, keepsErr := b.KeepsDeleted(ctx, blob.SegmentPrefix)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.watched[id] != w {
		return // it was closed meanwhile
	}
	answered := func(err error) bool { return err == nil || refuses(err) || errors.Is(err, object.ErrRejected) }
	state := v.states[id]
	if answered(expiryErr) {
		state.expiry = expiry
	}
	if answered(keepsErr) {
		state.keeps = keeps
	}
	pause := versioningInterval
	if state.warns() || !answered(expiryErr) || !answered(keepsErr) {
		pause = versioningRetry
	}
	state.next = t.n.Clock.Now().Add(pause)
	v.states[id] = state
}

// problemsOf returns what is known to be wrong with the settings of a drive's bucket, the worst first.
func (v *Versioning) problemsOf(id fsapi.DriveID) (out []problem.Problem) {
	rec, _ := v.t.Record(id)
	add := func(kind string, level problem.Level, cause, advice string) {
		cause = "the bucket of drive " + rec.Name + " has " + cause
		out = append(out, problem.New(kind, level, rec.Name, "%s: %s", cause, advice).WithText("%s", cause).
			WithAdvice("%s Then %s checks again.", problem.Sentence(advice), shell.Inline("strake drive show %s", rec.Name)))
	}
	const kindExpires, removeRule = "bucket_expires_objects", "remove that rule at the provider, or limit it to another prefix"
	state := v.last(id)
	switch state.expiry {
	case object.Deletes:
		add(kindExpires, problem.Critical, "a lifecycle rule that deletes current objects, which destroys the copies there", removeRule)
	case object.Archives:
		add(kindExpires, problem.Warning, "a lifecycle rule that archives current objects, which makes the copies there unreadable", removeRule)
	}
	if state.keeps {
		add("bucket_keeps_deleted", problem.Warning,
			"versioning and no lifecycle rule that expires noncurrent versions, so what Strake deletes stays there and is billed",
			"add such a rule at the provider, or suspend versioning")
	}
	return out
}

// Warning returns the warnings about the settings of a drive's bucket, with advice, or "".
func (v *Versioning) Warning(id fsapi.DriveID) (text string) {
	for _, p := range v.problemsOf(id) {
		text = problem.Lines(text, p.Line)
	}
	return text
}

func (v *Versioning) problems() (out []problem.Problem) {
	for _, rec := range v.t.Buckets() {
		out = append(out, v.problemsOf(rec.ID)...)
	}
	slices.SortStableFunc(out, func(a, b problem.Problem) int { return strings.Compare(a.Subject, b.Subject) })
	return out
}
