package drives

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// How often a bucket is asked whether it keeps deleted objects, and how long it has to answer.
const (
	versioningInterval = 24 * time.Hour
	versioningRetry    = time.Hour // while it does, or after it gave no answer
	versioningTimeout  = 5 * time.Second
)

// Versioning knows which buckets keep what Strake deletes. Safe for concurrent use.
type Versioning struct {
	t       *Table
	answers map[fsapi.DriveID]versioningAnswer // of open drives; guarded by t.mu
}

// versioningAnswer is what a bucket last said about deleted objects.
type versioningAnswer struct {
	keeps bool
	next  time.Time // when it is asked again
}

func (v *Versioning) last(id fsapi.DriveID) versioningAnswer {
	v.t.mu.Lock()
	defer v.t.mu.Unlock()
	return v.answers[id]
}

// check asks the open buckets that are due.
func (v *Versioning) check(ctx context.Context) {
	for _, rec := range v.t.Buckets() {
		if !v.t.n.Clock.Now().Before(v.last(rec.ID).next) {
			v.ask(ctx, rec.ID)
		}
	}
}

// ask asks a drive, if it is a healthy bucket. A refusal counts as "no": the permission
// to ask is optional.
func (v *Versioning) ask(ctx context.Context, id fsapi.DriveID) {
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
	unanswered := err != nil && !refuses(err)
	if unanswered {
		keeps = v.answers[id].keeps
	}
	pause := versioningInterval
	if keeps || unanswered {
		pause = versioningRetry
	}
	v.answers[id] = versioningAnswer{keeps, t.n.Clock.Now().Add(pause)}
}

const (
	versioningCause  = "the bucket of drive %s has versioning and no lifecycle rule that expires noncurrent versions, so what Strake deletes stays there and is billed"
	versioningAdvice = "add such a rule at the provider, or suspend versioning"
)

// Warning says that a drive's bucket keeps what is deleted, and what to do; "" if that is not known to be so.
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
