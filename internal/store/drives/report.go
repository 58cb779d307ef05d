package drives

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/price"
)

// A bucket report lists the checks that a provider passed or failed, and must be safe to share. It is therefore
// built from fixed strings. Nothing is copied from the URL or from the provider's messages, which may contain
// keys, signatures and account IDs in any form.

// ReportAdded returns the report on a drive that req has just added; nil: it is not at a provider.
func ReportAdded(ctx context.Context, t *Table, id fsapi.DriveID, req api.DriveAdd) *api.BucketReport {
	t.mu.Lock()
	w := t.watched[id]
	t.mu.Unlock()
	if w == nil || !atProvider(req.Path) {
		return nil
	}
	r := newReport(req.Path, len(trialSteps))
	if !hasKeys(req) { // then Add has made no trial
		if err := tryBucket(ctx, req.Path, nil); err != nil {
			return api.ReportOf(err)
		}
	}
	if d, ok := undecorated(w).(*bucket.Drive); ok {
		has, result := d.Has(), map[bool]string{true: "ok", false: "unsupported"}
		r.Checks = append(r.Checks,
			api.BucketCheck{Name: "If-None-Match", Result: result[has.IfAbsent]},
			api.BucketCheck{Name: "If-Match", Result: result[has.IfVersion]},
			api.BucketCheck{Name: "multipart If-None-Match", Result: result[has.IfAbsent && has.Parts]})
	}
	return r
}

// ReportFailure attaches a report to the error of Manager.Add, if a request to a provider has caused it.
func ReportFailure(req api.DriveAdd, err error) error {
	passed := 0
	if hasKeys(req) {
		passed = len(trialSteps)
	}
	return reportStep(req.Path, passed, "open as a drive", err)
}

// ReportStart is ReportFailure for the first requests of a store in a bucket. err may be nil.
func ReportStart(where string, err error) error { return reportStep(where, 0, "open as a store", err) }

func reportStep(where string, passed int, step string, err error) error {
	_, answered := errors.AsType[statusError](err)
	_, local := errors.AsType[*fs.PathError](err)
	silent := !local && (errors.Is(err, fsapi.IO) || errors.Is(err, fsapi.TimedOut))
	if !atProvider(where) || api.ReportOf(err) != nil || !answered && !silent {
		return err
	}
	return api.WithReport(err, newReport(where, passed, failedCheck(step, err)))
}

func hasKeys(req api.DriveAdd) bool { return req.Keys != nil && *req.Keys != api.BucketKeys{} }

func atProvider(where string) bool { return IsURL(where) && !strings.HasPrefix(where, "file:") }

// newReport returns a report that lists trialSteps[:passed] as successful, followed by more.
func newReport(where string, passed int, more ...api.BucketCheck) *api.BucketReport {
	scheme, _ := EndpointHost(where)
	name := "another provider"
	if known, ok := price.ByURL(where); ok {
		name = known.Name
	}
	r := &api.BucketReport{Version: api.Version(), Service: name + " (" + scheme + ")"}
	for _, step := range trialSteps[:passed] {
		r.Checks = append(r.Checks, api.BucketCheck{Name: step.name, Result: "ok"})
	}
	r.Checks = append(r.Checks, more...)
	return r
}

// The errors of all providers have these methods, if there was a response.
type (
	statusError interface {
		error
		HTTPStatusCode() int
	}
	codeError interface {
		error
		ErrorCode() string
	}
)

// errorCode matches error codes such as NoSuchBucket. Keys and IDs do not have that shape.
var errorCode = regexp.MustCompile(`^X?([A-Z][a-z]{1,15}|XML|MD5|SHA256|KMS){1,8}$`)

func failedCheck(name string, err error) api.BucketCheck {
	detail := fsapi.KindOf(err).Error()
	if e, ok := errors.AsType[statusError](err); ok && e.HTTPStatusCode() != 0 {
		detail += fmt.Sprintf(", HTTP %d", e.HTTPStatusCode())
	}
	if e, ok := errors.AsType[codeError](err); ok && errorCode.MatchString(e.ErrorCode()) {
		detail += " " + e.ErrorCode()
	}
	return api.BucketCheck{Name: name, Result: "failed", Detail: detail}
}
