package sigv4

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha1" // HMAC-SHA-1 is not broken, and old forms have it
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Algorithm is the only supported version 4 signing algorithm.
const Algorithm = "AWS4-HMAC-SHA256"

// Special values that X-Amz-Content-Sha256 can have in place of a hash.
const (
	UnsignedPayload           = "UNSIGNED-PAYLOAD"
	SignedChunks              = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	SignedChunksWithTrailer   = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
	UnsignedChunksWithTrailer = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
)

const (
	dateForm = "20060102T150405Z"
	dayForm  = "20060102"
	// MaxSkew is how far the clocks of a client and a server may be apart.
	MaxSkew = 15 * time.Minute
	// MaxExpires is the maximum lifetime of a version 4 presigned URL.
	MaxExpires = 7 * 24 * time.Hour
)

// Error is an authentication failure with its S3 error code.
type Error struct {
	Code    string
	Message string
}

// Error implements error.
func (e *Error) Error() string { return e.Message }

func refuse(code, format string, args ...any) error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// Signature holds a request's authentication parameters. They are untrusted until Verify has succeeded.
type Signature struct {
	AccessKey string
	Token     string        // of temporary credentials
	Time      time.Time     // signing time; for version 2, the expiry time
	Expires   time.Duration // of a presigned URL; 0: signed in headers
	Presigned bool
	// Payload is the hexadecimal SHA-256 of the body, or a special value such as UnsignedPayload. STS requests
	// may omit it, and the caller must then set it before Verify.
	Payload string
	// Bucket must be set before Verify for a virtual-hosted request, because version 2 signs the bucket name.
	Bucket string
	// Keys is an optional cache of signing keys, which the caller sets before Verify.
	Keys *Keys

	v2                   bool // signature version 2
	day, region, service string
	headers              []string // names of the signed headers, in lower case
	signature            string
	key                  *signingKey // set by Verify
	stamp                string      // Time in dateForm; set by Verify
}

// Parse extracts the signature of r without verifying it. It returns nil for an anonymous request.
func Parse(r *http.Request) (*Signature, error) {
	q := r.URL.Query()
	auth := r.Header.Get("Authorization")
	switch {
	case q.Has("X-Amz-Algorithm") && auth != "":
		return nil, refuse("InvalidArgument", "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, "+
			"Signature query string parameter or the Authorization header should be specified")
	case q.Has("X-Amz-Algorithm"):
		return parseQuery(r, q)
	case strings.HasPrefix(auth, Algorithm):
		return parseHeader(r, auth)
	case auth == "" && q.Has("Signature") && q.Has("AWSAccessKeyId"):
		return parseV2(r, q)
	case auth != "":
		return nil, refuse("InvalidRequest", "The authorization mechanism you have provided is not supported. Please use %s.", Algorithm)
	}
	return nil, nil // an anonymous request
}

func parseHeader(r *http.Request, auth string) (*Signature, error) {
	s := &Signature{Token: r.Header.Get("X-Amz-Security-Token"), Payload: r.Header.Get("X-Amz-Content-Sha256")}
	var credential, headers string
	for part := range strings.SplitSeq(strings.TrimPrefix(auth, Algorithm), ",") {
		switch name, value, _ := strings.Cut(strings.TrimSpace(part), "="); name {
		case "Credential":
			credential = value
		case "SignedHeaders":
			headers = value
		case "Signature":
			s.signature = value
		}
	}
	if credential == "" || headers == "" || s.signature == "" {
		return nil, refuse("AuthorizationHeaderMalformed", "The authorization header is malformed; it needs Credential, SignedHeaders and Signature.")
	}
	if err := s.parseCredential(credential, "AuthorizationHeaderMalformed"); err != nil {
		return nil, err
	}
	s.headers = strings.Split(strings.ToLower(headers), ";")
	date := r.Header.Get("X-Amz-Date")
	var err error
	if s.Time, err = time.Parse(dateForm, date); err != nil {
		if s.Time, err = parseDate(r.Header.Get("Date")); err != nil {
			return nil, refuse("AccessDenied", "AWS authentication requires a valid Date or x-amz-date header")
		}
	}
	if s.Payload == "" && s.service == "s3" {
		return nil, refuse("InvalidRequest", "Missing required header for this request: x-amz-content-sha256")
	}
	return s, nil
}

func parseQuery(r *http.Request, q url.Values) (*Signature, error) {
	const bad = "AuthorizationQueryParametersError"
	s := &Signature{Presigned: true, Token: q.Get("X-Amz-Security-Token"), Payload: UnsignedPayload}
	if q.Get("X-Amz-Algorithm") != Algorithm {
		return nil, refuse(bad, "X-Amz-Algorithm only supports %q", Algorithm)
	}
	for _, name := range []string{"X-Amz-Credential", "X-Amz-Signature", "X-Amz-Date", "X-Amz-SignedHeaders", "X-Amz-Expires"} {
		if q.Get(name) == "" {
			return nil, refuse(bad, "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, "+
				"X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.")
		}
	}
	if err := s.parseCredential(q.Get("X-Amz-Credential"), bad); err != nil {
		return nil, err
	}
	var err error
	if s.Time, err = time.Parse(dateForm, q.Get("X-Amz-Date")); err != nil {
		return nil, refuse(bad, "X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"")
	}
	seconds, err := strconv.ParseInt(q.Get("X-Amz-Expires"), 10, 64)
	switch {
	case err != nil:
		return nil, refuse(bad, "X-Amz-Expires should be a number")
	case seconds < 0:
		return nil, refuse(bad, "X-Amz-Expires must be non-negative")
	case seconds > int64(MaxExpires/time.Second):
		return nil, refuse(bad, "X-Amz-Expires must be less than a week (in seconds) that is %d", int64(MaxExpires/time.Second))
	}
	s.Expires = time.Duration(seconds) * time.Second
	s.headers, s.signature = strings.Split(strings.ToLower(q.Get("X-Amz-SignedHeaders")), ";"), q.Get("X-Amz-Signature")
	if p := r.Header.Get("X-Amz-Content-Sha256"); p != "" {
		s.Payload = p
	}
	return s, nil
}

// parseCredential parses KEY/DAY/REGION/SERVICE/aws4_request. The access key ID may contain slashes.
func (s *Signature) parseCredential(credential, code string) error {
	parts := strings.Split(credential, "/")
	n := len(parts)
	if n < 5 || parts[n-1] != "aws4_request" {
		return refuse(code, "The Credential is malformed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".")
	}
	s.AccessKey = strings.Join(parts[:n-4], "/")
	s.day, s.region, s.service = parts[n-4], parts[n-3], parts[n-2]
	if _, err := time.Parse(dayForm, s.day); err != nil {
		return refuse(code, "Invalid credential date %q. This date is not in the form \"yyyyMMdd\".", s.day)
	}
	if s.service != "s3" && s.service != "sts" {
		return refuse(code, "incorrect service %q. This endpoint belongs to \"s3\".", s.service)
	}
	return nil
}

// Verify checks the signature against the access key's secret, and the request time against now. It does not
// read the body: the signature covers s.Payload, and the caller must check that the body matches it.
func (s *Signature) Verify(r *http.Request, secret string, now time.Time) error {
	var known bool
	// Version 2 needs the key too, because its body may claim to have signed chunks.
	s.key, known = s.Keys.derive(s.AccessKey, keySource{secret, s.day, s.region, s.service})
	if s.v2 {
		return s.verifyV2(r, secret, now)
	}
	s.stamp = s.Time.UTC().Format(dateForm)
	if err := s.checkTime(now); err != nil {
		return err
	}
	if err := s.checkSignedHeaders(r); err != nil {
		return err
	}
	if !s.matches(r, byName) && !s.matches(r, byNameAlone) && !s.matchesWithExpect(r) {
		return refuse("SignatureDoesNotMatch",
			"The request signature we calculated does not match the signature you provided. Check your key and signing method.")
	}
	if !known {
		s.Keys.keep(s.AccessKey, s.key)
	}
	return nil
}

// matches reports whether the signature is valid when the query parameters are sorted by order.
func (s *Signature) matches(r *http.Request, order func(a, b string) int) bool {
	want := s.sign(Algorithm, hashed(s.appendCanonical(make([]byte, 0, 512), r, order)))
	return hmac.Equal([]byte(want), []byte(s.signature))
}

// matchesWithExpect reports whether the signature is valid with an Expect header that was removed on the way, as proxies and
// Go's HTTP/2 server do. Version 1 of Amazon's SDK for Go signs that header when it retries a large upload.
func (s *Signature) matchesWithExpect(r *http.Request) bool {
	if !slices.Contains(s.headers, "expect") || r.Header.Get("Expect") != "" {
		return false
	}
	sent := r.Clone(r.Context())
	return slices.ContainsFunc([]string{"100-continue", "100-Continue"}, func(value string) bool {
		sent.Header.Set("Expect", value)
		return s.matches(sent, byName)
	})
}

func (s *Signature) checkTime(now time.Time) error {
	if day, _, _ := strings.Cut(s.stamp, "T"); day != s.day {
		return refuse("SignatureDoesNotMatch", "The day of the credential is not that of the request.")
	}
	if s.Presigned {
		if now.After(s.Time.Add(s.Expires)) {
			return refuse("AccessDenied", "Request has expired")
		}
		if s.Time.After(now.Add(MaxSkew)) {
			return refuse("AccessDenied", "Request is not valid yet")
		}
		return nil
	}
	if d := now.Sub(s.Time); d > MaxSkew || d < -MaxSkew {
		return refuse("RequestTimeTooSkewed", "The difference between the request time and the current time is too large.")
	}
	return nil
}

// checkSignedHeaders requires Host and the x-amz-* headers to be signed, so that no third party can add one.
func (s *Signature) checkSignedHeaders(r *http.Request) error {
	const prefix = "x-amz-"
	if !slices.Contains(s.headers, "host") {
		return refuse("AccessDenied", "There were headers present in the request which were not signed: host")
	}
	for name := range r.Header {
		if len(name) < len(prefix) || !strings.EqualFold(name[:len(prefix)], prefix) {
			continue
		}
		low := strings.ToLower(name)
		exempt := s.Presigned && low == "x-amz-content-sha256"
		if !slices.Contains(s.headers, low) && !exempt {
			return refuse("AccessDenied", "There were headers present in the request which were not signed: %s", low)
		}
	}
	return nil
}

// appendCanonical adds the canonical request.
func (s *Signature) appendCanonical(b []byte, r *http.Request, order func(a, b string) int) []byte {
	b = appendAll(b, r.Method, "\n", Escape(r.URL.Path, true), "\n", s.canonicalQuery(r.URL.RawQuery, order), "\n")
	for _, name := range s.headers {
		b = appendAll(b, name, ":", headerValue(r, name), "\n")
	}
	return appendAll(b, "\n", strings.Join(s.headers, ";"), "\n", s.Payload)
}

func appendAll(b []byte, texts ...string) []byte {
	for _, t := range texts {
		b = append(b, t...)
	}
	return b
}

func (s *Signature) canonicalQuery(raw string, order func(a, b string) int) string {
	var pairs []string
	for pair := range strings.SplitSeq(raw, "&") {
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		name, value = unescape(name), unescape(value)
		if s.Presigned && name == "X-Amz-Signature" {
			continue
		}
		pairs = append(pairs, Escape(name, false)+"="+Escape(value, false))
	}
	slices.SortStableFunc(pairs, order)
	return strings.Join(pairs, "&")
}

// byName orders NAME=VALUE pairs by name and then value. Comparing whole strings would put v2=1 before v=1.
func byName(a, b string) int {
	aName, aValue, _ := strings.Cut(a, "=")
	bName, bValue, _ := strings.Cut(b, "=")
	return cmp.Or(strings.Compare(aName, bName), strings.Compare(aValue, bValue))
}

// byNameAlone is the order of MinIO's clients, which do not sort the values of a repeated parameter.
func byNameAlone(a, b string) int {
	aName, _, _ := strings.Cut(a, "=")
	bName, _, _ := strings.Cut(b, "=")
	return strings.Compare(aName, bName)
}

// parseDate reads a Date header. Python writes its zone as -0000, which HTTP does not have.
func parseDate(text string) (time.Time, error) {
	if t, err := time.Parse(time.RFC1123Z, text); err == nil {
		return t, nil
	}
	return http.ParseTime(text)
}

func unescape(s string) string {
	if u, err := url.QueryUnescape(s); err == nil {
		return u
	}
	return s
}

func headerValue(r *http.Request, name string) string {
	values := r.Header.Values(name)
	switch {
	case name == "host":
		values = []string{r.Host}
	case name == "content-length" && len(values) == 0:
		values = []string{strconv.FormatInt(r.ContentLength, 10)}
	}
	if len(values) == 1 && !strings.ContainsFunc(values[0], unicode.IsSpace) {
		return values[0]
	}
	clean := make([]string, len(values))
	for i, v := range values {
		clean[i] = strings.Join(strings.Fields(v), " ")
	}
	return strings.Join(clean, ",")
}

// sign builds the string to sign from the algorithm, time, credential scope and rest, and returns its
// signature.
func (s *Signature) sign(kind string, rest ...string) string {
	text := appendAll(make([]byte, 0, 160), kind, "\n", s.stamp, "\n", s.day, "/", s.region, "/", s.service, "/aws4_request\n")
	return s.key.sign(appendAll(text, strings.Join(rest, "\n")))
}

// PolicySignature returns the signature of a POST form's Base64 policy. credential is its x-amz-credential.
func PolicySignature(secret, credential, policy string) (string, error) {
	var s Signature
	if err := s.parseCredential(credential, "AuthorizationHeaderMalformed"); err != nil {
		return "", err
	}
	return hex.EncodeToString(mac(deriveKey(secret, s.day, s.region, s.service), policy)), nil
}

// SignV2 returns the version 2 signature, a Base64 HMAC-SHA1, of a POST policy or string to sign.
func SignV2(secret, policy string) string {
	h := hmac.New(sha1.New, []byte(secret))
	h.Write([]byte(policy))
	return base64.StdEncoding.EncodeToString(h.Sum(nil))
}

// KeyOf returns the access key ID in a credential of the form KEY/DAY/REGION/SERVICE/aws4_request.
func KeyOf(credential string) (string, error) {
	var s Signature
	err := s.parseCredential(credential, "AuthorizationHeaderMalformed")
	return s.AccessKey, err
}

func deriveKey(secret, day, region, service string) []byte {
	k := mac([]byte("AWS4"+secret), day)
	return mac(mac(mac(k, region), service), "aws4_request")
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func hashed(b []byte) string {
	h := sha256.Sum256(b)
	return hex.EncodeToString(h[:])
}

// Escape implements the specification's UriEncode: it percent-encodes all bytes except letters, digits and
// "-._~". If slashes is set, it also preserves "/".
func Escape(s string, slashes bool) string {
	const digits = "0123456789ABCDEF"
	var b strings.Builder
	b.Grow(len(s))
	for i := range len(s) {
		c := s[i]
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', strings.IndexByte("-._~", c) >= 0, slashes && c == '/':
			b.WriteByte(c)
		default:
			b.WriteByte('%')
			b.WriteByte(digits[c>>4])
			b.WriteByte(digits[c&15])
		}
	}
	return b.String()
}
