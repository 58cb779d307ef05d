package api

import (
	"errors"
	"fmt"
	"strings"
)

// BucketReport is the result of testing a bucket. It can be published: it holds no names, addresses, keys or messages of
// the provider.
type BucketReport struct {
	Version string        `json:"version"` // of the server
	Service string        `json:"service"` // the provider, if it is known, and the protocol
	Checks  []BucketCheck `json:"checks"`  // in the order in which they ran
}

// BucketCheck is one line of a BucketReport.
type BucketCheck struct {
	Name   string `json:"name"`
	Result string `json:"result"`           // ok, unsupported or failed
	Detail string `json:"detail,omitempty"` // of a failure: its kind, the HTTP status and the provider's error code
}

// Text returns the report as lines for people, without a final newline. It is empty for nil.
func (r *BucketReport) Text() string {
	if r == nil {
		return ""
	}
	lines := []string{"Bucket test (these lines hold no names or keys; paste them into a bug report):"}
	for _, c := range append([]BucketCheck{{Name: "strake", Result: r.Version}, {Name: "service", Result: r.Service}}, r.Checks...) {
		lines = append(lines, strings.TrimSuffix(fmt.Sprintf("  %-24s %s: %s", c.Name, c.Result, c.Detail), ": "))
	}
	return strings.Join(lines, "\n")
}

type reportError struct {
	error
	report *BucketReport
}

func (e reportError) Unwrap() error { return e.error }

// WithReport attaches a report to err, whose text and kind stay. It returns err if either is nil.
func WithReport(err error, r *BucketReport) error {
	if err == nil || r == nil {
		return err
	}
	return reportError{err, r}
}

// ReportOf returns the report that WithReport has attached to err, or nil.
func ReportOf(err error) *BucketReport {
	e, _ := errors.AsType[reportError](err)
	return e.report
}
