package s3

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// headerKey is a condition key whose value is that of a header.
type headerKey struct {
	key, header string
	// ofUpload is set if a multipart upload has the header only in its first request, and its record does not keep it.
	ofUpload bool
}

var headerKeys = [...]headerKey{
	{key: "s3:x-amz-copy-source", header: "X-Amz-Copy-Source"},
	{key: "s3:x-amz-metadata-directive", header: "X-Amz-Metadata-Directive"},
	{key: "s3:x-amz-server-side-encryption", header: sseHeader},
	{key: "s3:x-amz-server-side-encryption-aws-kms-key-id", header: kmsKeyHeader},
	{key: "s3:x-amz-server-side-encryption-customer-algorithm", header: customerAlgorithmHeader, ofUpload: true},
	{key: "s3:x-amz-storage-class", header: "X-Amz-Storage-Class", ofUpload: true},
	{key: "s3:x-amz-website-redirect-location", header: redirectHeader, ofUpload: true},
	{key: "s3:x-amz-content-sha256", header: "X-Amz-Content-Sha256"},
	{key: "s3:x-amz-acl", header: "X-Amz-Acl", ofUpload: true},
	{key: "s3:x-amz-grant-read", header: "X-Amz-Grant-Read", ofUpload: true},
	{key: "s3:x-amz-grant-write", header: "X-Amz-Grant-Write", ofUpload: true},
	{key: "s3:x-amz-grant-read-acp", header: "X-Amz-Grant-Read-Acp", ofUpload: true},
	{key: "s3:x-amz-grant-write-acp", header: "X-Amz-Grant-Write-Acp", ofUpload: true},
	{key: "s3:x-amz-grant-full-control", header: "X-Amz-Grant-Full-Control", ofUpload: true},
	{key: "s3:x-amz-object-ownership", header: "X-Amz-Object-Ownership"},
	{key: "s3:if-match", header: "If-Match"},
}

// unknownAge is the s3:signatureAge of a signature that has no signing time: the longest life of one that has.
const unknownAge = 7 * 24 * time.Hour

// conditionKeys returns the values that policy conditions can test.
func (q *request) conditionKeys() map[string][]string {
	now := q.opts.Clock.Now().UTC()
	c, values := map[string][]string{}, make([]string, 0, 10)
	put := func(key, value string) {
		values = append(values, value)
		c[key] = slices.Clip(values[len(values)-1:])
	}
	putHeader := func(key string, h http.Header, name string) {
		if v := h[name]; len(v) > 0 && v[0] != "" { // the handlers ignore an empty one
			put(key, v[0])
		}
	}
	peer, sent := httpdoor.Client(q.r), q.r.Header
	if q.formHeader != nil {
		sent = q.formHeader
	}
	put("aws:sourceip", audit.ClientAddress(q.r))
	put("aws:securetransport", strconv.FormatBool(peer.TLS))
	if peer.TLSVersion != "" {
		put(httpdoor.TLSVersionKey, peer.TLSVersion)
	}
	put("aws:currenttime", now.Format(time.RFC3339))
	put("aws:epochtime", itoa(now.Unix()))
	putHeader("aws:useragent", sent, "User-Agent")
	putHeader("aws:referer", sent, "Referer")
	for _, h := range headerKeys {
		putHeader(h.key, q.r.Header, h.header)
	}
	// Any other value would let a write pass a write-once policy, and still replace the object.
	if q.r.Header.Get("If-None-Match") == "*" || q.r.Method == http.MethodGet || q.r.Method == http.MethodHead {
		putHeader(iam.IfNoneMatchKey, q.r.Header, "If-None-Match")
	}
	if q.stagesUpload {
		put(iam.CreationKey, "false")
	}
	for _, name := range []string{"prefix", "delimiter", "max-keys", "versionId"} {
		if q.query.Has(name) {
			put("s3:"+strings.ToLower(name), q.query.Get(name))
		}
	}
	putSignatureKeys(q, now, put)
	return c
}

// putSignatureKeys calls put with the keys that describe the request's signature, if it has one.
func putSignatureKeys(q *request, now time.Time, put func(key, value string)) {
	kind, version, signed := "POST", "AWS", time.Time{}
	switch {
	case q.sig != nil && !q.sig.Presigned:
		put("s3:authtype", "REST-HEADER")
		put("s3:signatureversion", q.sig.Version())
		return
	case q.sig != nil:
		kind, version, signed = "REST-QUERY-STRING", q.sig.Version(), q.sig.Time
	case q.formHeader == nil || q.user.Name == "":
		return
	case q.r.Header.Get("X-Amz-Algorithm") != "": // the form's fields have become the headers
		version = sigv4.Algorithm
		signed, _ = time.Parse("20060102T150405Z", q.r.Header.Get("X-Amz-Date")) // zero: unknown
	}
	age := unknownAge
	if version == sigv4.Algorithm && !signed.IsZero() {
		age = max(now.Sub(signed), 0)
	}
	put("s3:authtype", kind)
	put("s3:signatureversion", version)
	put("s3:signatureage", itoa(age.Milliseconds()))
}

// uploadKeys returns the condition keys that the later requests of a multipart upload take from its first one.
func uploadKeys(h http.Header) map[string]string {
	keys := map[string]string{}
	for _, k := range headerKeys {
		if v := h.Get(k.header); k.ofUpload && v != "" {
			keys[k.key] = v
		}
	}
	return keys
}
