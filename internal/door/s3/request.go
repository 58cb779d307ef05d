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
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
)

// request holds the state of one S3 request. serve authenticates it, selects the operation and authorizes it before the
// handler runs.
type request struct {
	*Door
	w               http.ResponseWriter
	r               *http.Request
	ctx             context.Context
	id              string
	query           url.Values
	responseStarted bool
	early           earlyReply

	bucketName, key string
	virtualHosted   bool   // the host name contains the bucket
	isWebsite       bool   // the host name is a website endpoint
	bodySHA256      string // set if the body was read before authentication

	formHeader   http.Header // the headers of a browser's form, whose fields replace those of r; nil for other requests
	stagesUpload bool        // the request begins a multipart upload or adds a part, and so changes no object

	sig    *sigv4.Signature // nil for an anonymous request
	user   *iam.Identity
	cred   *fsapi.Cred // for file system calls
	bucket *bucket     // nil unless the request addresses an existing bucket

	visiblePrefixes []string // if set, a listing shows only these
	onlyOwnUploads  bool     // see limitToOwnUploads

	retention policy.Retained // of the object being written

	blind    *blindAttempt // nil unless the request is running blind
	received []byte        // the body, if a blind attempt has read it

	importer *importer // nil unless the request imports a version

	guard     *revocationGuard // nil before authentication
	lookahead *vfs.Lookahead   // attached to ctx; nil unless this is a plain object request on a remote volume
}

// ServeHTTP implements http.Handler.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var id [8]byte
	rand.Read(id[:])
	q := &request{Door: d, w: w, r: r, ctx: r.Context(), id: strings.ToUpper(hex.EncodeToString(id[:]))}
	w.Header().Set("X-Amz-Request-Id", q.id)
	w.Header().Set("X-Amz-Id-2", hostID)
	w.Header().Set("Server", "Strake")
	defer q.unwatchRevocation()
	if err := q.serve(); err != nil {
		q.replyError(err)
	}
}

func (q *request) serve() error {
	if q.parseAddress(); q.isWebsite {
		return q.serveSite()
	}
	query, err := url.ParseQuery(q.r.URL.RawQuery)
	if err != nil {
		return apiErrorf("InvalidURI", "The query of the URL is not understood: %v", err)
	}
	q.query = query
	if q.r.Method == http.MethodOptions {
		return q.servePreflight()
	}
	if call := minioCall(q); call != "" {
		return refuseMinioCall(q, call)
	}
	q.setCORSHeaders()
	if p := httpdoor.ProbeOf(q.r, q.opts.Domains, q.opts.WebsiteDomains); p != httpdoor.NoProbe {
		p.Answer(q.w, q.probes.passes(q.ctx, &q.opts, p))
		return nil
	}
	if q.isSTS() {
		return q.serveSTS()
	}
	if q.isForm() {
		q.formHeader = q.r.Header
		return q.postForm()
	}
	if err := q.authenticate(); err != nil {
		return err
	}
	q.copyQueryToHeaders()
	op, err := q.selectOperation()
	if err != nil {
		return err
	}
	q.stagesUpload = op.subresource == "uploads" || op.subresource == "uploadId" && op.method == http.MethodPut
	done, release, err := runBlind(q, op)
	defer release()
	if done {
		return err
	}
	if q.opts.RemoteVolumes && op.object && op.subresource == "" && op.header == "" && op.method != http.MethodDelete {
		q.lookahead = new(vfs.Lookahead)
		q.ctx = vfs.WithLookahead(q.ctx, q.lookahead)
		q.beginLookahead(q.key)
	}
	if q.bucketName != "" && !op.createsBucket {
		if q.bucket, err = q.openBucket(q.ctx, q.bucketName); err != nil {
			return err
		}
		q.setCORSHeaders()
		if err := checkExpectedOwner(q, q.bucket, "X-Amz-Expected-Bucket-Owner"); err != nil {
			return err
		}
	}
	noteOperation(q, op)
	if op.action != "" && !op.keysInBody {
		err := q.authorizeWith(op.action, q.key, op.tagKeys(q.r.Header), false)
		// A denied listing may still show the user's own entries, and a part may be allowed by its upload's headers.
		if err != nil && !q.limitToSharedFolders(op, err) && !limitToOwnUploads(q, op, err) && !allowedAsUpload(q, op) {
			return err
		}
	}
	return op.run(q)
}

// noteOperation names the request in its audit event.
func noteOperation(q *request, op *operation) {
	audit.Note(q.ctx, func(e *audit.Event) {
		e.Resource, e.Request = strings.TrimSuffix(q.bucketName+"/"+q.key, "/"), q.id
		if op.action != "" {
			e.Action = op.action
		}
	})
}

// beginLookahead lets a remote volume fetch the bucket and the key's path in one round trip. The hint lasts until the key
// has been looked up.
func (q *request) beginLookahead(key string) {
	if q.lookahead == nil {
		return
	}
	if p, err := keyspace.Locate(key); err == nil {
		q.lookahead.Begin(vfs.PathAhead{
			Cred: q.cred, Names: slices.Concat([]string{q.bucketName}, p.Dirs, []string{p.Base}), Xattrs: []string{vfs.ObjectXattr},
		})
	}
}

// parseAddress extracts the bucket and key from the host name and path.
func (q *request) parseAddress() {
	host := q.r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	path := strings.TrimPrefix(q.r.URL.Path, "/")
	if b := q.opts.siteBucket(host); b != "" {
		q.bucketName, q.key, q.isWebsite = b, path, true
		return
	}
	for _, d := range q.opts.Domains {
		if b, ok := strings.CutSuffix(strings.ToLower(host), "."+strings.ToLower(d)); ok && b != "" {
			q.bucketName, q.key, q.virtualHosted = b, path, true
			return
		}
	}
	q.bucketName, q.key, _ = strings.Cut(path, "/")
}

// authenticate verifies the signature, if there is one, and sets the request's user.
func (q *request) authenticate() error {
	sig, err := sigv4.Parse(q.r)
	if err != nil {
		return err
	}
	if sig == nil {
		q.setUser(iam.Nobody())
		return nil
	}
	sig.Keys = &q.signingKeys
	if q.virtualHosted {
		sig.Bucket = q.bucketName
	}
	if sig.Payload == "" {
		sig.Payload = q.bodySHA256
	}
	user, err := signer(q.ctx, q.opts.Users, audit.ClientAddress(q.r), sig.AccessKey, sig.Token, func(secret string) error {
		return sig.Verify(q.r, secret, q.opts.Clock.Now())
	})
	if err != nil {
		return err
	}
	if sig.Presigned && !user.SignedAfterDeletion(sig.Time) {
		return apiErrorf("AccessDenied", "This URL was signed with an access key that has been deleted since: sign it again")
	}
	q.sig = sig
	q.setUser(user)
	return nil
}

// copyQueryToHeaders turns x-amz-* parameters into headers, because SDKs move headers there when they presign a
// URL. Call it after authentication. A parameter replaces a header of its name, which signature version 2 would
// leave unsigned.
func (q *request) copyQueryToHeaders() {
	for name, values := range q.query {
		name = http.CanonicalHeaderKey(name)
		// SDKs presign before the body is known, and describe an empty one unless the caller has given a checksum.
		placeholder := name == "X-Amz-Content-Sha256" || name == "X-Amz-Sdk-Checksum-Algorithm" || isEmptyChecksum(name, values[0])
		if strings.HasPrefix(name, "X-Amz-") && !placeholder {
			q.r.Header.Set(name, values[0])
		}
	}
}

// checkExpectedOwner returns AccessDenied if header names another account than the owner of b.
func checkExpectedOwner(q *request, b *bucket, header string) error {
	if want := q.r.Header.Get(header); want != "" && want != ownerOf(q.bucketOwner(b)).ID {
		return apiErrorf("AccessDenied", "The bucket %s is not owned by %s", b.name, want)
	}
	return nil
}

func (q *request) setUser(user *iam.Identity) {
	q.user, q.cred = user, user.As(doorName)
	q.cred.Unprivileged = !(&access.Grant{User: user}).Administers()
	q.watchRevocation()
	audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key = user.Name, user.Key })
}

// authorize checks that the access policies allow action on key, or on the bucket if key is empty.
func (q *request) authorize(action, key string) error {
	return q.authorizeWith(action, key, nil, false)
}

// authorizeWith is authorize with additional condition keys. granted means that the object's ACL allows the action.
func (q *request) authorizeWith(action, key string, more map[string][]string, granted bool) error {
	r := &iam.Request{Action: action, Resource: q.bucketName, Context: q.conditionKeys()}
	if key != "" {
		r.Resource += "/" + key
	}
	maps.Copy(r.Context, lockHeaderKeys(q, action))
	maps.Copy(r.Context, more)
	b := &access.Bucket{Name: q.bucketName}
	if q.bucket != nil {
		b = q.bucket.authorizer
	}
	if err := b.May(q.user, r, granted); err != nil {
		return err
	}
	q.cred = b.Cred(q.user, q.cred)
	q.guard.track(usedPermission{r, q.bucket != nil, b.Name, granted})
	return nil
}

func (q *request) replyXML(status int, v any) error {
	b, err := xml.Marshal(v)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode a response")
	}
	if q.early.sent {
		return q.writeBytes(b)
	}
	q.w.Header().Set("Content-Type", "application/xml")
	q.w.WriteHeader(status)
	return q.writeString(xml.Header + string(b))
}

// writeString sends part of the response body, within ioTimeout.
func (q *request) writeString(text string) error { return q.writeBytes([]byte(text)) }

func (q *request) writeBytes(text []byte) error {
	q.responseStarted = true
	conn := http.NewResponseController(q.w)
	_ = conn.SetWriteDeadline(ioDeadline(true)) // not every connection supports deadlines
	defer func() { _ = conn.SetWriteDeadline(ioDeadline(false)) }()
	_, err := q.w.Write(text)
	return err
}

// absoluteURL returns path with the scheme and host that the client used.
func (q *request) absoluteURL(path string) string {
	if httpdoor.Client(q.r).TLS {
		return "https://" + q.r.Host + path
	}
	return "http://" + q.r.Host + path
}

func (q *request) replyEmpty(status int) error {
	q.w.WriteHeader(status)
	q.responseStarted = true
	return nil
}

// maxXMLBodyBytes limits an XML request body, in bytes. It fits 1,000 escaped keys of maximum length.
const maxXMLBodyBytes = 8 << 20

func (q *request) readXML(v any) error {
	b, err := q.readBody(maxXMLBodyBytes)
	if err != nil {
		return err
	}
	return decodeXML(q.ctx, b, v)
}

// readBody reads and verifies a request body of at most limit bytes.
func (q *request) readBody(limit int) ([]byte, error) {
	body, err := q.newBody()
	if err != nil {
		return nil, err
	}
	b, err := httpdoor.ReadDocument(q.r, body, limit)
	if errors.Is(err, fsapi.TooBig) {
		return nil, apiErrorf("EntityTooLarge", "The body has more than %d bytes", limit)
	}
	if err != nil {
		return nil, err
	}
	return b, body.verify()
}
