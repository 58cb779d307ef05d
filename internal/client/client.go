// Package client calls the REST API of a Strake server: over the Unix socket in its data directory, or over TCP
// with a token or a user's secret.
//
// It connects, retries after a failover (retry.go), and turns failures into errors that name the next step. It
// knows nothing of what the commands print.
package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
)

// Client calls one server, or whichever of several nodes of a cluster is reachable. Configure it before the
// first request; after that it is safe for concurrent use.
type Client struct {
	http  *http.Client
	base  string
	token string
	user  *url.Userinfo // sent instead of token; nil: none
	name  string        // the address, for messages
	err   error         // if not nil, every request fails with it
	nodes nodeList      // the alternative addresses; nil for a single server

	unauthorizedErr error         // see OnRefusal; nil: the default message
	retries         bool          // see EnableRetries
	waits           *waitReporter // see ReportWaits; nil: none
	pin             *StorePin     // nil: any store will do
	dataDir         string        // of the server, if it is reached by its socket
}

// socketHost is the host of requests that go to a socket in a data directory.
const socketHost = "strake"

// tcpTransport is like http.DefaultTransport, which a program that imports this package may have replaced, but keeps more
// idle connections. With two, a copy of many files would reconnect for most requests, and run out of ports.
var tcpTransport = &http.Transport{
	Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
	ForceAttemptHTTP2: true, MaxIdleConnsPerHost: idleConns, IdleConnTimeout: 90 * time.Second,
	TLSHandshakeTimeout: 10 * time.Second, ExpectContinueTimeout: continueTimeout,
}

// continueTimeout is how long a request with Upload.Expect waits before it sends its body anyway.
const continueTimeout = time.Second

// Socket returns the path of the Unix socket in a data directory.
func Socket(dataDir string) string { return filepath.Join(dataDir, "run", "strake.sock") }

// Dial returns a client for the server at address (see Base), or for the socket in dataDir if address is empty.
// A comma-separated list of addresses names the nodes of a cluster. Dial does not connect; an invalid address
// fails every request.
func Dial(address, token, dataDir string) *Client {
	if strings.Contains(address, ",") {
		return dialNodes(address, token)
	}
	if address != "" {
		base, err := Base(address)
		h := &http.Client{CheckRedirect: checkRedirect, Transport: tcpTransport}
		return &Client{http: h, base: base, token: cleanToken(token), name: base, err: err}
	}
	sock := Socket(dataDir)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "unix", sock)
	}
	t := &http.Transport{DialContext: dial, MaxIdleConnsPerHost: idleConns, ExpectContinueTimeout: continueTimeout}
	return &Client{http: &http.Client{Transport: t}, base: "http://" + socketHost, name: sock, dataDir: dataDir}
}

// cleanToken strips the white space, quotes and "Bearer" prefix that a pasted token may have.
func cleanToken(s string) string {
	s = textfile.Value([]byte(s))
	if kind, rest, ok := strings.Cut(s, " "); ok && strings.EqualFold(kind, "Bearer") {
		s = strings.TrimSpace(rest)
	}
	return strings.Trim(s, `"'`)
}

// Refused returns a client that fails every request with err.
func Refused(err error) *Client { return &Client{err: err} }

// Err returns the error with which every call fails, such as that of a bad address, or nil.
func (c *Client) Err() error { return c.err }

// Trust adds the certificate authorities in a PEM file to the system's. If the file is unusable, every request
// fails.
func (c *Client) Trust(caFile string) {
	pem, err := textfile.Read(caFile)
	if err != nil {
		c.err = fsapi.Wrap(fsapi.IO, err, "read the certificates to trust")
		return
	}
	c.TrustPEM(pem, caFile)
}

// TrustPEM is like Trust, but takes the content of the file. name identifies it in errors.
func (c *Client) TrustPEM(pem []byte, name string) {
	if c.nodes != nil {
		for _, n := range c.nodes {
			n.TrustPEM(pem, name)
			c.err = n.err
		}
		return
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(textfile.Decode(pem)) {
		c.err = fsapi.Errorf(fsapi.Invalid, "%s holds no certificate in PEM", name)
	}
	c.http.Transport = &http.Transport{
		Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, MaxIdleConnsPerHost: idleConns, ExpectContinueTimeout: continueTimeout,
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
	}
}

// Do sends a request to an escaped URL path. body may be nil. The caller closes the body of the response. A
// status of 400 or more becomes an error of the kind that the server reports. The download of a file resumes if
// its connection is lost.
func (c *Client) Do(ctx context.Context, method, path string, q url.Values, header http.Header, body io.Reader) (*http.Response, error) {
	resp, err := c.doWithRetries(ctx, method, path, q, header, body)
	if err == nil && method == http.MethodGet {
		resp.Body = c.resumable(ctx, path, q, header, resp)
	}
	return resp, err
}

// do makes a single attempt.
func (c *Client) do(ctx context.Context, method, path string, q url.Values, header http.Header, body io.Reader) (*http.Response, error) {
	if c.err != nil {
		return nil, c.err
	}
	if c.dataDir != "" && strings.HasPrefix(path, apiv1.Prefix+"/") { // health checks do not wait
		awaitRestart(ctx, c.dataDir)
	}
	u := c.base + path
	if len(q) > 0 {
		u += "?" + q.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, u, body)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "make request")
	}
	extra, _ := ctx.Value(headerKey{}).(http.Header)
	maps.Copy(req.Header, extra)
	maps.Copy(req.Header, header)
	if c.retries && method != http.MethodGet && method != http.MethodHead { // a change cannot always be retried, so it waits out an outage
		req.Header.Set(api.WaitHeader, "1")
		defer watchWait(ctx, c)()
	}
	c.authorize(req)
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.transportError(err)
	}
	if resp.StatusCode >= 400 {
		defer resp.Body.Close()
		return nil, c.responseError(resp)
	}
	return resp, nil
}

// ErrNoServer is wrapped by the error of a request that could not connect. Further requests would fail, too.
var ErrNoServer = errors.New("no server answers")

var errBehindProxy = errors.New("if that is a proxy, check that the server behind it is running")

// Unavailable reports whether a request, or the reading of its answer, has failed because the server cannot be reached,
// has stopped or has no leader.
func Unavailable(err error) bool {
	if err == nil {
		return false
	}
	_, network := errors.AsType[*net.OpError](err)
	timeout, ok := errors.AsType[net.Error](err)
	return network || ok && timeout.Timeout() || interrupted(err) || isDisconnect(err) ||
		errors.Is(err, ErrNoServer) || errors.Is(err, ErrUnknownOutcome) || errors.Is(err, errBehindProxy) || errors.Is(err, ErrCutShort)
}

// transportError converts an error of net/http into one that names the likely cause and the next step.
func (c *Client) transportError(err error) error {
	if errors.Is(err, context.Canceled) {
		return fsapi.Wrap(fsapi.Interrupted, context.Canceled, "ask the server at "+c.name)
	}
	var refused *fsapi.Error
	if errors.As(err, &refused) { // from checkRedirect
		return refused
	}
	if errors.Is(err, os.ErrNotExist) || strings.Contains(err.Error(), "connection refused") {
		return c.connRefusedError()
	}
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &unknown) && c.pin.isSet() {
		return fsapi.Errorf(fsapi.NoDevice,
			"the server at %s has a certificate of another authority than when the volume was mounted: it may have been installed again",
			c.name)
	}
	if errors.As(err, &unknown) {
		return fsapi.Errorf(fsapi.Unauthorized,
			"the certificate of the server at %s is not signed by a trusted authority: give the authority's certificate with --ca (%w)",
			c.name, err)
	}
	var plain tls.RecordHeaderError
	if errors.As(err, &plain) || strings.Contains(err.Error(), "HTTP response to HTTPS client") { // net/http has no type for it
		return fsapi.Errorf(fsapi.Invalid, "the server at %s does not speak HTTPS: name it with http://, or turn HTTPS on there (tls.mode)",
			c.name)
	}
	if errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.ETIMEDOUT) {
		return fsapi.Errorf(fsapi.NoDevice, "%w at %s: check the address, and that the machine is running (%v)", ErrNoServer, c.name, err)
	}
	switch {
	case strings.Contains(err.Error(), "malformed HTTP"): // net/http has no type for it
		return c.notHTTPError(err)
	case c.base != "http://"+socketHost && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)):
		return fsapi.Errorf(fsapi.IO,
			"%s %w: either it stopped just now, or its cluster has no leader, or it is not Strake's REST interface, "+
				"which has port %s by default", c.name, ErrNoAnswer, defaultPort)
	case isDisconnect(err):
		return c.disconnectError()
	}
	return fsapi.Wrap(fsapi.IO, err, "ask the server at "+c.name)
}

// responseError converts a response with an error status. It may come from a proxy or from another service.
func (c *Client) responseError(resp *http.Response) error {
	if err := c.checkStore(resp.Header); err != nil {
		return err
	}
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	var e api.Error
	// A 401 without this challenge is about credentials that the server itself lacks, such as a bucket's.
	refused := resp.StatusCode == http.StatusUnauthorized && strings.HasPrefix(resp.Header.Get("WWW-Authenticate"), "Bearer")
	switch {
	case refused && c.unauthorizedErr != nil:
		return c.unauthorizedErr
	case refused && c.token == "":
		return fsapi.Errorf(fsapi.Unauthorized,
			"%s wants a token: give one with --token-file, --token or STRAKE_TOKEN; on the server, "+
				"`strake token create NAME` makes one, and the first is in the file 'token' of its data directory", c.name)
	case refused:
		return fsapi.Errorf(fsapi.Unauthorized,
			"%s does not know this token: check that it belongs to that server and was not deleted (`strake token list` there); "+
				"`strake token create NAME` makes a new one", c.name)
	}
	if json.Unmarshal(b, &e) == nil && e.Message != "" {
		return errorOf(resp.StatusCode, &e)
	}
	if resp.StatusCode == http.StatusBadRequest && bytes.Contains(b, []byte("HTTP request to an HTTPS server")) {
		return fsapi.Errorf(fsapi.Invalid, "%s speaks HTTPS only: write --server https://HOST:PORT", c.name)
	}
	if resp.StatusCode >= 500 {
		return fsapi.Errorf(fsapi.Other, "%s answered %s: %w", c.name, resp.Status, errBehindProxy)
	}
	return c.wrongServerError(resp.Header, resp.Status)
}

func errorOf(status int, e *api.Error) error {
	err := &fsapi.Error{Kind: fsapi.Kind(e.Code), Msg: e.Message}
	if status == http.StatusServiceUnavailable && err.Kind == fsapi.IO {
		err.Code = fsapi.CodeOutage
	}
	return api.WithReport(fsapi.InField(e.Field, err), e.Report)
}

// Call is the untyped form of Invoke. It sends req in the query for GET and DELETE, and otherwise as JSON.
func Call[Resp any](ctx context.Context, c *Client, method, path string, req any) (Resp, error) {
	var out Resp
	err := c.exchange(ctx, method, path, req, func(resp *http.Response) (bool, error) {
		err := json.NewDecoder(resp.Body).Decode(&out)
		switch {
		case err == nil:
			return false, nil
		case !isREST(resp.Header):
			return false, c.wrongServerError(resp.Header, resp.Status)
		}
		return false, c.readError(err)
	})
	return out, err
}

// Download copies the response to a GET of path to w. A truncated response is an error.
func (c *Client) Download(ctx context.Context, path string, req any, w io.Writer) error {
	resp, err := c.Do(ctx, http.MethodGet, path, query(req), nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(w, resp.Body); err != nil {
		if isDisconnect(err) {
			return c.disconnectError()
		}
		return fsapi.Wrap(fsapi.IO, err, "receive the server's answer")
	}
	return nil
}

// send encodes req and makes a single attempt. id, unless empty, is sent as api.CommandHeader.
func (c *Client) send(ctx context.Context, method, path, id string, req any) (*http.Response, error) {
	if method == http.MethodGet || method == http.MethodDelete {
		return c.do(ctx, method, path, query(req), nil, nil)
	}
	if s := invalidUTF8Field(req); s != "" {
		return nil, fsapi.Errorf(fsapi.NotSupported, "%q is not valid UTF-8: this command cannot name it; use the mount", s)
	}
	b, err := json.Marshal(req)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "encode request")
	}
	header := http.Header{"Content-Type": {"application/json"}}
	if id != "" {
		header.Set(api.CommandHeader, id)
	}
	if ctx.Value(askKey{}) != nil {
		header.Set(api.ConfirmHeader, api.ConfirmAsk)
	}
	return c.do(ctx, method, path, nil, header, bytes.NewReader(b))
}

// invalidUTF8Field returns the first string field of req that is not valid UTF-8, or "". JSON would replace the
// invalid bytes, and the request would then name a different file.
func invalidUTF8Field(req any) string {
	v := reflect.ValueOf(req)
	if !v.IsValid() || v.Kind() != reflect.Struct {
		return ""
	}
	for i := range v.NumField() {
		if f := v.Field(i); f.Kind() == reflect.String && !utf8.ValidString(f.String()) {
			return f.String()
		}
	}
	return ""
}

// query encodes the non-zero fields of a struct as query parameters, named by their json tags.
func query(req any) url.Values {
	q := url.Values{}
	v := reflect.ValueOf(req)
	if !v.IsValid() || v.Kind() != reflect.Struct {
		return q
	}
	for i := range v.NumField() {
		name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
		f := v.Field(i)
		if f.IsZero() {
			continue
		}
		if f.Kind() == reflect.Pointer { // a pointer to a zero value is sent
			f = f.Elem()
		}
		q.Set(name, fmt.Sprint(f.Interface()))
	}
	return q
}

// FilePath appends the path of a file to a prefix such as "/v1/files", and escapes each of its elements.
func FilePath(prefix, path string) string {
	parts := strings.Split(strings.Trim(path, "/"), "/")
	for i, p := range parts {
		parts[i] = url.PathEscape(p)
	}
	return prefix + "/" + strings.Join(parts, "/")
}

// Ping returns when the server has answered a health check, or the request has failed.
func (c *Client) Ping(ctx context.Context) {
	if resp, err := Send(ctx, c, apiv1.Healthz, "", api.Empty{}, nil, nil); err == nil {
		_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
		_ = resp.Body.Close()
	}
}

// SignIn makes the client authenticate with a user's name or access key and the secret, instead of a token.
// Unless the server uses HTTPS or is on this machine, nothing is sent and every request fails with
// fsapi.Invalid.
func (c *Client) SignIn(user, secret string) {
	c.user = url.UserPassword(user, secret)
	for _, n := range c.nodes { // a request may go to any of them
		n.SignIn(user, secret)
		c.err = cmp.Or(c.err, n.err)
	}
	u, err := url.Parse(c.base)
	if err != nil || c.err != nil { // every call reports it
		return
	}
	if a, _ := netip.ParseAddr(u.Hostname()); u.Scheme != "https" && !a.IsLoopback() && u.Hostname() != "localhost" {
		c.err = fsapi.Errorf(fsapi.Invalid,
			"a user's secret is not sent to %s without TLS: use --server https://HOST:PORT, and set tls.mode on the server", c.name)
	}
}

// authorize adds the client's credential to a request.
func (c *Client) authorize(req *http.Request) {
	if c.user != nil {
		secret, _ := c.user.Password()
		req.SetBasicAuth(c.user.Username(), secret)
	} else if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
}

type headerKey struct{}

// WithHeader returns a context whose requests also have the fields of h. The caller must not modify h afterwards.
func WithHeader(ctx context.Context, h http.Header) context.Context {
	return context.WithValue(ctx, headerKey{}, h)
}
