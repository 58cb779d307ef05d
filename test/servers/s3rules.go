package servers

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Refuse answers as S3 tells an error.
func Refuse(w http.ResponseWriter, status int, code, message string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>%s</Code><Message>%s</Message></Error>", code, message)
}

// Request kinds of S3, as far as rules need them.

// DeletesMany reports whether a request is DeleteObjects.
func DeletesMany(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("delete")
}

// Lists reports whether a request lists objects.
func Lists(r *http.Request) bool {
	q := r.URL.Query()
	return r.Method == http.MethodGet && strings.Count(strings.Trim(r.URL.Path, "/"), "/") == 0 && !q.Has("uploads")
}

// Reads reports whether a request reads an object.
func Reads(r *http.Request) bool { return r.Method == http.MethodGet && !Lists(r) }

// Completes reports whether a request is CompleteMultipartUpload.
func Completes(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

// First lets rule see the first n requests of a kind, and no other.
func First(n int64, kind func(*http.Request) bool, rule Rule) Rule {
	var seen atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if kind(r) && seen.Add(1) <= n {
			rule(w, r, next)
			return
		}
		next.ServeHTTP(w, r)
	}
}

// When lets rule see requests of a kind, and no other.
func When(kind func(*http.Request) bool, rule Rule) Rule { return First(1<<62, kind, rule) }

// Answer refuses with an error of S3.
func Answer(status int, code, message string) Rule {
	return func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, r.Body) // else the client may see no answer
		Refuse(w, status, code, message)
	}
}

// After lets a request take place and answers with an error of S3.
func After(status int, code, message string) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		next.ServeHTTP(httptest.NewRecorder(), r)
		Refuse(w, status, code, message)
	}
}

// WantsContentMD5 is a service that takes DeleteObjects with Content-MD5 only, as
// Alibaba's, Oracle's, and MinIO's and Ceph's older versions do.
func WantsContentMD5(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if DeletesMany(r) && r.Header.Get("Content-Md5") == "" {
		Refuse(w, http.StatusBadRequest, "MissingContentMD5", "Missing required header for this request: Content-Md5.")
		return
	}
	next.ServeHTTP(w, r)
}

// WantsChecksum is a service that takes DeleteObjects with a newer checksum only, as
// Amazon's directory buckets do.
func WantsChecksum(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if DeletesMany(r) && (r.Header.Get("Content-Md5") != "" || r.Header.Get("X-Amz-Checksum-Crc32") == "") {
		Refuse(w, http.StatusBadRequest, "InvalidRequest", "Missing required header for this request: x-amz-checksum-*")
		return
	}
	next.ServeHTTP(w, r)
}

// TakesNoChecksums is a service that refuses the newer checksums, in headers and in
// trailers, as Backblaze's does.
func TakesNoChecksums(w http.ResponseWriter, r *http.Request, next http.Handler) {
	for name := range r.Header {
		if strings.HasPrefix(name, "X-Amz-Checksum") || strings.HasPrefix(name, "X-Amz-Sdk-Checksum") || name == "X-Amz-Trailer" {
			_, _ = io.Copy(io.Discard, r.Body)
			Refuse(w, http.StatusBadRequest, "InvalidArgument", "Unsupported header '"+strings.ToLower(name)+"' received for this API call.")
			return
		}
	}
	next.ServeHTTP(w, r)
}

// TakesNoConditions is a service that has not implemented conditional writes and says
// so, as Backblaze's does.
func TakesNoConditions(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead && (r.Header.Get("If-Match") != "" || r.Header.Get("If-None-Match") != "") {
		_, _ = io.Copy(io.Discard, r.Body)
		Refuse(w, http.StatusNotImplemented, "NotImplemented", "A header you provided implies functionality that is not implemented.")
		return
	}
	next.ServeHTTP(w, r)
}

// InRegion is a service that takes requests signed for one region only and names it in the
// text of the refusal, as Garage's and MinIO's do.
func InRegion(region string) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if !strings.Contains(r.Header.Get("Authorization"), "/"+region+"/s3/") {
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(http.StatusBadRequest)
			if r.Method != http.MethodHead {
				fmt.Fprintf(w, "<Error><Code>AuthorizationHeaderMalformed</Code><Message>unexpected scope</Message><Region>%s</Region></Error>", region)
			}
			return
		}
		next.ServeHTTP(w, r)
	}
}

// BucketsAreHosts is a service that wants a bucket's name in the host's, as Alibaba's does.
func BucketsAreHosts(w http.ResponseWriter, r *http.Request, next http.Handler) {
	bucket, service, _ := strings.Cut(r.Host, ".")
	if !strings.Contains(service, ".") {
		_, _ = io.Copy(io.Discard, r.Body)
		Refuse(w, http.StatusForbidden, "SecondLevelDomainForbidden", "Please use virtual hosted style to access.")
		return
	}
	r.URL.Path = "/" + bucket + r.URL.Path
	next.ServeHTTP(w, r)
}

// SignsNoAcceptEncoding is a service whose own proxy changes Accept-Encoding, so that
// a signature which covers it is never right, as Google's is.
func SignsNoAcceptEncoding(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if strings.Contains(r.Header.Get("Authorization"), "accept-encoding") {
		_, _ = io.Copy(io.Discard, r.Body)
		Refuse(w, http.StatusForbidden, "SignatureDoesNotMatch", "Access denied.")
		return
	}
	next.ServeHTTP(w, r)
}

// Ahead is a service whose clock is ahead of this machine's, and which refuses
// requests that are signed more than a quarter of an hour off.
func Ahead(by time.Duration) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		now := time.Now().Add(by)
		signed, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
		if off := now.Sub(signed); err != nil || off.Abs() > 15*time.Minute {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
			Refuse(w, http.StatusForbidden, "RequestTimeTooSkewed", "The difference between the request time and the current time is too large.")
			return
		}
		next.ServeHTTP(dated{w, now}, r)
	}
}

// dated is an answer with another Date.
type dated struct {
	http.ResponseWriter
	now time.Time
}

// WriteHeader implements http.ResponseWriter.
func (d dated) WriteHeader(status int) {
	d.Header().Set("Date", d.now.UTC().Format(http.TimeFormat))
	d.ResponseWriter.WriteHeader(status)
}

// IgnoresRange answers with the whole object whatever part was asked for, as some
// proxies and caches do.
func IgnoresRange(w http.ResponseWriter, r *http.Request, next http.Handler) {
	r.Header.Del("Range")
	next.ServeHTTP(w, r)
}

// OtherRange answers with a part that begins elsewhere, and says so.
func OtherRange(by int64) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		var first, last int64
		if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err == nil {
			r.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", max(first+by, 0), last+by))
		}
		next.ServeHTTP(w, r)
	}
}

// CutsBodies breaks the connection in the midst of an object.
func CutsBodies(w http.ResponseWriter, r *http.Request, next http.Handler) {
	got := recorded(r, next)
	copyHeader(w, got)
	w.Header().Set("Connection", "close") // or after an answer without a body, the next request may fail
	w.WriteHeader(got.Code)
	_, _ = w.Write(got.Body.Bytes()[:got.Body.Len()/2])
	_ = http.NewResponseController(w).Flush() // that something arrives
	panic(http.ErrAbortHandler)
}

// Header changes the header of every answer.
func Header(change func(http.Header)) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		next.ServeHTTP(changed{w, change}, r)
	}
}

type changed struct {
	http.ResponseWriter
	change func(http.Header)
}

// WriteHeader implements http.ResponseWriter.
func (c changed) WriteHeader(status int) {
	c.change(c.Header())
	c.ResponseWriter.WriteHeader(status)
}

// Listing changes the text of every listing.
func Listing(change func(r *http.Request, text string) string) Rule {
	return When(Lists, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		got := recorded(r, next)
		text := change(r, got.Body.String())
		copyHeader(w, got)
		w.Header().Set("Content-Length", strconv.Itoa(len(text)))
		w.WriteHeader(got.Code)
		_, _ = io.WriteString(w, text)
	})
}

// Without removes an element of XML that has only text.
func Without(name string) func(*http.Request, string) string {
	element := regexp.MustCompile("<" + name + ">[^<]*</" + name + ">")
	return func(_ *http.Request, text string) string { return element.ReplaceAllString(text, "") }
}

// recorded is the answer of next.
func recorded(r *http.Request, next http.Handler) *httptest.ResponseRecorder {
	r.Header.Del("Expect") // the recorder would keep the status 100
	got := httptest.NewRecorder()
	next.ServeHTTP(got, r)
	return got
}

func copyHeader(w http.ResponseWriter, from *httptest.ResponseRecorder) {
	for name, values := range from.Header() {
		w.Header()[name] = values
	}
}

// Archived has every object of a key that contains part in an archive, from which it
// cannot be read before it was restored.
func Archived(part string, restored *atomic.Bool) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if Reads(r) && strings.Contains(r.URL.Path, part) && !restored.Load() {
			Refuse(w, http.StatusForbidden, "InvalidObjectState", "The operation is not valid for the object's storage class")
			return
		}
		next.ServeHTTP(w, r)
	}
}
