package drives

import (
	"context"
	"errors"
	"fmt"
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

// Intervals and timeout of the query whether a bucket keeps deleted objects.
const (
	versioningInterval = 24 * time.Hour
	versioningRetry    = time.Hour // while it keeps them, or after a failed query
	versioningTimeout  = 5 * time.Second
)

// Versioning detects buckets that keep, and bill for, old versions of deleted objects. The result is only used
// for warnings. Safe for concurrent use.
type Versioning struct {
	t      *Table
	states map[fsapi.DriveID]versioningState // of open drives; guarded by t.mu
}

// versioningState is the result of the last query of a bucket.
type versioningState struct {
	keeps bool
	next  time.Time // when the next query is due
}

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

// query refreshes the state of a drive, if it is a healthy bucket. A denied request counts as "keeps nothing",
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
	keeps, err := b.KeepsDeleted(ctx, blob.SegmentPrefix)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.watched[id] != w {
		return // it was closed meanwhile
	}
	unanswered := err != nil && !refuses(err) && !errors.Is(err, object.ErrRejected)
	if unanswered {
		keeps = v.states[id].keeps
	}
	pause := versioningInterval
	if keeps || unanswered {
		pause = versioningRetry
	}
	v.states[id] = versioningState{keeps, t.n.Clock.Now().Add(pause)}
}

const (
	versioningCause = "the bucket of drive %s has versioning and no lifecycle rule that expires noncurrent versions, " +
		"so what Strake deletes stays there and is billed"
	versioningAdvice = "add such a rule at the provider, or suspend versioning"
)

// Warning returns a warning with advice if a drive's bucket is known to keep deleted objects, and otherwise "".
func (v *Versioning) Warning(id fsapi.DriveID) string {
	if !v.last(id).keeps {
		return ""
	}
	rec, _ := v.t.Record(id)
	return fmt.Sprintf(versioningCause+": %s", rec.Name, versioningAdvice)
}

func (v *Versioning) problems() (out []problem.Problem) {
	for _, rec := range v.t.Buckets() {
		if line := v.Warning(rec.ID); line != "" {
			out = append(out, problem.New("bucket_keeps_deleted", problem.Warning, rec.Name, "%s", line).
				WithText(versioningCause, rec.Name).
				WithAdvice("%s Then %s checks again.", problem.Sentence(versioningAdvice), shell.Inline("strake drive show %s", rec.Name)))
		}
	}
	slices.SortFunc(out, func(a, b problem.Problem) int { return strings.Compare(a.Subject, b.Subject) })
	return out
}
