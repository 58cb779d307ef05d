package sigv4

import (
	"crypto/hmac"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// v2SignedParams returns the query parameters that Signature Version 2 covers, besides x-amz-*.
func v2SignedParams() []string {
	return []string{
		"acl", "cors", "delete", "lifecycle", "location", "logging", "notification", "object-lock", "partNumber", "policy", "requestPayment",
		"response-cache-control", "response-content-disposition", "response-content-encoding", "response-content-language",
		"response-content-type", "response-expires",
		"tagging", "uploadId", "uploads", "versionId", "versioning", "versions", "website",
	}
}

// parseV2 parses a URL presigned with Signature Version 2, which some libraries still use by default (Amazon S3
// API Reference, "Query string request authentication alternative").
func parseV2(r *http.Request, q url.Values) (*Signature, error) {
	end, err := strconv.ParseInt(q.Get("Expires"), 10, 64)
	if err != nil {
		return nil, refuse("AccessDenied", "Invalid date (should be seconds since epoch): %q", q.Get("Expires"))
	}
	s := &Signature{
		AccessKey: q.Get("AWSAccessKeyId"), Token: q.Get("x-amz-security-token"), Time: time.Unix(end, 0), Presigned: true, Payload: UnsignedPayload,
		v2: true, signature: q.Get("Signature"),
	}
	if p := r.Header.Get("X-Amz-Content-Sha256"); p != "" {
		s.Payload = p
	}
	return s, nil
}

// Version returns the value of the policy condition key s3:signatureversion.
func (s *Signature) Version() string {
	if s.v2 {
		return "AWS"
	}
	return Algorithm
}

// verifyV2 implements Verify for Signature Version 2.
func (s *Signature) verifyV2(r *http.Request, secret string, now time.Time) error {
	if now.After(s.Time) {
		return refuse("AccessDenied", "Request has expired")
	}
	text, err := s.stringToSignV2(r)
	if err != nil {
		return err
	}
	if !hmac.Equal([]byte(SignV2(secret, text)), []byte(s.signature)) {
		return refuse("SignatureDoesNotMatch",
			"The request signature we calculated does not match the signature you provided. Check your key and signing method.")
	}
	return nil
}

// stringToSignV2 returns the string to sign. It refuses query parameters that the signature does not cover,
// because adding one could turn the URL into a different operation.
func (s *Signature) stringToSignV2(r *http.Request) (string, error) {
	amz, query := map[string]string{}, []string{}
	for name := range r.Header {
		if low := strings.ToLower(name); strings.HasPrefix(low, "x-amz-") {
			amz[low] = headerValue(r, name)
		}
	}
	has := r.URL.Query()
	for name, values := range has {
		switch {
		case slices.Contains([]string{"AWSAccessKeyId", "Signature", "Expires", "content-type", "content-md5"}, name):
		case strings.HasPrefix(name, "x-amz-"):
			amz[name] = values[0]
		case !slices.Contains(v2SignedParams(), name):
			return "", refuse("AccessDenied", "There were query parameters present in the request which were not signed: %s", name)
		case values[0] == "":
			query = append(query, name)
		default:
			query = append(query, name+"="+values[0])
		}
	}
	either := func(name string) string {
		if v := r.Header.Get(name); v != "" {
			return v
		}
		return has.Get(name)
	}
	var b strings.Builder
	b.WriteString(r.Method + "\n" + either("content-md5") + "\n" + either("content-type") + "\n" + strconv.FormatInt(s.Time.Unix(), 10) + "\n")
	for _, name := range slices.Sorted(maps.Keys(amz)) {
		b.WriteString(name + ":" + amz[name] + "\n")
	}
	if s.Bucket != "" {
		b.WriteString("/" + s.Bucket)
	}
	b.WriteString(r.URL.EscapedPath())
	slices.SortFunc(query, byName)
	if len(query) > 0 {
		b.WriteString("?" + strings.Join(query, "&"))
	}
	return b.String(), nil
}
