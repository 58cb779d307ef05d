//go:build linux

package model

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/s3sign"
)

// ownMount is the door of a step in a scene that stands for the mount of the acting computer.
const ownMount = "remote1"

// sceneDoor is a door with an ability that the credentials of a scene have.
func sceneDoor(able func(door) bool) func(door) bool {
	return func(d door) bool {
		m, isMount := d.(*mount)
		return able(d) && (isMount && m.name == ownMount || can[restDoor](d) || can[davDoor](d) || can[s3Door](d))
	}
}

// doors are those at which a credential signs in.
func (c *credential) doors() []string {
	switch c.kind {
	case socket:
		return []string{"rest"}
	case password, adminToken:
		return []string{"rest", "webdav"}
	case computer:
		return []string{"rest", "webdav", "s3", ownMount}
	}
	return []string{"rest", "webdav", "s3"}
}

// httpClients keeps connections open, as real clients do: rights must change on these, too. Safe for concurrent use.
type httpClients struct {
	mu        sync.Mutex
	open      map[*process]*http.Transport // by server
	addresses int                          // that were used
}

// transport returns connections to a node. Strake slows down an address that sends wrong secrets, so a credential
// that should be refused gets a new address each time.
func (h *httpClients) transport(m *machine, refused bool) *http.Transport {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t := h.open[m.server]; t != nil && !refused {
		return t
	}
	h.addresses++
	from := net.IPv4(127, 1, byte(h.addresses/250), byte(1+h.addresses%250))
	t := &http.Transport{DisableKeepAlives: refused, MaxIdleConnsPerHost: 32, DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return m.dialFrom(ctx, from, strings.TrimPrefix(address, loopback+":"))
	}}
	if h.open == nil {
		h.open = map[*process]*http.Transport{}
	}
	if !refused {
		h.open[m.server] = t
	}
	return t
}

// statusError is an HTTP response other than a success.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return fmt.Sprintf("%d %.300s", e.code, e.text) }

func hasStatus(err error, codes ...int) bool {
	var e *statusError
	return errors.As(err, &e) && slices.Contains(codes, e.code)
}

// isRefused reports whether a door denies access, or hides what was asked for.
func isRefused(err error) bool {
	return hasStatus(err, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound) || errors.Is(err, fs.ErrPermission) || isMissing(err)
}

// isCrossDevice reports whether an error is EXDEV, or what REST or WebDAV make of that.
func isCrossDevice(err error) bool {
	return errors.Is(err, syscall.EXDEV) || hasStatus(err, http.StatusConflict)
}

// caller is a credential at one door of one node. Without a credential it is the visitor of a link.
type caller struct {
	*credential
	w       *world
	door    string
	node    *machine
	streams bool // it sends bodies without their length
}

func (c caller) String() string {
	if c.credential == nil {
		return "a visitor at " + c.node.name
	}
	return fmt.Sprintf("%s %q through %s at %s", c.kind, c.name, c.door, c.node.name)
}

// rest is a credential at the REST door of the next node.
func (w *world) rest(c *credential) caller {
	return caller{credential: c, w: w, door: "rest", node: w.nextNode()}
}

func (c caller) url(target string) string {
	return "http://" + loopback + map[string]string{"rest": ":7420", "s3": ":7421", "webdav": ":7422"}[c.door] + target
}

// send makes a request. header has names and values in turn.
func (c caller) send(method, target string, body []byte, header ...string) ([]byte, error) {
	req, err := http.NewRequest(method, c.url(target), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if c.streams && len(body) > 0 {
		req.ContentLength = -1
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	resp, err := c.roundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode >= 300 {
		return nil, &statusError{resp.StatusCode, strings.TrimSpace(string(body))}
	}
	return body, err
}

func (c caller) roundTrip(req *http.Request) (*http.Response, error) {
	switch {
	case c.credential == nil:
	case c.kind == socket:
		return c.w.front.api.Do(req.Context(), req.Method, req.URL.Path, req.URL.Query(), req.Header, req.Body)
	case c.door == "s3":
		signer := s3sign.Signer{ID: c.id, Secret: c.secret}
		if err := signer.S3(req); err != nil {
			return nil, err
		}
	case c.kind == adminToken:
		req.Header.Set("Authorization", "Bearer "+c.secret)
	case c.kind == accessKey || c.kind == computer:
		req.SetBasicAuth(c.id, c.secret)
	default:
		req.SetBasicAuth(c.user.name, c.secret)
	}
	return c.w.clients.transport(c.node, c.credential != nil && !c.works()).RoundTrip(req)
}

// post calls a route of the REST door, and decodes the response into resp unless that is nil.
func (c caller) post(route string, req, resp any) error {
	body, err := json.Marshal(req)
	if err == nil {
		body, err = c.send(http.MethodPost, route, body, "Content-Type", "application/json")
	}
	if err != nil || resp == nil {
		return err
	}
	return json.Unmarshal(body, resp)
}

func (c caller) get(target string, resp any) error {
	body, err := c.send(http.MethodGet, target, nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, resp)
}

// file makes a request about a file.
func (c caller) file(method, p string, body []byte, header ...string) ([]byte, error) {
	if c.door == "rest" {
		p = "/v1/files" + p
	}
	return c.send(method, p, body, header...)
}

func (c caller) read(p string) ([]byte, error) {
	if c.door == ownMount {
		return c.mount.read(p)
	}
	return c.file(http.MethodGet, p, nil)
}

// write replaces a file. A mount writes it in place.
func (c caller) write(p string, data []byte) error {
	if c.door == ownMount {
		return c.mount.create(p, data, true)
	}
	_, err := c.file(http.MethodPut, p, data)
	return err
}

// damage changes a file: in place, if the door can.
func (c caller) damage(p string) (err error) {
	switch data := []byte("!"); c.door {
	case ownMount:
		err = c.mount.patch(p, 0, data, true)
	case "rest":
		_, err = c.file(http.MethodPatch, p+"?offset=0", data)
	default:
		err = c.write(p, data)
	}
	return err
}

// beginWrite asks to write a file that exists, in a way that changes nothing.
func (c caller) beginWrite(p string) error {
	if c.door == ownMount {
		return c.mount.with(p, os.O_WRONLY, false, func(*os.File) error { return nil })
	}
	switch _, err := c.file(http.MethodPut, p, nil, "If-None-Match", "*"); {
	case err == nil:
		return errors.New("If-None-Match was ignored")
	case !hasStatus(err, http.StatusPreconditionFailed):
		return err
	}
	return nil
}

// readDir lists the names in a directory, in any order.
func (c caller) readDir(dir string) (names []string, err error) {
	var paths []string
	switch c.door {
	case ownMount:
		err = c.mount.at(dir, func(local string) error {
			entries, err := os.ReadDir(local)
			for _, e := range entries {
				paths = append(paths, e.Name())
			}
			return err
		})
	case "rest":
		var page api.Listing
		err = c.get("/v1/ls"+dir, &page)
		for _, e := range page.Entries {
			paths = append(paths, e.Name)
		}
	case "webdav":
		var page struct {
			Hrefs []string `xml:"response>href"`
		}
		err = c.sendXML("PROPFIND", dir+"/", &page, "Depth", "1")
		paths = except(page.Hrefs, dir+"/")
	default:
		var page struct {
			Keys     []string `xml:"Contents>Key"`
			Prefixes []string `xml:"CommonPrefixes>Prefix"`
		}
		bucket, prefix, _ := strings.Cut(dir[1:]+"/", "/")
		err = c.sendXML(http.MethodGet, "/"+bucket+"?delimiter=%2F&list-type=2&prefix="+strings.ReplaceAll(prefix, "/", "%2F"), &page)
		paths = except(append(page.Keys, page.Prefixes...), prefix)
	}
	for _, p := range paths {
		if name := path.Base(p); !strings.HasPrefix(name, ".s3~") {
			names = append(names, name)
		}
	}
	return names, err
}

func (c caller) sendXML(method, target string, resp any, header ...string) error {
	body, err := c.send(method, target, nil, header...)
	if err != nil {
		return err
	}
	return xml.Unmarshal(body, resp)
}

func (c caller) batch(op api.BatchOp) error {
	return c.post("/v1/batch", api.Batch{Ops: []api.BatchOp{op}}, nil)
}

func (c caller) rename(from, to string) (err error) {
	switch c.door {
	case ownMount:
		err = c.mount.rename(from, to)
	case "rest":
		err = c.batch(api.BatchOp{Op: "rename", Path: from, To: to})
	default:
		_, err = c.send("MOVE", from, nil, "Destination", c.url(to))
	}
	return err
}

func (c caller) link(from, to string) error {
	if c.door == ownMount {
		return c.mount.link(from, to)
	}
	return c.batch(api.BatchOp{Op: "link", Path: from, To: to})
}

// remove deletes a file, or a directory with all in it.
func (c caller) remove(p string) error {
	switch c.door {
	case ownMount:
		return c.mount.at(p, func(local string) error {
			if _, err := os.Lstat(local); err != nil { // RemoveAll accepts what it cannot see
				return err
			}
			return os.RemoveAll(local)
		})
	case "rest":
		p += "?recursive=true"
	}
	_, err := c.file(http.MethodDelete, p, nil)
	return err
}
