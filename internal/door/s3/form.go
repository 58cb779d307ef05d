package s3

import (
	"cmp"
	"crypto/hmac"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"math"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// maxFields limits the form fields before the file. maxFormBytes limits their total size.
const maxFields = 200

// maxFormHead limits the bytes before the file, including field names and part headers.
const maxFormHead = 4 * maxFormBytes

// isForm reports whether the request is a browser upload (POST Object).
func (q *request) isForm() bool {
	return q.bucketName != "" && q.key == "" && q.isPostOf("multipart/form-data")
}

func (q *request) isPostOf(mediaType string) bool {
	if q.r.Method != http.MethodPost {
		return false
	}
	kind, _, _ := mime.ParseMediaType(q.r.Header.Get("Content-Type"))
	return kind == mediaType
}

// uploadForm is a POST Object form, read up to the start of its file.
type uploadForm struct {
	fields map[string]string // by names in lower case
	file   *multipart.Part
	rest   *multipart.Reader // the fields after the file
	end    error             // once the file has been read: io.EOF, or why the upload fails
}

// Read reads the file. It fails at the end if a later field asks for a protection or a check, which comes too late to be
// signed and applied. Other late fields, such as a submit button, are ignored as by AWS.
func (f *uploadForm) Read(p []byte) (int, error) {
	if f.end != nil {
		return 0, f.end
	}
	n, err := f.file.Read(p)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	f.end = io.EOF
	for range maxFields {
		field, err := f.rest.NextPart()
		if err != nil { // the file is complete all the same
			break
		}
		if name := strings.ToLower(field.FormName()); isSafeguardField(name) {
			f.end = apiErrorf("InvalidArgument", "The field %q follows the file, so it cannot be applied. Put the file last in the form.", name)
			break
		}
	}
	return n, f.end
}

// isSafeguardField reports whether a form field, named in lower case, locks, verifies or encrypts the object, or is a condition.
func isSafeguardField(name string) bool {
	return slices.ContainsFunc([]string{"x-amz-object-lock-", "x-amz-checksum-", "content-md5", "x-amz-server-side-encryption", "if-match", "if-none-match"},
		func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (q *request) readForm() (*uploadForm, error) {
	// The client is not authenticated yet, and package multipart would accept 10 MB of headers per part.
	head := &io.LimitedReader{R: q.r.Body, N: maxFormHead}
	defer func() { head.N = math.MaxInt64 }()
	r := *q.r
	r.Body = io.NopCloser(head)
	in, err := r.MultipartReader()
	if err != nil {
		return nil, apiErrorf("MalformedPOSTRequest", "The body of your POST request is not well-formed multipart/form-data.")
	}
	defer limitReadTime(http.NewResponseController(q.w))()
	f, left := &uploadForm{fields: map[string]string{}}, int64(maxFormBytes)
	for range maxFields {
		p, err := in.NextPart()
		if head.N == 0 {
			return nil, apiErrorf("MaxPostPreDataLengthExceeded", "Your POST request fields preceding the upload file were too large.")
		}
		if errors.Is(err, io.EOF) {
			return nil, apiErrorf("InvalidArgument", "POST requires exactly one file upload per request.")
		}
		if err != nil {
			return nil, apiErrorf("MalformedPOSTRequest", "The body of your POST request is not well-formed multipart/form-data.")
		}
		name := strings.ToLower(p.FormName())
		if name == "file" {
			f.file, f.rest = p, in
			return f, nil
		}
		b, err := io.ReadAll(io.LimitReader(p, left+1))
		if err != nil {
			return nil, err
		}
		if left -= int64(len(b)); left < 0 {
			return nil, apiErrorf("MaxPostPreDataLengthExceeded", "Your POST request fields preceding the upload file were too large.")
		}
		f.fields[name] = string(b)
	}
	return nil, apiErrorf("MaxPostPreDataLengthExceeded", "Your POST request has more than %d fields before the file.", maxFields)
}

// postForm implements POST Object. It verifies the signature and the form's policy before it reads the file.
func (q *request) postForm() error {
	f, err := q.readForm()
	if err != nil {
		return err
	}
	if q.key = strings.ReplaceAll(f.fields["key"], "${filename}", f.file.FileName()); q.key == "" {
		return apiErrorf("InvalidArgument",
			"Bucket POST must contain a field named 'key'. If it is specified, please check the order of the fields.")
	}
	if err := q.filter.checkForm(f.fields, q.r.Header); err != nil {
		return err
	}
	if err := q.authenticateForm(f); err != nil {
		return err
	}
	if q.bucket, err = q.openBucket(q.ctx, q.bucketName); err != nil {
		return err
	}
	q.setCORSHeaders()
	minSize, maxSize := int64(0), int64(-1)
	if f.fields["policy"] != "" {
		if minSize, maxSize, err = q.checkFormPolicy(f); err != nil {
			return err
		}
	}
	return q.storeForm(f, minSize, maxSize)
}

// authenticateForm verifies the signature of the form's policy and sets the request's user.
func (q *request) authenticateForm(f *uploadForm) error {
	policy, credential := f.fields["policy"], f.fields["x-amz-credential"]
	if policy == "" && credential == "" && f.fields["awsaccesskeyid"] == "" {
		q.setUser(iam.Nobody())
		return nil
	}
	id, sigV2 := f.fields["awsaccesskeyid"], f.fields["x-amz-algorithm"] == ""
	if !sigV2 {
		var err error
		if id, err = sigv4.KeyOf(credential); err != nil {
			return err
		}
	}
	if policy == "" || id == "" || f.fields["signature"]+f.fields["x-amz-signature"] == "" {
		return apiErrorf("InvalidArgument", "Bucket POST must contain a field named 'policy' and one with the access key")
	}
	user, err := signer(q.ctx, q.opts.Users, audit.ClientAddress(q.r), id, f.fields["x-amz-security-token"], func(secret string) (err error) {
		want, got := sigv4.SignV2(secret, policy), f.fields["signature"]
		if !sigV2 {
			if want, err = sigv4.PolicySignature(secret, credential, policy); err != nil {
				return err
			}
			got = f.fields["x-amz-signature"]
		}
		if !hmac.Equal([]byte(want), []byte(got)) {
			return apiErrorf("SignatureDoesNotMatch",
				"The request signature we calculated does not match the signature you provided. Check your key and signing method.")
		}
		return nil
	})
	if err != nil {
		return err
	}
	q.setUser(user)
	return nil
}

// checkFormPolicy checks the fields against the signed policy and returns its limits on the file size. maxSize is -1 if
// there is no limit.
func (q *request) checkFormPolicy(f *uploadForm) (minSize, maxSize int64, err error) {
	invalid := func(format string, args ...any) error {
		return apiErrorf("AccessDenied", "Invalid according to Policy: "+format, args...)
	}
	text, err := base64.StdEncoding.DecodeString(f.fields["policy"])
	var names map[string]json.RawMessage // a struct would match names case-insensitively
	var p struct {
		Expiration string
		Conditions []json.RawMessage
	}
	if err != nil || json.Unmarshal(text, &names) != nil || json.Unmarshal(names["expiration"], &p.Expiration) != nil ||
		json.Unmarshal(names["conditions"], &p.Conditions) != nil {
		return 0, 0, apiErrorf("InvalidPolicyDocument",
			"The content of the form does not meet the conditions specified in the policy document: it is not understood.")
	}
	end, err := time.Parse(time.RFC3339, p.Expiration)
	if err != nil {
		return 0, 0, apiErrorf("InvalidPolicyDocument", "Invalid Policy: Invalid 'expiration' value: %q", p.Expiration)
	}
	if !q.opts.Clock.Now().Before(end) {
		return 0, 0, invalid("Policy expired.")
	}
	f.fields["bucket"], f.fields["key"] = q.bucketName, q.key
	covered := map[string]bool{"policy": true, "x-amz-signature": true, "awsaccesskeyid": true, "signature": true, "bucket": true}
	maxSize = -1
	for _, raw := range p.Conditions {
		op, name, value, numbers, err := readCondition(raw)
		if err != nil {
			return 0, 0, err
		}
		if op == "content-length-range" {
			minSize, maxSize = numbers[0], numbers[1]
			continue
		}
		covered[name] = true
		actual := f.fields[name]
		if op == "eq" && actual != value || op == "starts-with" && !strings.HasPrefix(actual, value) {
			return 0, 0, invalid("Policy Condition failed: [%q, %q, %q]", op, "$"+name, value)
		}
	}
	for name := range f.fields {
		if !covered[name] && !strings.HasPrefix(name, "x-ignore-") && !strings.HasPrefix(name, "x-amz-checksum-") {
			return 0, 0, invalid("Extra input fields: %s", name)
		}
	}
	return minSize, maxSize, nil
}

// readCondition parses {"name": "value"}, ["eq", "$name", "value"] or ["content-length-range", min, max].
func readCondition(raw json.RawMessage) (op, name, value string, numbers [2]int64, err error) {
	bad := apiErrorf("InvalidPolicyDocument", "Invalid Policy: a condition is not understood: %s", raw)
	var one map[string]string
	if json.Unmarshal(raw, &one) == nil && len(one) == 1 {
		for n, v := range one {
			return "eq", strings.ToLower(n), v, numbers, nil
		}
	}
	var list []any
	if json.Unmarshal(raw, &list) != nil || len(list) != 3 {
		return "", "", "", numbers, bad
	}
	op, _ = list[0].(string)
	if op = strings.ToLower(op); op == "content-length-range" {
		for i := range numbers {
			switch n := list[i+1].(type) {
			case float64:
				numbers[i] = int64(n)
			case string:
				if numbers[i], err = strconv.ParseInt(n, 10, 64); err != nil {
					return "", "", "", numbers, bad
				}
			default:
				return "", "", "", numbers, bad
			}
		}
		return op, "", "", numbers, nil
	}
	field, ok := list[1].(string)
	value, ok2 := list[2].(string)
	if !ok || !ok2 || !strings.HasPrefix(field, "$") || op != "eq" && op != "starts-with" {
		return "", "", "", numbers, bad
	}
	return op, strings.ToLower(field[1:]), value, numbers, nil
}

// sizeLimitReader fails with EntityTooLarge after left bytes.
type sizeLimitReader struct {
	in   io.Reader
	left int64
}

// Read implements io.Reader.
func (r *sizeLimitReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	if r.left -= int64(n); r.left < 0 {
		return n, apiErrorf("EntityTooLarge", "Your proposed upload exceeds the maximum allowed size")
	}
	return n, err
}

// isHeaderField reports whether a form field, named in canonical form, stands for the same header of PutObject.
func isHeaderField(name string) bool {
	if name == "X-Amz-Content-Sha256" { // it selects the framing of a signed body, which a form does not have
		return false
	}
	return strings.HasPrefix(name, "X-Amz-") || strings.HasPrefix(name, "If-") ||
		name == "Content-Type" || name == "Content-Md5" || slices.Contains(storedHeaders(), name)
}

// storeForm stores the file like a PUT whose headers are the form's fields.
func (q *request) storeForm(f *uploadForm, minSize, maxSize int64) error {
	h := http.Header{}
	for name, v := range f.fields {
		if isHeaderField(http.CanonicalHeaderKey(name)) {
			h.Set(name, v)
		}
	}
	if acl := f.fields["acl"]; acl != "" {
		h.Set("X-Amz-Acl", acl)
	}
	r := *q.r
	r.Header, r.ContentLength = h, -1
	r.Body = io.NopCloser(f)
	if maxSize >= 0 {
		r.Body = io.NopCloser(&sizeLimitReader{f, maxSize})
	}
	q.r = &r
	if err := checkExpectedOwner(q, q.bucket, "X-Amz-Expected-Bucket-Owner"); err != nil {
		return err
	}
	rec, err := q.recordFromHeaders()
	if err != nil {
		return err
	}
	if text := f.fields["tagging"]; text != "" {
		var in taggingXML
		if err := decodeXML(q.ctx, []byte(text), &in); err != nil {
			return err
		}
		rec.Tags = in.TagSet.Tag
		err := errors.Join(checkTags(rec.Tags, maxTags), q.authorizeWith("s3:PutObjectTagging", q.key, requestTags(rec.Tags), false))
		if err != nil {
			return err
		}
	}
	in, t, err := q.beginPut(&rec)
	if err != nil {
		return err
	}
	if err := q.putLarge(t, in, &rec, minSize); err != nil {
		return err
	}
	return q.replyToForm(f, &rec)
}

func (q *request) replyToForm(f *uploadForm, rec *record) error {
	etag := `"` + rec.ETag + `"`
	q.w.Header().Set("ETag", etag)
	rec.setUploadHeaders(q.w.Header())
	q.setNewVersionHeader(rec)
	location := q.absoluteURL(strings.TrimSuffix(q.r.URL.Path, "/") + "/" + sigv4.Escape(q.key, true))
	to := cmp.Or(f.fields["success_action_redirect"], f.fields["redirect"])
	if u, err := url.Parse(to); err == nil && to != "" && (u.Scheme == "http" || u.Scheme == "https") {
		if u.RawQuery != "" {
			u.RawQuery += "&"
		}
		u.RawQuery += "bucket=" + url.QueryEscape(q.bucketName) + "&key=" + url.QueryEscape(q.key) + "&etag=" + url.QueryEscape(etag)
		q.w.Header().Set("Location", u.String())
		return q.replyEmpty(http.StatusSeeOther)
	}
	q.w.Header().Set("Location", location)
	switch f.fields["success_action_status"] {
	case "200":
		return q.replyEmpty(http.StatusOK)
	case "201":
		return q.replyXML(http.StatusCreated, struct {
			XMLName  xml.Name `xml:"PostResponse"`
			Location string
			Bucket   string
			Key      string
			ETag     string
		}{Location: location, Bucket: q.bucketName, Key: q.key, ETag: etag})
	}
	return q.replyEmpty(http.StatusNoContent)
}
