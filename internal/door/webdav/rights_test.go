package webdav

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// policy gives ann a policy of her own.
func (r *rig) policy(text string) {
	r.t.Helper()
	if err := r.users.PutPolicy(r.t.Context(), "own", []byte(text)); err != nil {
		r.t.Fatal(err)
	}
	if err := r.users.SetUser(r.t.Context(), "ann", func(u *iam.User) { u.Policies = []string{"own"} }); err != nil {
		r.t.Fatal(err)
	}
}

// own makes a directory that belongs to ann, or opens it to all.
func (r *rig) chown(path string, uid, mode uint32) {
	r.t.Helper()
	a, err := vfs.Walk(r.t.Context(), r.fs, fsapi.Root, path, true)
	if err == nil {
		_, err = r.fs.Setattr(r.t.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Uid: &uid, Mode: &mode})
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// A small PUT needs no right to the directory, also while the doors have no memory to spare.
func TestReplaceWithoutMemory(t *testing.T) {
	r := newRigOn(t, &httpdoor.Network{Bodies: httpdoor.NewBudget(1<<20, 1)})
	r.policy(`{"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}`)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/f", strings.Repeat("a", 200_000))
	r.chown("/d", 0, 0o755)
	r.chown("/d/f", 1000, 0o644)
	before, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/d/f", true)
	if err != nil {
		t.Fatal(err)
	}
	r.as("ann").want(204, "PUT", "/d/f", strings.Repeat("b", 200_001))
	if after, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/d/f", true); err != nil || after.Uid != before.Uid || after.Size != 200_001 {
		t.Errorf("the file has %d bytes and belongs to %d, not %d: %v", after.Size, after.Uid, before.Uid, err)
	}
}

func TestPolicies(t *testing.T) {
	r := newRig(t)
	for _, d := range []string{"/mine", "/mine/sub", "/theirs"} {
		r.want(201, "MKCOL", d, "")
		r.chown(d, 1000, 0o777)
	}
	r.want(201, "PUT", "/mine/sub/secret", "s")
	r.want(201, "PUT", "/mine/sub/f", "f")
	r.want(201, "PUT", "/theirs/f", "f")
	ann := r.as("ann")
	ann.want(403, "GET", "/mine/sub/f", "")
	ann.want(403, "GET", "/mine/none", "")
	ann.want(404, "GET", "/desktop.ini", "")
	r.policy(`{"Version":"2012-10-17","Statement":[
		{"Effect":"Allow","Action":"s3:*","Resource":["arn:aws:s3:::mine","arn:aws:s3:::mine/*"]},
		{"Effect":"Deny","Action":["s3:GetObject","s3:DeleteObject"],"Resource":"arn:aws:s3:::mine/sub/secret"}]}`)
	ann.want(200, "GET", "/mine/sub/f", "")
	ann.want(404, "GET", "/mine/none", "")
	ann.want(403, "GET", "/mine/sub/secret", "")
	ann.want(403, "GET", "/theirs/f", "")
	ann.want(403, "PROPFIND", "/theirs", "", "Depth: 1")
	ann.want(403, "PUT", "/theirs/new", "x")
	ann.want(403, "MKCOL", "/another", "")
	ann.want(403, "COPY", "/mine/sub", "", "Destination: BASE/mine/copy")
	ann.want(403, "MOVE", "/mine/sub", "", "Destination: BASE/mine/moved")
	ann.want(403, "MOVE", "/mine/sub/f", "", "Destination: BASE/theirs/f")
	ann.want(403, "GET", "/.strake/stats", "")
	if text := ann.want(207, "PROPFIND", "/", "", "Depth: 1"); strings.Contains(text, "theirs") || !strings.Contains(text, "/mine/") {
		t.Errorf("she sees %s", text)
	}
	text := ann.want(207, "DELETE", "/mine", "")
	contains(t, text, "<D:href>/mine/sub/secret</D:href>", "403 Forbidden")
	if strings.Contains(text, "/sub/f") {
		t.Errorf("what was deleted is named: %s", text)
	}
	r.want(404, "GET", "/mine/sub/f", "")
	r.want(200, "GET", "/mine/sub/secret", "")
}

// What policies allow, the permissions of files may still refuse.
func TestPermissions(t *testing.T) {
	r := newRig(t)
	r.policy(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}`)
	long := strings.Repeat("long", 100_000)
	r.want(201, "MKCOL", "/d", "")
	r.want(201, "PUT", "/d/theirs", "x")
	r.want(201, "PUT", "/d/shared", "x")
	r.want(201, "PUT", "/d/private", "x")
	r.chown("/d/shared", 0, 0o666)
	r.chown("/d/private", 0, 0o600)
	ann := r.as("ann")
	ann.want(403, "GET", "/d/private", "")
	for _, body := range []string{"short", long} {
		ann.want(403, "PUT", "/d/theirs", body)
		ann.want(403, "PUT", "/d/new", body)
		ann.want(204, "PUT", "/d/shared", body)
	}
	a, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/d/shared", true)
	if err != nil || a.Uid != 0 || a.Mode != 0o666 || a.Size != int64(len(long)) {
		t.Errorf("%+v, %v", a, err)
	}
	ann.want(403, "DELETE", "/d/shared", "")
	ann.want(403, "LOCK", "/d/theirs", lockinfo("exclusive"))
	ann.want(403, "LOCK", "/d/new", lockinfo("exclusive"))
	ann.want(403, "MOVE", "/d/shared", "", "Destination: BASE/d/x")
	r.want(404, "GET", "/d/new", "")
}

func TestTokensAndNobody(t *testing.T) {
	r := newRig(t)
	r.want(201, "MKCOL", "/public", "")
	r.want(201, "PUT", "/public/f", "x")
	r.want(201, "PUT", "/f", "x")
	nobody := r.as("")
	read, write := "Authorization: Bearer r", "Authorization: Bearer w"
	nobody.want(200, "GET", "/f", "", read)
	nobody.want(403, "PUT", "/f", "y", read)
	nobody.want(403, "DELETE", "/f", "", read)
	nobody.want(204, "PUT", "/f", "y", write)
	nobody.want(401, "GET", "/f", "", "Authorization: Bearer wrong")
	nobody.want(401, "GET", "/public/f", "", "Authorization: Digest x")
	for _, m := range []string{"GET", "PROPFIND", "PUT", "DELETE", "LOCK"} {
		resp, _ := nobody.do(m, "/public/f", "")
		if resp.StatusCode != http.StatusUnauthorized || !strings.HasPrefix(resp.Header.Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("%s: %d %v", m, resp.StatusCode, resp.Header)
		}
	}
	nobody.want(401, "PROPFIND", "/", "", "Depth: 1")
	resp, _ := nobody.do("OPTIONS", "/", "")
	if resp.StatusCode != http.StatusOK || resp.Header.Get("DAV") != "1, 2, 3" || resp.Header.Get("MS-Author-Via") != "DAV" {
		t.Errorf("OPTIONS: %d %v", resp.StatusCode, resp.Header)
	}
	d, err := vfs.Walk(t.Context(), r.fs, fsapi.Root, "/public", true)
	if err != nil {
		t.Fatal(err)
	}
	public := `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::public/*"}]}`
	if err := r.fs.Setxattr(t.Context(), fsapi.Root, d.Ino, access.PolicyXattr, []byte(public), 0); err != nil {
		t.Fatal(err)
	}
	nobody.want(200, "GET", "/public/f", "")
	nobody.want(401, "PUT", "/public/f", "y")
	nobody.want(401, "GET", "/f", "")
	r.want(409, "MOVE", "/public", "", "Destination: BASE/other")
	r.want(201, "COPY", "/public", "", "Destination: BASE/other")
	nobody.want(401, "GET", "/other/f", "")
}

// Passwords from other machines are taken over TLS only, and not asked for otherwise.
func TestPlainFromElsewhere(t *testing.T) {
	r := newRig(t)
	v := volumes{"main": r.fs}
	d := New(Options{Users: r.users, Tokens: tokens{"w": {Role: access.RoleWrite}}, Access: access.New(v, "main")})
	for _, auth := range []string{"", "Bearer w", "Basic cm9vdDpyb290LXNlY3JldA=="} {
		req := httptest.NewRequest(http.MethodGet, "/f", nil)
		req.RemoteAddr = "192.0.2.1:4000"
		if auth != "" {
			req.Header.Set("Authorization", auth)
		}
		w := httptest.NewRecorder()
		d.ServeHTTP(w, req)
		if w.Code != 403 || !strings.Contains(w.Body.String(), "tls.mode") || w.Header().Get("WWW-Authenticate") != "" {
			t.Errorf("%q: %d %s", auth, w.Code, w.Body)
		}
	}
}

// Old versions that S3 keeps are reached by their keys alone, for which policies are.
func TestVersionsOfS3(t *testing.T) {
	r := newRig(t)
	r.policy(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"},
		{"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::b/secret"}]}`)
	r.want(201, "MKCOL", "/b", "")
	r.want(201, "PUT", "/b/f", "x")
	for _, op := range []vfs.Op{
		{Kind: vfs.OpPut, Path: "/b/.s3~versions/secret/1", Data: []byte("s"), Parents: true},
		{Kind: vfs.OpPut, Path: "/b/.s3~self", Data: []byte("s")},
		{Kind: vfs.OpXattr, Path: "/b/f", To: "user.s3.object", Data: []byte("{}")},
	} {
		if _, err := r.fs.Batch(t.Context(), fsapi.Root, []vfs.Op{op}); err != nil {
			t.Fatal(err)
		}
	}
	r.chown("/", 1000, 0o755)
	r.chown("/b", 1000, 0o755)
	ann := r.as("ann")
	ann.want(403, "GET", "/b/.s3~versions/secret/1", "")
	ann.want(403, "PUT", "/b/.s3~new", "x")
	ann.want(403, "MOVE", "/b", "", "Destination: BASE/c")
	if text := r.want(207, "PROPFIND", "/b", "", "Depth: 1"); strings.Contains(text, "s3~") {
		t.Errorf("they are listed: %s", text)
	}
	r.want(207, "COPY", "/b", "", "Destination: BASE/copy") // it lacks the key b
	if tree := r.tree(); strings.Contains(tree, "/copy/.s3~") || !strings.Contains(tree, "/copy/f") {
		t.Errorf("the copy is %s", tree)
	}
	dir, err := r.fs.Lookup(t.Context(), fsapi.Root, 1, "copy")
	if err != nil {
		t.Fatal(err)
	}
	f, err := r.fs.Lookup(t.Context(), fsapi.Root, dir.Ino, "f")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.fs.Getxattr(t.Context(), fsapi.Root, f.Ino, "user.s3.object"); !errors.Is(err, fsapi.NoAttr) {
		t.Errorf("the copy has the owner and the grants of what it was made of: %v", err)
	}
	r.want(409, "DELETE", "/b", "")
	if tree := r.tree(); !strings.Contains(tree, "/b/.s3~versions/secret/1") {
		t.Errorf("a version was deleted: %s", tree)
	}
}
