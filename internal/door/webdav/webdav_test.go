package webdav

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// volumes are some volumes by name; main is the default one.
type volumes map[string]vfs.FS

func (v volumes) Volume(name string) (vfs.FS, string, error) {
	if name == "" {
		name = "main"
	}
	fs, ok := v[name]
	if !ok {
		return nil, "", fsapi.Errorf(fsapi.NotExist, "no volume %q", name)
	}
	return fs, name, nil
}

// tokens maps tokens to what they allow.
type tokens map[string]access.Grant

func (t tokens) Authenticate(_ context.Context, token string) (access.Credential, error) {
	g, ok := t[token]
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no such token")
	}
	return access.Fixed(g), nil
}

// records keep users in memory.
type records struct {
	mu sync.Mutex
	m  map[string][]byte
}

func (r *records) PutSetting(_ context.Context, name string, value []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.m[name] = value
	return nil
}

func (r *records) DeleteSetting(_ context.Context, name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.m, name)
	return nil
}

func (r *records) Settings(_ context.Context, prefix string, fn func(string, []byte) bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, value := range r.m {
		if strings.HasPrefix(name, prefix) && !fn(name, value) {
			break
		}
	}
	return nil
}

// rig is a door on a TCP port over the model, with the users root and ann, whose secrets are
// their names and "-secret".
type rig struct {
	t      *testing.T
	base   string
	auth   string
	fs     vfs.FS
	other  vfs.FS
	users  *iam.Table
	access *access.Checker

	options Options
	door    *Door
	stop    func()
}

func newRig(t *testing.T) *rig {
	t.Helper()
	return newRigOn(t, &httpdoor.Network{})
}

func newRigOn(t *testing.T, network *httpdoor.Network) *rig {
	t.Helper()
	r := &rig{t: t, auth: "root", fs: model.New(model.Options{}), other: model.New(model.Options{})}
	var err error
	if r.users, err = iam.Open(t.Context(), &records{m: map[string][]byte{}}, make([]byte, 32), clock.Real); err != nil {
		t.Fatal(err)
	}
	r.user(iam.User{Name: "root", Policies: []string{iam.Administrator}})
	r.user(iam.User{Name: "ann", Uid: 1000, Gid: 1000})
	v := volumes{"main": r.fs, "other": r.other}
	r.access = access.New(v, "main")
	r.options = Options{
		Users: r.users, Tokens: tokens{"r": {Role: access.RoleRead}, "w": {Role: access.RoleWrite}}, Access: r.access,
		Clock: clock.Real, Log: slog.New(slog.DiscardHandler), Records: &records{m: map[string][]byte{}},
		OpenLocal: r.access.Open,
	}
	r.start(network)
	return r
}

// start starts a door, after it has stopped the one before.
func (r *rig) start(network *httpdoor.Network) {
	t := r.t
	if r.stop != nil {
		r.stop()
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r.door = New(r.options)
	if err := r.door.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	d, s := r.door, r.door.Serve(httpdoor.Listener{Listener: l, Network: network}, nil)
	r.stop = sync.OnceFunc(func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		d.Close()
	})
	t.Cleanup(r.stop)
	r.base = "http://" + l.Addr().String()
}

func (r *rig) user(u iam.User) {
	r.t.Helper()
	if err := r.users.CreateUser(r.t.Context(), u); err != nil {
		r.t.Fatal(err)
	}
	if _, err := r.users.CreateKey(r.t.Context(), iam.AccessKey{User: u.Name, Secret: u.Name + "-secret"}); err != nil {
		r.t.Fatal(err)
	}
}

// as is the rig for another user; "" is nobody.
func (r *rig) as(user string) *rig {
	o := *r
	o.auth = user
	return &o
}

// do sends a request, with headers as "Name: value".
func (r *rig) do(method, path, body string, headers ...string) (*http.Response, string) {
	r.t.Helper()
	req, err := http.NewRequest(method, r.base+path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	if r.auth != "" {
		req.SetBasicAuth(r.auth, r.auth+"-secret")
	}
	for _, h := range headers {
		k, v, _ := strings.Cut(h, ": ")
		req.Header.Set(k, strings.ReplaceAll(v, "BASE", r.base))
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	return resp, string(b)
}

// want sends a request and checks its status.
func (r *rig) want(status int, method, path, body string, headers ...string) string {
	r.t.Helper()
	resp, text := r.do(method, path, body, headers...)
	if resp.StatusCode != status {
		r.t.Errorf("%s %s: %d, want %d: %s", method, path, resp.StatusCode, status, text)
	}
	return text
}

func TestFiles(t *testing.T) {
	r := newRig(t)
	long := strings.Repeat("0123456789", 100_000)
	r.want(201, "MKCOL", "/a", "")
	r.want(201, "PUT", "/a/f", "hello")
	r.want(204, "PUT", "/a/f", long)
	r.want(201, "PUT", "/a/new", long)
	if got := r.want(206, "GET", "/a/f", "", "Range: bytes=999995-"); got != "56789" {
		t.Errorf("the end is %q", got)
	}
	r.want(201, "COPY", "/a", "", "Destination: BASE/b")
	r.want(412, "COPY", "/a", "", "Destination: BASE/b", "Overwrite: F")
	r.want(204, "MOVE", "/a", "", "Destination: BASE/b")
	r.want(404, "GET", "/a/f", "")
	r.want(201, "MOVE", "/b", "", "Destination: BASE/@other/c")
	if got := r.want(200, "GET", "/@other/c/new", ""); got != long {
		t.Errorf("it has %d bytes in the other volume", len(got))
	}
	r.want(404, "GET", "/b", "")
	r.want(204, "DELETE", "/@other/c", "")
	r.want(404, "GET", "/@other/c/new", "")
}
