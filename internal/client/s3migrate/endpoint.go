package s3migrate

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" // S3 asks for Content-MD5
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
)

// Server holds the address and credentials of an S3 server. Requests use path-style addressing.
type Server struct {
	URL                  string // scheme, host and port
	AccessKey, SecretKey string
	SessionToken         string // of temporary credentials; "": none
	Region               string // "": the one that the server asks for
}

const (
	// responseTimeout is how long a server may stay silent before or during a response.
	responseTimeout = 10 * time.Minute
	// maxDocument bounds a response that is read into memory, in bytes.
	maxDocument = 256 << 20
)

// endpoint sends signed requests. Safe for concurrent use.
type endpoint struct {
	role   string // for messages: "the source" or "Strake"
	base   url.URL
	keys   aws.Credentials
	routes sync.Map // bucket name to route; "" has the default
	signer *v4.Signer
	http   *http.Transport // no http.Client: route decides which redirects are followed
	// identified is set once a response had a request ID.
	identified atomic.Bool
}

func newEndpoint(role string, s Server, roots *x509.CertPool, connections int) (*endpoint, error) {
	u, err := url.Parse(units.Endpoint(s.URL))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || strings.Trim(u.Path, "/") != "" ||
		u.RawQuery != "" {
		return nil, fsapi.Errorf(fsapi.Invalid,
			"write the address of %s as https://HOST:PORT or http://HOST:PORT, without keys or a path", role)
	}
	e := &endpoint{
		role: role, base: url.URL{Scheme: u.Scheme, Host: strings.ToLower(u.Host)},
		keys:   aws.Credentials{AccessKeyID: s.AccessKey, SecretAccessKey: s.SecretKey, SessionToken: s.SessionToken},
		signer: v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }),
		http: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: 30 * time.Second}).DialContext,
			TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, TLSHandshakeTimeout: time.Minute,
			DisableCompression:  true, // objects with Content-Encoding: gzip are copied as they are
			MaxIdleConnsPerHost: connections, IdleConnTimeout: 20 * time.Second, ResponseHeaderTimeout: responseTimeout,
			ReadBufferSize: 64 << 10, WriteBufferSize: 64 << 10,
		},
	}
	e.routes.Store("", route{host: e.base.Host, region: cmp.Or(s.Region, "us-east-1")})
	return e, nil
}

// call describes an S3 request.
type call struct {
	method      string
	bucket, key string
	query       url.Values
	header      http.Header
	document    []byte    // a signed body
	stream      io.Reader // or an unsigned body of size bytes
	size        int64
}

// responseError is a response whose status is not 2xx. The exported fields are decoded from its body.
type responseError struct {
	role     string
	status   int
	inJSON   bool // the body was JSON, as from MinIO's admin API
	Code     string
	Message  string
	Region   string // of the bucket; "": not named
	Endpoint string // host and port at which the server wants the request; "": not named
}

// Error implements error.
func (r *responseError) Error() string {
	if r.Code == "" {
		return fmt.Sprintf("%s answers %d %s", r.role, r.status, http.StatusText(r.status))
	}
	return fmt.Sprintf("%s answers %s: %s", r.role, r.Code, r.Message)
}

const noSuchBucket = "NoSuchBucket"

// responseOf returns the responseError in err's chain, or a zero one. It never returns nil.
func responseOf(err error) *responseError {
	if r, ok := errors.AsType[*responseError](err); ok {
		return r
	}
	return &responseError{}
}

// transient reports whether trying again may help.
func transient(err error) bool {
	switch status := responseOf(err).status; status {
	case 0:
		_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
		return errors.Is(err, errConnection) && !certificate
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	default:
		return status >= http.StatusInternalServerError || status == http.StatusTooManyRequests
	}
}

var errConnection = errors.New("the connection failed")

// send makes a request, and follows redirects to other regions unless the body is a stream. The caller must
// close the response's body. A status other than 2xx is returned as a *responseError.
func (e *endpoint) send(ctx context.Context, c call) (*http.Response, error) {
	by := e.routeOf(c.bucket)
	for hops := 0; ; hops++ {
		resp, err := e.sendBy(ctx, c, by)
		next := by.after(responseOf(err))
		if next == by || hops == maxHops || c.stream != nil {
			return resp, e.explainRedirect(err)
		}
		by = next
		e.routes.Store(c.bucket, by)
	}
}

func (e *endpoint) sendBy(ctx context.Context, c call, by route) (*http.Response, error) {
	ctx, cancel := context.WithCancel(ctx)
	req, err := e.request(ctx, c, by)
	if err != nil {
		cancel()
		return nil, err
	}
	if c.method == http.MethodGet || c.method == http.MethodHead { // not signed, since a proxy may remove it
		req.Header.Set("Cache-Control", "no-cache")
	}
	sent := time.Now()
	resp, err := e.http.RoundTrip(req)
	if err != nil {
		cancel()
		return nil, e.connectionError(err)
	}
	resp.Body = &watchedBody{ReadCloser: resp.Body, from: e, cancel: cancel}
	mustBeFresh := c.readsDocument() || resp.StatusCode == http.StatusNotFound && !c.isDiscovery() // an object's ETag is checked
	if mustBeFresh && predates(resp.Header, sent) {
		resp.Body.Close()
		return nil, e.connectionError(errors.New("the answer comes from a cache: turn the proxy's caching off, or give the server's own address"))
	}
	if hasRequestID(resp.Header) {
		e.identified.Store(true)
	}
	if resp.StatusCode/100 == 2 && e.verifySuccess(&c, resp.Header) {
		return resp, nil
	}
	defer resp.Body.Close()
	r := &responseError{role: e.role, status: resp.StatusCode}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // without a document the status counts
	if xml.Unmarshal(text, r) != nil {
		r.inJSON = json.Unmarshal(text, r) == nil && r.Code != ""
	}
	r.readRedirect(resp.Header)
	if resp.StatusCode/100 == 2 || !e.verifyError(&c, r, resp.Header, text) {
		return nil, e.unverified(resp.StatusCode)
	}
	return nil, r
}

func (e *endpoint) connectionError(err error) error {
	if errors.Is(err, errConnection) { // a stream from the other side has failed
		return err
	}
	return fmt.Errorf("%s at %s: %w: %w", e.role, e.base.Host, errConnection, err)
}

func (e *endpoint) request(ctx context.Context, c call, by route) (*http.Request, error) {
	u := url.URL{Scheme: e.base.Scheme, Host: by.host}
	u.Path = "/" + c.bucket
	if c.key != "" {
		u.Path += "/" + c.key
	}
	u.RawPath, u.RawQuery = sigv4.Escape(u.Path, true), strings.ReplaceAll(c.query.Encode(), "+", "%20")
	body, payload := c.stream, sigv4.UnsignedPayload
	if body == nil {
		sum := sha256.Sum256(c.document)
		body, payload, c.size = bytes.NewReader(c.document), hex.EncodeToString(sum[:]), int64(len(c.document))
	}
	req, err := http.NewRequestWithContext(ctx, c.method, u.String(), body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = c.size
	maps.Copy(req.Header, c.header)
	if len(c.document) > 0 {
		sum := md5.Sum(c.document)
		req.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	req.Header.Set("X-Amz-Content-Sha256", payload)
	req.Header.Set("User-Agent", "strake-migrate")
	return req, e.signer.SignHTTP(ctx, e.keys, req, payload, "s3", by.region, time.Now())
}

// fetch makes a request and reads the whole response.
func (e *endpoint) fetch(ctx context.Context, c call) ([]byte, http.Header, error) {
	resp, err := e.send(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument))
	if err == nil && c.readsDocument() && !e.verifyDocument(&c, resp, text) {
		return nil, nil, e.unverified(resp.StatusCode)
	}
	return text, resp.Header, err
}

// listBuckets returns the creation date of each bucket.
func (e *endpoint) listBuckets(ctx context.Context) (map[string]time.Time, error) {
	created, query := map[string]time.Time{}, url.Values{}
	for {
		var doc struct {
			XMLName xml.Name `xml:"ListAllMyBucketsResult"`
			Buckets []struct {
				Name         string
				CreationDate time.Time
			} `xml:"Buckets>Bucket"`
			ContinuationToken string
		}
		text, _, err := e.fetch(ctx, call{method: http.MethodGet, query: query})
		if err != nil {
			return nil, err
		}
		if xml.Unmarshal(text, &doc) != nil {
			return nil, fsapi.Errorf(fsapi.Invalid,
				"%s does not answer as an S3 server does: give the address of its API, not of its console", e.base.Host)
		}
		before := len(created)
		for _, b := range doc.Buckets {
			created[b.Name] = b.CreationDate
		}
		if doc.ContinuationToken == "" || len(created) == before {
			return created, nil
		}
		query.Set("continuation-token", doc.ContinuationToken)
	}
}

// isSameAs reports whether e is the server strake, possibly at another address. If both return the same host ID,
// it requests a random bucket from e, signed with strake's credentials. Only the same server accepts that
// signature, and another server gains nothing by replaying the request.
func (e *endpoint) isSameAs(ctx context.Context, strake *endpoint) bool {
	if e.base == strake.base {
		return true
	}
	const hostID = "X-Amz-Id-2"
	_, theirs, _ := e.fetch(ctx, call{method: http.MethodGet})
	if _, ours, err := strake.fetch(ctx, call{method: http.MethodGet}); err != nil || theirs.Get(hostID) != ours.Get(hostID) {
		return false
	}
	twin := &endpoint{base: e.base, keys: strake.keys, signer: e.signer, http: e.http}
	twin.routes.Store("", e.routeOf(""))
	_, _, err := twin.fetch(ctx, call{method: http.MethodGet, bucket: strings.ToLower(rand.Text())})
	return responseOf(err).Code == noSuchBucket
}

// watchedBody cancels a request whose response stalls, and wraps read errors in errConnection.
type watchedBody struct {
	io.ReadCloser
	from   *endpoint
	cancel context.CancelFunc
}

// Read implements io.Reader.
func (b *watchedBody) Read(p []byte) (int, error) {
	timer := time.AfterFunc(responseTimeout, b.cancel)
	defer timer.Stop()
	n, err := b.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = b.from.connectionError(err)
	}
	return n, err
}

// Close implements io.Closer.
func (b *watchedBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
