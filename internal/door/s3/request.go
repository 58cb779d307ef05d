package s3

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
)

// request is one request from its arrival to its answer.
type request struct {
	*Door
	w     http.ResponseWriter
	r     *http.Request
	ctx   context.Context
	id    string
	query url.Values
	sent  bool // a part of the answer was sent

	bucketName, key string
	hosted          bool   // the bucket is in the host's name
	site            bool   // that name is its website's
	digest          string // of the body, where it was read before the signature was checked

	sig  *sigv4.Signature // nil: nobody signed
	who  *iam.Identity
	cred *fsapi.Cred // with which files are reached
	b    *bucket     // nil: the request is about none that is there

	way []string // the only prefixes that a listing shows; empty: policies allow it

	locked policy.Retained // of the object that it writes; zero: none

	imported *importer // of the version that it writes; nil: it is no import

	held  *hold          // nil: nobody has signed in yet
	ahead *vfs.Lookahead // of ctx; nil: lookups are no round trips, or the request is not for an object as such
}

// ServeHTTP implements http.Handler.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var id [8]byte
	rand.Read(id[:])
	q := &request{Door: d, w: w, r: r, ctx: r.Context(), id: strings.ToUpper(hex.EncodeToString(id[:]))}
	w.Header().Set("X-Amz-Request-Id", q.id)
	w.Header().Set("X-Amz-Id-2", hostID)
	w.Header().Set("Server", "Strake")
	defer q.release()
	if err := q.serve(); err != nil {
		q.fail(err)
	}
}

func (q *request) serve() error {
	if q.locate(); q.site {
		return q.serveSite()
	}
	query, err := url.ParseQuery(q.r.URL.RawQuery)
	if err != nil {
		return refuse("InvalidURI", "The query of the URL is not understood: %v", err)
	}
	q.query = query
	if q.r.Method == http.MethodOptions {
		return q.preflight()
	}
	if call := minioCall(q); call != "" {
		return refuseMinioCall(q, call)
	}
	q.allowOrigin()
	if p := httpdoor.ProbeOf(q.r, q.o.Domains, q.o.WebsiteDomains); p != httpdoor.NoProbe {
		p.Answer(q.w, q.probes.passes(q.ctx, &q.o, p))
		return nil
	}
	if q.isSTS() {
		return q.sts()
	}
	if q.isForm() {
		return q.postForm()
	}
	if err := q.signIn(); err != nil {
		return err
	}
	op, err := q.operation()
	if err != nil {
		return err
	}
	if q.o.Remote && op.object && op.sub == "" && op.header == "" && op.method != http.MethodDelete {
		q.ahead = new(vfs.Lookahead)
		q.ctx = vfs.WithLookahead(q.ctx, q.ahead)
		q.lookAhead(q.key)
	}
	if q.bucketName != "" && !op.makes {
		if q.b, err = q.openBucket(q.bucketName); err != nil {
			return err
		}
		q.allowOrigin()
		if want := q.r.Header.Get("X-Amz-Expected-Bucket-Owner"); want != "" && want != ownerOf(q.ownerOf(q.b)).ID {
			return refuse("AccessDenied", "The bucket %s is not owned by %s", q.b.name, want)
		}
	}
	audit.Note(q.ctx, func(e *audit.Event) {
		e.Resource, e.Request = strings.TrimSuffix(q.bucketName+"/"+q.key, "/"), q.id
		if op.action != "" {
			e.Action = op.action
		}
	})
	if op.action != "" {
		if err := q.allow(op.action, q.key); err != nil && !q.findsWay(op, err) && !allowedAsUpload(q, op) {
			return err
		}
	}
	return op.run(q)
}

// lookAhead announces that the bucket and then a key will be looked up. That holds until aim or find has done so.
func (q *request) lookAhead(key string) {
	if q.ahead == nil {
		return
	}
	if p, err := placeOf(key); err == nil {
		q.ahead.Begin(vfs.PathAhead{Cred: q.cred, Names: slices.Concat([]string{q.bucketName}, p.dirs, []string{p.name}), Xattrs: []string{objectXattr}})
	}
}

// locate finds the bucket and the key in the host's name and the path.
func (q *request) locate() {
	host := q.r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	path := strings.TrimPrefix(q.r.URL.Path, "/")
	if b := q.o.siteBucket(host); b != "" {
		q.bucketName, q.key, q.site = b, path, true
		return
	}
	for _, d := range q.o.Domains {
		if b, ok := strings.CutSuffix(strings.ToLower(host), "."+strings.ToLower(d)); ok && b != "" {
			q.bucketName, q.key, q.hosted = b, path, true
			return
		}
	}
	q.bucketName, q.key, _ = strings.Cut(path, "/")
}

// signIn finds out who asks.
func (q *request) signIn() error {
	sig, err := sigv4.Parse(q.r)
	if err != nil {
		return err
	}
	if sig == nil {
		q.be(iam.Nobody())
		return nil
	}
	sig.Keys = &q.keys
	if q.hosted {
		sig.Bucket = q.bucketName
	}
	if sig.Payload == "" {
		sig.Payload = q.digest
	}
	if err := q.o.Users.Admit(audit.ClientAddress(q.r)); err != nil {
		return err
	}
	secret, who, err := q.o.Users.Key(sig.AccessKey)
	if errors.Is(err, fsapi.TimedOut) { // this server cannot tell now
		return err
	}
	if sig.Token != "" {
		if secret, who, err = q.o.Users.Session(sig.Token, sig.AccessKey); err != nil {
			q.o.Users.Failed(q.ctx, audit.ClientAddress(q.r))
			return refuse("InvalidToken", "The provided token is malformed or otherwise invalid: %v", err)
		}
	}
	if err != nil {
		q.o.Users.Failed(q.ctx, audit.ClientAddress(q.r))
		return refuse("InvalidAccessKeyId", "The AWS Access Key Id you provided does not exist in our records.")
	}
	if err := sig.Verify(q.r, secret, q.o.Clock.Now()); err != nil {
		if asAPI(err).Code == "SignatureDoesNotMatch" {
			q.o.Users.Failed(q.ctx, audit.ClientAddress(q.r))
		}
		return err
	}
	if sig.Presigned && !who.SignedAfterDeletion(sig.Time) {
		return refuse("AccessDenied", "This URL was signed with an access key that has been deleted since: sign it again")
	}
	q.o.Users.Passed(audit.ClientAddress(q.r))
	q.sig = sig
	q.be(who)
	if sig.Presigned {
		q.unfold()
	}
	return nil
}

// unfold makes headers of those that a presigned URL has in its query: the client that gets it
// sends none. Checksums are left out: libraries put there that of no bytes.
func (q *request) unfold() {
	for name, values := range q.query {
		if strings.HasPrefix(name, "x-amz-") && !strings.Contains(name, "checksum") && q.r.Header.Get(name) == "" {
			q.r.Header.Set(name, values[0])
		}
	}
}

func (q *request) be(who *iam.Identity) {
	q.who, q.cred = who, who.As(door)
	q.cred.Unprivileged = !(&access.Grant{User: who}).Administers()
	q.hold()
	audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key = who.Name, who.Key })
}

// allow asks the policies whether a key, or the bucket where it is empty, may be used so.
func (q *request) allow(action, key string) error {
	return q.allowGranted(action, key, nil, false)
}

// allowGranted is allow with more that conditions may ask for. granted: the access control
// list of the object allows it.
func (q *request) allowGranted(action, key string, more map[string][]string, granted bool) error {
	r := &iam.Request{Action: action, Resource: q.bucketName, Context: q.conditions()}
	if key != "" {
		r.Resource += "/" + key
	}
	maps.Copy(r.Context, more)
	b := &access.Bucket{Name: q.bucketName}
	if q.b != nil {
		b = q.b.rules
	}
	if err := b.May(q.who, r, granted); err != nil {
		return err
	}
	q.cred = b.Cred(q.who, q.cred)
	q.held.note(allowed{r, q.b != nil, b.Name, granted})
	return nil
}

// conditions is what policies may ask for of a request.
func (q *request) conditions() map[string][]string {
	now := q.o.Clock.Now().UTC()
	c, values := map[string][]string{}, make([]string, 0, 8)
	put := func(key, value string) {
		values = append(values, value)
		c[key] = slices.Clip(values[len(values)-1:])
	}
	put("aws:sourceip", audit.ClientAddress(q.r))
	put("aws:securetransport", strconv.FormatBool(httpdoor.Client(q.r).TLS))
	put("aws:currenttime", now.Format(time.RFC3339))
	put("aws:epochtime", itoa(now.Unix()))
	for _, h := range [...]struct{ key, header string }{
		{"aws:useragent", "User-Agent"},
		{"aws:referer", "Referer"},
		{"s3:x-amz-acl", "X-Amz-Acl"},
		{"s3:x-amz-copy-source", "X-Amz-Copy-Source"},
		{"s3:x-amz-metadata-directive", "X-Amz-Metadata-Directive"},
		{"s3:x-amz-server-side-encryption", sseHeader},
		{"s3:x-amz-server-side-encryption-aws-kms-key-id", kmsKeyHeader},
		{"s3:x-amz-server-side-encryption-customer-algorithm", customerAlgorithmHeader},
		{"s3:x-amz-storage-class", "X-Amz-Storage-Class"},
		{"s3:x-amz-content-sha256", "X-Amz-Content-Sha256"},
		{"s3:x-amz-grant-read", "X-Amz-Grant-Read"},
		{"s3:x-amz-grant-write", "X-Amz-Grant-Write"},
		{"s3:x-amz-grant-full-control", "X-Amz-Grant-Full-Control"},
		{"s3:if-none-match", "If-None-Match"},
		{"s3:if-match", "If-Match"},
	} {
		if v := q.r.Header[h.header]; len(v) > 0 {
			put(h.key, v[0])
		}
	}
	for _, name := range []string{"prefix", "delimiter", "max-keys", "versionId"} {
		if q.query.Has(name) {
			put("s3:"+strings.ToLower(name), q.query.Get(name))
		}
	}
	if q.sig != nil {
		kind := "REST-HEADER"
		if q.sig.Presigned {
			kind = "REST-QUERY-STRING"
		}
		put("s3:signatureversion", q.sig.Version())
		put("s3:authtype", kind)
	}
	return c
}

// xml answers a document.
func (q *request) xml(status int, v any) error {
	b, err := xml.Marshal(v)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode an answer")
	}
	q.w.Header().Set("Content-Type", "application/xml")
	q.w.WriteHeader(status)
	return q.write(xml.Header + string(b))
}

// write sends a document, or a part of it, to a client that takes it within pieceTime.
func (q *request) write(text string) error { return q.writeBytes([]byte(text)) }

func (q *request) writeBytes(text []byte) error {
	q.sent = true
	conn := http.NewResponseController(q.w)
	_ = conn.SetWriteDeadline(deadline(true)) // a connection that cannot has none
	defer func() { _ = conn.SetWriteDeadline(deadline(false)) }()
	_, err := q.w.Write(text)
	return err
}

// address is the URL of an object, as the client reaches the server.
func (q *request) address(path string) string {
	if httpdoor.Client(q.r).TLS {
		return "https://" + q.r.Host + path
	}
	return "http://" + q.r.Host + path
}

// empty answers nothing but a status.
func (q *request) empty(status int) error {
	q.w.WriteHeader(status)
	q.sent = true
	return nil
}

// maxDocument bounds the XML of a request, in bytes: a list of 1,000 keys, each of the
// longest and escaped, has less.
const maxDocument = 8 << 20

// document reads the request's body as XML.
func (q *request) document(v any) error {
	b, err := q.text(maxDocument)
	if err != nil {
		return err
	}
	if err := httpdoor.ParseXML(q.ctx, b, maxNodes, func() error { return xml.Unmarshal(b, v) }); err != nil {
		return refuse("MalformedXML", "The XML you provided was not well-formed or did not validate against our published schema: %v", err)
	}
	return nil
}

// text reads the request's body, which is small.
func (q *request) text(most int) ([]byte, error) {
	body, err := q.newBody()
	if err != nil {
		return nil, err
	}
	b, err := httpdoor.ReadDocument(q.r, body, most)
	if errors.Is(err, fsapi.TooBig) {
		return nil, refuse("EntityTooLarge", "The body has more than %d bytes", most)
	}
	if err != nil {
		return nil, err
	}
	return b, body.verify()
}
