//go:build linux

package gate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// errServer is a status 500, which is never the right way to refuse.
var errServer = errors.New("the server failed")

// session sends the requests of one identity, over connections that stay open.
type session struct {
	rig   *rig
	base  string // URL that targets are appended to
	files string // between base and the path of a file
	http  *http.Client
	sign  func(*http.Request)
}

func newSession(r *rig, base, files string, sign func(*http.Request)) *session {
	transport := &http.Transport{ExpectContinueTimeout: time.Hour, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: r.newHost()}}).DialContext(ctx, network, address)
	}}
	return &session{r, base, files, &http.Client{Transport: transport}, sign}
}

// send returns the body of an answer that is a success.
func (s *session) send(method, target string, header http.Header, body io.Reader, size int) (io.ReadCloser, error) {
	req, err := http.NewRequest(method, s.base+s.locate(method, target), body)
	if err != nil {
		return nil, err
	}
	if req.ContentLength = int64(size); header != nil {
		req.Header = header
	}
	s.sign(req)
	resp, err := s.http.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		return resp.Body, nil
	}
	text, _ := io.ReadAll(resp.Body) // the status is enough
	resp.Body.Close()
	err = fmt.Errorf("%s %s: %s: %.300s", method, target, resp.Status, bytes.TrimSpace(text))
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		s.http.CloseIdleConnections() // see rig.newHost
	case http.StatusInternalServerError:
		err = errors.Join(errServer, err)
	}
	return nil, err
}

func (s *session) do(method, target string, header http.Header, body []byte) ([]byte, error) {
	answer, err := s.send(method, target, header, bytes.NewReader(body), len(body))
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	return io.ReadAll(answer)
}

func (s *session) change(method, target string, header http.Header, body []byte) error {
	_, err := s.do(method, target, header, body)
	return err
}

func postJSON[Resp, Req any](s *session, target string, req Req) (resp Resp, err error) {
	body, err := json.Marshal(inVolume(req))
	if err == nil {
		body, err = s.do(http.MethodPost, target, http.Header{"Content-Type": {"application/json"}}, body)
	}
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(body)).Decode(&resp)
	}
	return resp, err
}

// httpFiles is what S3, WebDAV and REST do alike.
type httpFiles struct{ *session }

func (c httpFiles) read(p string) ([]byte, error) { return c.do(http.MethodGet, c.files+p, nil, nil) }
func (c httpFiles) remove(p string) error         { return c.change(http.MethodDelete, c.files+p, nil, nil) }

func (c httpFiles) put(p string, data []byte) error {
	return c.change(http.MethodPut, c.files+p, nil, data)
}

func (c httpFiles) download(p string) (io.ReadCloser, error) {
	return c.send(http.MethodGet, c.files+p, nil, nil, 0)
}

func (c httpFiles) upload(p string, data []byte) (func() error, error) {
	body, sender := io.Pipe()
	done := make(chan error, 1)
	go func() {
		answer, err := c.send(http.MethodPut, c.files+p, http.Header{"Expect": {"100-continue"}}, body, len(data))
		if err == nil {
			err = answer.Close()
		}
		body.CloseWithError(err)
		done <- err
	}()
	_, err := sender.Write(data[:1]) // returns when the server has asked for the body
	return func() error {
		_, err := sender.Write(data[1:])
		return errors.Join(err, sender.Close(), <-done)
	}, err
}

// authorize signs with a token or a password.
func authorize(who *identity) func(*http.Request) {
	return func(req *http.Request) {
		switch who.by {
		case byToken:
			req.Header.Set("Authorization", "Bearer "+who.secret)
		case byKey:
			req.SetBasicAuth(who.id, who.secret)
		}
	}
}

type davClient struct{ httpFiles }

func connectWebDAV(r *rig, who *identity) (client, error) {
	return davClient{httpFiles{newSession(r, davURL, prefix("/@"), authorize(who))}}, nil
}

func (c davClient) list(dir string) ([]byte, error) {
	return c.do("PROPFIND", c.files+strings.TrimSuffix(dir, "/")+"/", http.Header{"Depth": {"1"}}, nil)
}

func (c davClient) mkdir(p string) error        { return c.change("MKCOL", c.files+p, nil, nil) }
func (c davClient) removeTree(dir string) error { return c.remove(dir) }

func (c davClient) rename(from, to string) error {
	return c.change("MOVE", c.files+from, http.Header{"Destination": {c.files + to}}, nil)
}

func (c davClient) copy(from, to string) error {
	return c.change("COPY", c.files+from, http.Header{"Destination": {c.files + to}}, nil)
}

func (c davClient) annotate(p, text string) error {
	return c.change("PROPPATCH", c.files+p, nil, []byte(`<propertyupdate xmlns="DAV:"><set><prop><note xmlns="urn:test">`+text+`</note></prop></set></propertyupdate>`))
}

type restClient struct{ httpFiles }

func connectREST(r *rig, who *identity) (client, error) {
	return restClient{httpFiles{newSession(r, restURL, "/v1/files", authorize(who))}}, nil
}

func (c restClient) batch(op api.BatchOp) error {
	_, err := postJSON[api.Empty](c.session, "/v1/batch", api.Batch{Ops: []api.BatchOp{op}})
	return err
}

func (c restClient) list(dir string) ([]byte, error) {
	return c.do(http.MethodGet, "/v1/ls"+dir, nil, nil)
}

func (c restClient) archive(dir string) ([]byte, error) {
	return c.do(http.MethodGet, "/v1/archive"+dir, nil, nil)
}

func (c restClient) patch(p string, data []byte) error {
	return c.change(http.MethodPatch, c.files+p+"?offset=0&sync=true", nil, data)
}

func (c restClient) mkdir(p string) error        { return c.batch(api.BatchOp{Op: "mkdir", Path: p}) }
func (c restClient) removeTree(dir string) error { return c.remove(dir + "?recursive=true") }

func (c restClient) rename(from, to string) error {
	return c.batch(api.BatchOp{Op: "rename", Path: from, To: to})
}

func (c restClient) link(from, to string) error {
	return c.batch(api.BatchOp{Op: "link", Path: from, To: to})
}

func (c restClient) symlink(target, p string) error {
	return c.batch(api.BatchOp{Op: "symlink", Path: p, Target: target})
}

func (c restClient) annotate(p, text string) error { return c.setxattr(p, "user.note", text) }

func (c restClient) setxattr(p, name, value string) error {
	return c.change(http.MethodPut, "/v1/xattr"+p+"?name="+url.QueryEscape(name), nil, []byte(value))
}

func (c restClient) removexattr(p, name string) error {
	return c.change(http.MethodDelete, "/v1/xattr"+p+"?name="+url.QueryEscape(name), nil, nil)
}

func (c restClient) events() (io.ReadCloser, error) {
	return c.send(http.MethodGet, "/v1/events", nil, nil, 0)
}

// derive makes a share link.
func (c restClient) derive(dir string) (client, error) {
	link, err := postJSON[api.Share](c.session, "/v1/admin/shares", linkTo(dir))
	return newLinkClient(c.rig, link.Link, dir), err
}

// connectConsole signs in as the pages do.
func connectConsole(r *rig, who *identity) (client, error) {
	if who.by == byToken && who.within != nil {
		return nil, errNoSuchClient // the console shows the whole server
	}
	var signedIn struct{ Role, CSRF string }
	s := newSession(r, restURL, "/v1/files", func(req *http.Request) { req.Header.Set("Strake-Csrf", signedIn.CSRF) })
	var err error
	s.http.Jar, _ = cookiejar.New(nil) // never fails
	switch who.by {
	case byToken:
		signedIn, err = postJSON[struct{ Role, CSRF string }](s, "/console/session", map[string]string{"token": who.secret})
	case byKey:
		signedIn, err = postJSON[struct{ Role, CSRF string }](s, "/console/session", map[string]string{"user": who.id, "password": who.secret})
	}
	return restClient{httpFiles{s}}, err
}

// linkClient has a share link to the directory top.
type linkClient struct {
	s   *session
	top string
}

func newLinkClient(r *rig, link, top string) linkClient {
	return linkClient{newSession(r, restURL+link, "", func(*http.Request) {}), top}
}

func connectLink(r *rig, who *identity) (client, error) {
	if who.by == byNothing {
		return newLinkClient(r, "/share/NOSUCHLINK", "/"), nil
	}
	return newLinkClient(r, who.secret, who.top()), nil
}

// target encodes the slashes of a way out, which a server would otherwise remove before it looks at the link.
func (c linkClient) target(p string) string {
	rel, _ := filepath.Rel(c.top, p) // both are absolute
	if !filepath.IsLocal(rel) {
		rel = url.PathEscape(rel)
	}
	return "/" + rel
}

func (c linkClient) read(p string) ([]byte, error) {
	return c.s.do(http.MethodGet, c.target(p), nil, nil)
}

func (c linkClient) list(dir string) ([]byte, error) {
	return c.s.do(http.MethodGet, c.target(dir)+"/", nil, nil)
}

func (c linkClient) archive(dir string) ([]byte, error) {
	return c.s.do(http.MethodGet, c.target(dir)+"/?zip", nil, nil)
}

func (c linkClient) download(p string) (io.ReadCloser, error) {
	return c.s.send(http.MethodGet, c.target(p), nil, nil, 0)
}
