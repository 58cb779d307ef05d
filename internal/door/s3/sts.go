package s3

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
)

// stsNamespace is the XML namespace of the Security Token Service (STS).
const stsNamespace = "https://sts.amazonaws.com/doc/2011-06-15/"

const defaultSessionLifetime = time.Hour

// maxFormBytes limits an STS request and the fields of an upload form, in bytes.
const maxFormBytes = 64 << 10

// isSTS reports whether the request is for STS, which shares the S3 endpoint. Its parameters are in the form, the query
// or both.
func (q *request) isSTS() bool {
	if q.bucketName != "" {
		return false
	}
	return q.isPostOf("application/x-www-form-urlencoded") ||
		q.query.Has("Action") && (q.r.Method == http.MethodPost || q.r.Method == http.MethodGet)
}

// serveSTS issues temporary credentials: AssumeRole, AssumeRoleWithWebIdentity and GetSessionToken.
func (q *request) serveSTS() error {
	done := limitReadTime(http.NewResponseController(q.w))
	text, err := io.ReadAll(http.MaxBytesReader(q.w, q.r.Body, maxFormBytes))
	done()
	if err != nil {
		return q.replySTSError(apiErrorf("RequestEntityTooLarge", "The form has more than %d bytes, or did not arrive", maxFormBytes))
	}
	signed := q.r.Header.Get("Authorization") != ""
	if signed {
		sum := sha256.Sum256(text)
		q.bodySHA256 = hex.EncodeToString(sum[:])
		if err := q.authenticate(); err != nil {
			return q.replySTSError(err)
		}
	}
	f, err := url.ParseQuery(string(text))
	if err != nil {
		return q.replySTSError(apiErrorf("MalformedQueryString", "The form is not understood: %v", err))
	}
	for name, values := range q.query { // a conflicting value must not override a restriction
		if f.Has(name) && f.Get(name) != values[0] {
			return q.replySTSError(apiErrorf("ValidationError", "The query and the form have different values for %s", name))
		}
		f[name] = values
	}
	for name, values := range f { // credentials without these limits would allow more than the client intends
		if values[0] != "" && (strings.HasPrefix(name, "PolicyArns.") || name == "SerialNumber" || name == "TokenCode") {
			return q.replySTSError(apiErrorf("NotImplemented", "Strake does not implement %s: limit the session with Policy", name))
		}
	}
	lifetime := defaultSessionLifetime
	if v := f.Get("DurationSeconds"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil {
			return q.replySTSError(apiErrorf("ValidationError", "DurationSeconds is %q: want a number", v))
		}
		lifetime = time.Duration(n) * time.Second
	}
	var policy []byte
	if v := f.Get("Policy"); v != "" {
		policy = []byte(v)
	}
	var k iam.Temporary
	var name string
	switch action := f.Get("Action"); {
	case action == "AssumeRoleWithWebIdentity":
		k, name, err = q.opts.WebIdentity(q.ctx, audit.ClientAddress(q.r), f.Get("WebIdentityToken"), policy, lifetime)
	case action != "AssumeRole" && action != "GetSessionToken":
		err = apiErrorf("InvalidAction", "Could not find operation %s", action)
	case !signed:
		err = apiErrorf("MissingAuthenticationToken", "Request is missing Authentication Token")
	case q.sig.Token != "": // new credentials would escape the session's policy and expiry
		err = apiErrorf("AccessDenied", "Temporary credentials give no others: sign with the access key of a user")
	default:
		name = q.user.Name
		k, err = q.opts.Users.Issue(iam.SessionRequest{Name: name, By: q.user, Policy: policy, Life: lifetime})
	}
	if err != nil {
		return q.replySTSError(err)
	}
	audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key, e.Action = name, k.ID, "sts:"+f.Get("Action") })
	return q.replyCredentials(f.Get("Action"), name, &k)
}

func (q *request) replyCredentials(action, name string, k *iam.Temporary) error {
	type credentials struct {
		AccessKeyID     string `xml:"AccessKeyId"`
		SecretAccessKey string
		SessionToken    string
		Expiration      string
	}
	type result struct {
		XMLName     xml.Name
		Credentials credentials
		Subject     string `xml:"SubjectFromWebIdentityToken,omitempty"`
	}
	r := result{XMLName: xml.Name{Local: action + "Result"}, Credentials: credentials{k.ID, k.Secret, k.Token, xmlTime(k.Expires)}}
	if action == "AssumeRoleWithWebIdentity" {
		r.Subject, _ = url.PathUnescape(name) // undoes iam.EscapeName
	}
	return q.replyXML(http.StatusOK, struct {
		XMLName xml.Name
		Result  result
		Request string `xml:"ResponseMetadata>RequestId"`
	}{xml.Name{Space: stsNamespace, Local: action + "Response"}, r, q.id})
}

func (q *request) replySTSError(err error) error {
	e := toAPIError(err)
	type inner struct{ Type, Code, Message string }
	return q.replyXML(statusOf(e.Code), struct {
		XMLName xml.Name
		Error   inner
		Request string `xml:"RequestId"`
	}{xml.Name{Space: stsNamespace, Local: "ErrorResponse"}, inner{"Sender", e.Code, e.Message}, q.id})
}
