package daemon

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	away "github.com/strakefs/strake/internal/vfs/remote"
)

// tokenRig is a server on loopback that has volumes.
type tokenRig struct {
	t *testing.T
	s *server
}

func newTokenRig(t *testing.T) *tokenRig {
	t.Helper()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off", "127.0.0.1:0"
	r := &tokenRig{t, newServer(slog.New(slog.DiscardHandler), nil)}
	ready, out := io.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- r.s.run(ctx, cfg, out) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	for lines := bufio.NewScanner(ready); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready"); {
	}
	for _, volume := range []string{"photos", "other"} {
		r.must(r.s.store.Volumes.Create(t.Context(), volume, "", "", "", meta.Quota{}))
	}
	return r
}

func (r *tokenRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *tokenRig) token(name, role string, volumes ...string) string {
	r.t.Helper()
	v, err := r.s.store.Tokens.Create(r.t.Context(), api.TokenCreate{Name: name, Role: role, Volumes: volumes})
	r.must(err)
	return v.Secret
}

// ask makes a request with headers, as in "Depth: 0", and returns the status and the answer.
func (r *tokenRig) ask(token, method, url, body string, headers ...string) (int, string) {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, url, strings.NewReader(body))
	r.must(err)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	r.must(err)
	return resp.StatusCode, string(b)
}

func (r *tokenRig) want(status int, words, token, method, url, body string) {
	r.t.Helper()
	if got, text := r.ask(token, method, url, body); got != status || !strings.Contains(text, words) {
		r.t.Errorf("%s %s: %d %s; want %d with %q", method, url, got, text, status, words)
	}
}

// mount opens a volume as 'strake mount --server' does.
func (r *tokenRig) mount(token, volume string) error {
	r.t.Helper()
	fs, err := away.Open(r.t.Context(), away.Options{
		Dial: func(ctx context.Context) (net.Conn, error) {
			return client.Dial(r.s.restURL(), token, "").Upgrade(ctx, "/v1/remote", api.SessionProtocol)
		},
		Volume: volume, Host: "test", Dir: "/test", Version: api.Version(), QuietDoor: "fuse", SinceBoot: host.Uptime, Log: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		r.must(fs.Close(r.t.Context()))
	}
	return err
}

// A token for one volume reaches nothing else, by any route of any door.
func TestTokenOfOneVolume(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	rest := r.s.restURL()
	token := r.token("one", "admin", "photos")
	const refused = "this token is not for volume other: it is for photos alone"

	// Every request that there is either names its volume, and is refused, or concerns more.
	var doc struct {
		Paths map[string]map[string]json.RawMessage `json:"paths"`
	}
	_, text := r.ask("", "GET", rest+"/v1/openapi.json", "")
	r.must(json.Unmarshal([]byte(text), &doc))
	asks := map[string]bool{ // what volumes it is for, or looks below
		"GET /v1/admin/volumes": true, "GET /v1/admin/volumes/show": true, "GET /v1/doors": true, "GET /v1/cluster": true,
		"GET /v1/events": true, "GET /v1/remote": true, "GET /v1/remote/read": true, "POST /v1/commands/outcome": true,
		"GET /v1/remote/user": true, "GET /v1/remote/user/read": true, "GET /v1/remote/user/servers": true, // they take no token
	}
	seen := 0
	for path, methods := range doc.Paths {
		for method := range methods {
			method = strings.ToUpper(method)
			url := rest + strings.ReplaceAll(path, "{path}", "x")
			if status, _ := r.ask("", method, url, ""); status != http.StatusUnauthorized || asks[method+" "+path] {
				continue // it takes no token
			}
			seen++
			body := ""
			if method == "POST" {
				body = `{"volume": "other"}`
			} else {
				url += "?volume=other"
			}
			if status, text := r.ask(token, method, url, body); status != http.StatusForbidden || !strings.Contains(text, refused) && !strings.Contains(text, "concerns the whole server") {
				t.Errorf("%s %s: %d %s", method, path, status, text)
			}
		}
	}
	if seen < 80 {
		t.Errorf("there are only %d requests", seen)
	}

	// Its own volume it has, in full.
	r.want(201, "", token, "PUT", rest+"/v1/files/a?volume=photos", "mine")
	r.want(200, "mine", token, "GET", rest+"/v1/files/a?volume=photos", "")
	r.want(200, "", token, "POST", rest+"/v1/admin/snapshots", `{"volume": "photos", "name": "monday"}`)
	r.want(403, "not for volume main", token, "GET", rest+"/v1/files/a", "")
	r.want(403, refused, token, "GET", rest+"/v1/admin/volumes/show?name=other", "")
	if _, text := r.ask(token, "GET", rest+"/v1/admin/volumes", ""); !strings.Contains(text, `"photos"`) || strings.Contains(text, `"other"`) || strings.Contains(text, `"main"`) {
		t.Errorf("it sees %s", text)
	}

	// The feed of changes has those of its volume.
	whole := r.token("whole", "write")
	r.want(201, "", whole, "PUT", rest+"/v1/files/secret?volume=other", "theirs")
	r.want(201, "", whole, "PUT", rest+"/v1/files/last?volume=photos", "mine")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, rest+"/v1/events?from=1", nil)
	r.must(err)
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	for lines := bufio.NewScanner(resp.Body); lines.Scan() && !strings.Contains(lines.Text(), `"name":"last"`); {
		if strings.Contains(lines.Text(), `"volume":"other"`) {
			t.Errorf("it hears of %s", lines.Text())
		}
	}
	r.must(resp.Body.Close())

	// WebDAV, the console, and mounts.
	dav := ""
	for _, d := range r.s.doors.list() {
		if d, ok := d.(*webdavDoor); ok {
			dav = d.State().URL
		}
	}
	r.want(201, "", token, "PUT", dav+"@photos/b", "mine")
	for _, method := range []string{"GET", "PUT", "DELETE", "PROPFIND", "MKCOL", "LOCK"} {
		if status, text := r.ask(token, method, dav+"@other/secret", ""); status != http.StatusForbidden {
			t.Errorf("WebDAV lets it %s: %d %s", method, status, text)
		}
	}
	r.want(403, refused, token, "GET", dav+"@other/secret", "")
	for from, to := range map[string]string{"@photos/b": "@other/b", "@other/secret": "@photos/secret"} {
		if status, text := r.ask(token, "COPY", dav+from, "", "Destination: "+dav+to); status != http.StatusForbidden {
			t.Errorf("WebDAV lets it copy %s to %s: %d %s", from, to, status, text)
		}
	}
	r.want(403, "for single volumes", "", "POST", rest+"/console/session", fmt.Sprintf(`{"token": %q}`, token))
	if err := r.mount(token, "photos"); err != nil {
		t.Error(err)
	}
	if err := r.mount(token, "other"); fsapi.KindOf(err) != fsapi.Access || !strings.Contains(err.Error(), refused) {
		t.Errorf("a mount: %v", err)
	}
	if err := r.mount(whole, "other"); err != nil {
		t.Error(err)
	}

	// It is for the volume, whatever that is called.
	r.want(200, "", r.token("boss", "admin"), "POST", rest+"/v1/admin/volumes/set", `{"name": "photos", "rename": "pictures"}`)
	r.must(r.s.store.Volumes.Create(t.Context(), "photos", "", "", "", meta.Quota{}))
	r.want(200, "mine", token, "GET", rest+"/v1/files/a?volume=pictures", "")
	r.want(403, "it is for pictures alone", token, "GET", rest+"/v1/files/a?volume=photos", "")
	r.must(r.s.store.Volumes.Delete(t.Context(), "pictures"))
	r.want(403, "is deleted", token, "GET", rest+"/v1/files/a?volume=pictures", "")
	if _, err := r.s.store.Tokens.Create(t.Context(), api.TokenCreate{Name: "two", Role: "write", Volumes: []string{"photos", "none"}}); fsapi.KindOf(err) != fsapi.NotExist {
		t.Errorf("a token for no volume: %v", err)
	}
}

// Tokens of earlier releases keep their meaning. These releases do not know tokens for single volumes, and must not
// take them for others.
func TestStoredTokens(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	one := r.token("one", "write", "photos")
	stored, err := r.s.store.Meta.Setting(t.Context(), "rest.tokens")
	r.must(err)
	h := sha256.Sum256([]byte(one))
	if text, err := json.Marshal(h[:]); err != nil || bytes.Contains(stored, text) {
		t.Errorf("earlier releases would know it: %s, %v", stored, err)
	}
	h = sha256.Sum256([]byte("strake-OLD"))
	hash, err := json.Marshal(h[:])
	r.must(err)
	old := fmt.Sprintf(`[{"name": "old", "role": 2, "hash": %s, "created": "2025-01-02T03:04:05Z"}]`, hash)
	r.must(r.s.store.Meta.PutSetting(t.Context(), "rest.tokens", []byte(old)))
	r.must(r.s.store.Tokens.Load(t.Context()))
	r.want(201, "", "strake-OLD", "PUT", r.s.restURL()+"/v1/files/a?volume=other", "x")
	r.want(201, "", "strake-OLD", "PUT", r.s.restURL()+"/v1/files/a", "x")
}
