package s3

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/xml"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
)

// stsNamespace is that of the Security Token Service, which gives temporary credentials.
const stsNamespace = "https://sts.amazonaws.com/doc/2011-06-15/"

// defaultSession is how long temporary credentials last that nobody wanted otherwise.
const defaultSession = time.Hour

// maxForm is the most bytes of a request for credentials.
const maxForm = 64 << 10

// isSTS reports whether a request is one to the Security Token Service, which clients send
// to the same address. Its parameters are in a form, in the query, or in both.
func (q *request) isSTS() bool {
	if q.bucketName != "" {
		return false
	}
	return q.posts("application/x-www-form-urlencoded") || q.query.Has("Action") && (q.r.Method == http.MethodPost || q.r.Method == http.MethodGet)
}

// sts answers with temporary credentials.
func (q *request) sts() error {
	done := hurry(http.NewResponseController(q.w))
	text, err := io.ReadAll(http.MaxBytesReader(q.w, q.r.Body, maxForm))
	done()
	if err != nil {
		return q.failSTS(refuse("RequestEntityTooLarge", "The form has more than %d bytes, or did not arrive", maxForm))
	}
	signed := q.r.Header.Get("Authorization") != ""
	if signed {
		sum := sha256.Sum256(text)
		q.digest = hex.EncodeToString(sum[:])
		if err := q.signIn(); err != nil {
			return q.failSTS(err)
		}
	}
	f, err := url.ParseQuery(string(text))
	if err != nil {
		return q.failSTS(refuse("MalformedQueryString", "The form is not understood: %v", err))
	}
	for name, values := range q.query { // a limit in one place must not be lost for another value in the other
		if f.Has(name) && f.Get(name) != values[0] {
			return q.failSTS(refuse("ValidationError", "The query and the form have different values for %s", name))
		}
		f[name] = values
	}
	life := defaultSession
	if v := f.Get("DurationSeconds"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil {
			return q.failSTS(refuse("ValidationError", "DurationSeconds is %q: want a number", v))
		}
		life = time.Duration(n) * time.Second
	}
	var policy []byte
	if v := f.Get("Policy"); v != "" {
		policy = []byte(v)
	}
	var k iam.Temporary
	var name string
	switch action := f.Get("Action"); {
	case action == "AssumeRoleWithWebIdentity":
		k, name, err = q.o.WebIdentity(q.ctx, audit.ClientAddress(q.r), f.Get("WebIdentityToken"), policy, life)
	case action != "AssumeRole" && action != "GetSessionToken":
		err = refuse("InvalidAction", "Could not find operation %s", action)
	case !signed:
		err = refuse("MissingAuthenticationToken", "Request is missing Authentication Token")
	case q.sig.Token != "": // new ones would have neither their policy nor their end
		err = refuse("AccessDenied", "Temporary credentials give no others: sign with the access key of a user")
	default:
		name = q.who.Name
		k, err = q.o.Users.Issue(iam.SessionFor{Name: name, By: q.who, Policy: policy, Life: life})
	}
	if err != nil {
		return q.failSTS(err)
	}
	audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key, e.Action = name, k.ID, "sts:"+f.Get("Action") })
	return q.credentials(f.Get("Action"), name, &k)
}

func (q *request) credentials(action, name string, k *iam.Temporary) error {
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
	r := result{XMLName: xml.Name{Local: action + "Result"}, Credentials: credentials{k.ID, k.Secret, k.Token, stamp(k.Expires)}}
	if action == "AssumeRoleWithWebIdentity" {
		r.Subject, _ = url.PathUnescape(name) // undoes iam.EscapeName
	}
	return q.xml(http.StatusOK, struct {
		XMLName xml.Name
		Result  result
		Request string `xml:"ResponseMetadata>RequestId"`
	}{xml.Name{Space: stsNamespace, Local: action + "Response"}, r, q.id})
}

// failSTS answers an error as that service has it.
func (q *request) failSTS(err error) error {
	e := asAPI(err)
	type inner struct{ Type, Code, Message string }
	return q.xml(statusOf(e.Code), struct {
		XMLName xml.Name
		Error   inner
		Request string `xml:"RequestId"`
	}{xml.Name{Space: stsNamespace, Local: "ErrorResponse"}, inner{"Sender", e.Code, e.Message}, q.id})
}
