package daemon

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
)

func basicHeader(name, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// linkRig has an administrator's token, and the directory /box with the file a.txt.
type linkRig struct {
	*tokenRig
	rest, boss string
}

func newLinkRig(t *testing.T) *linkRig {
	r := &linkRig{tokenRig: newTokenRig(t)}
	r.rest, r.boss = r.s.restURL(), "Authorization: Bearer "+r.token("boss", "admin")
	r.expect(201, "", "PUT", r.rest+"/v1/files/box/a.txt", "private", r.boss)
	return r
}

func (r *linkRig) expect(status int, words, method, url, body string, headers ...string) string {
	r.t.Helper()
	got, text := r.ask("", method, url, body, headers...)
	if got != status || !strings.Contains(text, words) {
		r.t.Fatalf("%s %s: %d %s; want %d with %q", method, url, got, text, status, words)
	}
	return text
}

func linkRequest(fields string) string {
	return fmt.Sprintf(`{"expires": %q, %s}`, time.Now().Add(time.Hour).Format(time.RFC3339), fields)
}

// link returns the URL of a new link, with a slash at its end, and its id.
func (r *linkRig) link(as, fields string) (url, id string) {
	r.t.Helper()
	var made api.Share
	r.must(json.Unmarshal([]byte(r.expect(200, "", "POST", r.rest+"/v1/admin/shares", linkRequest(fields), as)), &made))
	return r.rest + strings.TrimSuffix(made.Link, "/") + "/", made.ID
}

func TestLinkPassword(t *testing.T) {
	t.Parallel()
	r := newLinkRig(t)
	link, _ := r.link(r.boss, `"path": "/box", "password": "sesäme", "upload": true`)
	other, _ := r.link(r.boss, `"path": "/box", "password": "sesäme"`)
	for _, below := range []string{"", "a.txt", "?zip", "missing"} {
		if text := r.expect(401, `type="password"`, "GET", link+below, "", "Accept: text/html"); strings.Contains(text, "box") {
			t.Errorf("the form names the folder: %s", text)
		}
	}
	r.expect(401, "curl", "PUT", link+"b", "x")
	r.expect(401, "wrong", "GET", link+"a.txt", "", basicHeader("", "guess"))
	r.expect(200, "private", "GET", link+"a.txt", "", basicHeader("", "sesäme"))

	jar, err := cookiejar.New(nil)
	r.must(err)
	resp, err := (&http.Client{Jar: jar}).PostForm(link+"a.txt", url.Values{"password": {"sesäme"}})
	r.must(err)
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); string(text) != "private" {
		t.Fatalf("after the form: %s %s", resp.Status, text)
	}
	cookie := "Cookie: " + jar.Cookies(resp.Request.URL)[0].String()
	r.expect(201, "", "PUT", link+"b", "x", cookie)
	r.expect(401, "", "GET", other+"a.txt", "", cookie)
	r.expect(401, "", "GET", link+"a.txt", "", strings.Replace(cookie, "=", "=9", 1))
	r.expect(400, `"field":"password"`, "POST", r.rest+"/v1/admin/shares", linkRequest(`"path": "/box", "password": "abc"`), r.boss)

	// Many addresses together do not get past the link's own brake.
	var made api.Shares
	r.must(json.Unmarshal([]byte(r.expect(200, `"protected":true`, "GET", r.rest+"/v1/admin/shares", "", r.boss)), &made))
	past, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		_ = r.s.store.Users.Guard().Failed(past, iam.Attempt{From: "link " + made.Shares[0].ID}, nil)
	}
	r.expect(429, "too many", "GET", other+"a.txt", "", basicHeader("", "sesäme"))
}

// A release that does not know a link's limits finds it by no secret, and drops them when it rewrites the list.
func TestGuardedLinksInEarlierRelease(t *testing.T) {
	t.Parallel()
	r := newLinkRig(t)
	locked, _ := r.link(r.boss, `"path": "/box", "password": "sesame"`)
	blind, _ := r.link(r.boss, `"path": "/box", "upload_only": true`)
	plain, _ := r.link(r.boss, `"path": "/box"`)
	file, _ := r.link(r.boss, `"path": "/box/a.txt"`)
	var list []map[string]json.RawMessage
	meta := r.s.store.Meta
	r.must(meta.EachSetting(t.Context(), "rest.link/", func(name string, value []byte) error {
		var record map[string]json.RawMessage
		r.must(json.Unmarshal(value, &record))
		if strings.Contains(string(value), "sesame") {
			t.Error("the password is stored")
		}
		for _, unknown := range []string{"password", "uploads", "file", "issuer"} {
			delete(record, unknown)
		}
		list = append(list, record)
		return meta.DeleteSetting(t.Context(), name)
	}))
	r.must(meta.PutSettingJSON(t.Context(), "rest.shares", list))
	r.must(r.s.store.Shares.Load(t.Context()))
	r.expect(200, "private", "GET", plain+"a.txt", "")
	r.expect(200, "private", "GET", file, "")
	r.expect(200, "", "POST", r.rest+"/v1/batch", `{"ops": [{"op": "put", "path": "/box/new"}, {"op": "rename", "path": "/box/new", "to": "/box/a.txt"}]}`, r.boss)
	r.expect(404, "", "GET", file, "") // an upgrade does not widen a link
	for _, link := range []string{locked, blind} {
		r.expect(404, "", "GET", link+"a.txt", "")
		r.expect(404, "", "GET", strings.Replace(link, "/share/", "/share/guarded%2F", 1)+"a.txt", "")
	}
}

func TestLinkUploads(t *testing.T) {
	t.Parallel()
	r := newLinkRig(t)
	open, _ := r.link(r.boss, `"path": "/box", "upload": true`)
	r.expect(201, "as a (2).txt", "PUT", open+"a.txt", "new")
	r.expect(200, "private", "GET", open+"a.txt", "")
	r.expect(200, "new", "GET", open+"a%20(2).txt", "")
	for _, name := range []string{"", ".profile", ".s3~versions", "a%0Ab", "a%5Cb", strings.Repeat("n", 250)} {
		r.expect(400, "", "PUT", open+name, "x")
	}
	r.expect(404, "", "PUT", open+"missing/x", "x")
	r.expect(404, "", "PUT", open+"a.txt/x", "x")
	r.expect(405, "", "DELETE", open+"a.txt", "")
	read, _ := r.link(r.boss, `"path": "/box"`)
	r.expect(405, "", "PUT", read+"x", "x")
	r.expect(400, `"field":"upload"`, "POST", r.rest+"/v1/admin/shares", linkRequest(`"path": "/box/a.txt", "upload": true`), r.boss)

	blind, _ := r.link(r.boss, `"path": "/box", "upload_only": true, "max_files": 4, "max_bytes": 100`)
	for _, below := range []string{"", "?zip"} {
		if text := r.expect(200, "4 more files", "GET", blind+below, ""); strings.Contains(text, "a.txt") || strings.Contains(text, "box") {
			t.Errorf("an upload-only link shows %s", text)
		}
	}
	r.expect(404, "", "GET", blind+"a.txt", "")
	r.expect(413, "too large", "PUT", blind+"big", strings.Repeat("x", 101))

	// Neither a body of unknown length beyond the limit, nor one that breaks off, leaves or uses up anything.
	at, err := url.Parse(blind)
	r.must(err)
	for body, want := range map[string]string{
		"Transfer-Encoding: chunked\r\n\r\n65\r\n" + strings.Repeat("x", 101) + "\r\n0\r\n\r\n": "413", "Content-Length: 90\r\n\r\nhalf": "4",
	} {
		conn, err := net.Dial("tcp", at.Host)
		r.must(err)
		_, err = fmt.Fprintf(conn, "PUT %sbroken HTTP/1.1\r\nHost: x\r\nConnection: close\r\n%s", at.Path, body)
		r.must(err)
		if want != "413" {
			r.must(conn.(*net.TCPConn).CloseWrite())
		}
		answer, _ := io.ReadAll(conn)
		r.must(conn.Close())
		if !strings.HasPrefix(string(answer), "HTTP/1.1 "+want) {
			t.Errorf("%.30q: %s", body, answer)
		}
	}
	for _, route := range []string{"/v1/ls/box", "/v1/admin/trash"} {
		if text := r.expect(200, "", "GET", r.rest+route, "", r.boss); strings.Contains(text, "broken") || strings.Contains(text, ".strake-") {
			t.Errorf("%s after broken uploads: %s", route, text)
		}
	}

	var all sync.WaitGroup
	for i := range 8 {
		all.Go(func() {
			if status, text := r.ask("", "PUT", blind+"same", fmt.Sprintf("%025d", i)); status != 413 && text != "same was received\n" {
				t.Errorf("%d %s", status, text)
			}
		})
	}
	all.Wait()
	if text := r.expect(200, "", "GET", r.rest+"/v1/ls/box", "", r.boss); strings.Count(text, `"same`) != 4 {
		t.Errorf("8 uploads at once, with a limit of 4: %s", text)
	}
	r.must(r.s.store.Shares.Load(t.Context()))
	r.expect(413, "no more files", "PUT", blind+"empty", "")
	r.expect(200, `"bytes":100,"files":4`, "GET", r.rest+"/v1/admin/shares", "", r.boss)

	r.expect(200, "", "POST", r.rest+"/v1/admin/quota", `{"path": "/box", "bytes": 65536}`, r.boss)
	r.expect(507, "no room", "PUT", open+"large", strings.Repeat("x", 100_000))

	r.expect(200, "", "POST", r.rest+"/v1/admin/policy", `{"path": "/box", "policy": "retention=governance:1d"}`, r.boss)
	r.expect(201, "", "PUT", open+"kept", "x")
	r.expect(507, "no room", "PUT", open+"large", strings.Repeat("x", 100_000))
	r.expect(200, "retention=governance", "GET", r.rest+"/v1/admin/policy?path=/box/kept", "", r.boss) // it begins after its grace time
	if text := r.expect(200, "", "GET", r.rest+"/v1/ls/box", "", r.boss); strings.Contains(text, ".strake-") {
		t.Errorf("retention keeps a refused upload: %s", text)
	}
}

func TestMemberLinks(t *testing.T) {
	t.Parallel()
	r := newLinkRig(t)
	r.expect(201, "", "PUT", r.rest+"/v1/files/box/hidden", "x", r.boss)
	r.expect(201, "", "PUT", r.rest+"/v1/files/else/f", "x", r.boss)
	r.expect(201, "", "PUT", r.rest+"/v1/files/box/closed/f", "x", r.boss)
	allow := func(actions string) {
		t.Helper()
		text := `{"Statement": [{"Effect": "Allow", "Action": [` + actions + `], "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]},
			{"Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box", "Condition": {"StringLike": {"s3:prefix": "closed/*"}}},
			{"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/hidden"}]}`
		r.expect(200, "", "POST", r.rest+"/v1/admin/access-policies", fmt.Sprintf(`{"name": "box", "text": %q}`, text), r.boss)
	}
	member := func(name string) string {
		r.must(r.s.store.Users.CreateUser(t.Context(), iam.User{Name: name, Policies: []string{"box"}}))
		k, err := r.s.store.Users.CreateKey(t.Context(), iam.AccessKey{User: name})
		r.must(err)
		return basicHeader(name, k.Secret)
	}
	allow(`"s3:GetObject", "s3:ListBucket", "s3:PutObject"`)
	ann, bob, shares := member("ann"), member("bob"), r.rest+"/v1/admin/shares"
	link, id := r.link(ann, `"path": "/box", "upload": true`)
	file, _ := r.link(ann, `"path": "/box/a.txt"`)
	r.expect(200, "private", "GET", link+"a.txt", "")
	r.expect(200, "private", "GET", strings.TrimSuffix(file, "/"), "")
	r.expect(404, "", "GET", link+"hidden", "")
	r.expect(201, "", "PUT", link+"a.txt", "x")
	for _, path := range []string{"/else", "/else/f", "/box/hidden", "/"} {
		r.expect(403, "", "POST", shares, linkRequest(fmt.Sprintf(`"path": %q`, path)), ann)
	}
	r.expect(200, "a.txt", "GET", link+"?zip", "")
	r.expect(200, id, "GET", shares, "", ann)
	r.expect(200, `"user":"ann"`, "GET", shares, "", r.boss)
	r.expect(200, `"shares":[]`, "GET", shares, "", bob)
	r.expect(404, "", "POST", shares+"/delete", `{"id": "`+id+`"}`, bob)

	allow(`"s3:GetObject", "s3:ListBucket"`)
	r.expect(403, "", "PUT", link+"c", "x")
	r.expect(403, `"field":"upload"`, "POST", shares, linkRequest(`"path": "/box", "upload_only": true`), ann)
	allow(`"s3:PutObject"`)
	r.expect(404, "", "GET", link+"a.txt", "")
	r.expect(404, "", "GET", link, "")
	r.expect(404, "", "GET", file, "")
	r.expect(201, "", "PUT", link+"a.txt", "x")
	r.expect(200, "", "POST", shares+"/delete", `{"id": "`+id+`"}`, ann)
	r.expect(404, "", "PUT", link+"d", "x")
}
