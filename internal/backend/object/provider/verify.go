package provider

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxDocument limits a response body that is read into memory, in bytes. It allows for a listing of 1000 escaped keys of
// 1024 bytes with their attributes.
const maxDocument = 16 << 20

// Response is an HTTP response that may come from the service, or from anything on the way to it.
type Response struct {
	*http.Response
	text []byte // nil until Text is called
	err  error  // of reading text
}

// Text returns the first 16 MiB of the body, which remain readable. If the body breaks off, the request fails.
func (r *Response) Text() []byte {
	if r.text == nil {
		r.text, r.err = io.ReadAll(io.LimitReader(r.Body, maxDocument))
		r.Body.Close()
		r.Body = io.NopCloser(bytes.NewReader(r.text))
	}
	return r.text
}

// Has reports whether a header is present and not empty.
func (r *Response) Has(header string) bool { return r.Header.Get(header) != "" }

// IsHTML reports whether a header declares its body to be a web page.
func IsHTML(h http.Header) bool {
	return strings.Contains(strings.ToLower(h.Get("Content-Type")), "html")
}

// NewClient returns the HTTP client of an API. It paces request bodies, and follows no redirect. It returns a response only
// if verify finds proof in it that the service has answered this kind of request, and otherwise an *UnverifiedError (D35).
// So it does for a response from a cache, whose proofs are out of date. That guards against misconfigured proxies and captive
// portals; against forgery there is only TLS. verify is called concurrently.
func NewClient(t *http.Transport, verify func(*Response) bool) *http.Client {
	return &http.Client{
		Transport:     verifyingTransport{t, verify},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

type verifyingTransport struct {
	*http.Transport
	verify func(*Response) bool
}

// RoundTrip implements http.RoundTripper.
func (t verifyingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	paced := *req
	PaceRequest(&paced)
	reads := req.Method == http.MethodGet || req.Method == http.MethodHead
	if reads { // a write would store the header with the object
		paced.Header = req.Header.Clone()
		paced.Header.Set("Cache-Control", "no-cache")
	}
	sent := time.Now()
	resp, err := t.Transport.RoundTrip(&paced)
	if err != nil {
		return nil, err
	}
	if reads && predates(resp.Header, sent) {
		resp.Body.Close()
		return nil, &UnverifiedError{resp.StatusCode, resp.Header, "it comes from a cache: turn the proxy's caching off for this bucket"}
	}
	r := &Response{Response: resp}
	switch verified := t.verify(r); {
	case r.err != nil:
		return nil, truncatedError(r.err)
	case !verified:
		resp.Body.Close()
		return nil, Unverified(resp)
	}
	return resp, nil
}

// predates reports whether a cache had a response before its request was sent. Some proxies also give an Age to a response
// that they only pass on: the time that it took, in whole seconds (RFC 9111, section 4.2.3).
func predates(h http.Header, sent time.Time) bool {
	age, err := strconv.ParseFloat(h.Get("Age"), 64)
	return err == nil && age > time.Since(sent).Seconds()+1
}

// UnverifiedError is a response without proof that it comes from the service. Whatever its status, it is an outage, and the
// outcome of the request is unknown.
type UnverifiedError struct {
	status int
	header http.Header
	advice string
}

// Unverified returns the *UnverifiedError for a response. It does not touch the body.
func Unverified(resp *http.Response) error {
	e := &UnverifiedError{resp.StatusCode, resp.Header, "check the proxy and the endpoint"}
	if to, err := resp.Location(); err == nil && e.status/100 == 3 { // its path and query may hold a token
		e.advice = "it redirects to " + to.Scheme + "://" + to.Host + ": " + e.advice
	} else if e.status == http.StatusRequestEntityTooLarge {
		e.advice = TooBigText
	}
	return e
}

// Error implements error.
func (e *UnverifiedError) Error() string {
	return fmt.Sprintf("the answer (%d %s) is not from the storage service: %s", e.status, http.StatusText(e.status), e.advice)
}

// Unwrap returns the fsapi.Kind, with the retry delay that the response has requested.
func (e *UnverifiedError) Unwrap() error {
	kind := KindOfStatus(e.status)
	if kind != fsapi.Busy && kind != fsapi.TimedOut {
		kind = fsapi.IO
	}
	return WithRetryAfter(kind, e.status, e.header)
}

// HTTPStatusCode returns the status, under the name that S3's errors use.
func (e *UnverifiedError) HTTPStatusCode() int { return e.status }

// Inconclusive reports whether err is an unverified response that does not ask to try later. Some services give no proof
// with some of their responses, so a request of another kind may settle the matter.
func Inconclusive(err error) bool {
	e, ok := errors.AsType[*UnverifiedError](err)
	return ok && !tryLater(e.status)
}

// lacksReceipt reports whether err is an unverified response that claims success.
func lacksReceipt(err error) bool {
	e, ok := errors.AsType[*UnverifiedError](err)
	return ok && e.status < http.StatusMultipleChoices
}

// Classified returns the error with an fsapi.Kind that an HTTP client or SDK has wrapped in err, such as that of an
// unverified response or a failed renewal. It returns nil if there is none.
func Classified(err error) error {
	if e, ok := errors.AsType[*UnverifiedError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*fsapi.Error](err); ok {
		return e
	}
	return nil
}
