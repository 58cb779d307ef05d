package daemon

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// linkVisitor is a browser without scripts.
type linkVisitor struct {
	t *testing.T
	*http.Client
}

func newLinkVisitor(t *testing.T) *linkVisitor {
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &linkVisitor{t, &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}}
}

func (v *linkVisitor) want(status int, words, method, url, body string) {
	v.t.Helper()
	req, err := http.NewRequestWithContext(v.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		v.t.Fatal(err)
	}
	resp, err := v.Do(req)
	if err != nil {
		v.t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !strings.Contains(string(text), words) {
		v.t.Errorf("%s %s: %s %.200s; want %d with %q", method, url, resp.Status, text, status, words)
	}
}

// follow does with a link what the pages do.
func (v *linkVisitor) follow(status int, words, link string) {
	v.t.Helper()
	base, secret, _ := strings.Cut(link, "/#signin=")
	body, _ := json.Marshal(map[string]string{"token": secret})
	v.want(status, words, "POST", base+"/console/session", string(body))
}

// A link signs in once, with the credential of its maker. The session survives changes of the console's settings
// and the move to HTTPS.
func TestSignInLinks(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen, cfg.NFS.Listen = t.TempDir(), "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "off"
	r, ctx := serving(t, cfg), t.Context()
	socket, base := client.Dial("", "", cfg.Data.Dir), r.restURLs()[0]
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	link := func(by *client.Client) string {
		t.Helper()
		l, err := client.Call[api.ConsoleLink](ctx, by, "POST", "/v1/admin/console/link", api.Empty{})
		must(l, err)
		return l.URL
	}
	owner, other, first := newLinkVisitor(t), newLinkVisitor(t), link(socket)
	_, secret, _ := strings.Cut(first, "=")
	if _, err := client.Call[api.Status](ctx, client.Dial(base, secret, ""), "GET", "/v1/status", nil); fsapi.KindOf(err) != fsapi.Unauthorized {
		t.Errorf("a link as a bearer token: %v", err)
	}
	owner.follow(http.StatusOK, `"role":"admin"`, first)
	other.follow(http.StatusUnauthorized, "strake console", first)
	owner.want(http.StatusOK, `"name":"s3"`, "GET", base+"/v1/status", "")
	owner.want(http.StatusOK, `"name":"webdav"`, "GET", base+"/v1/status", "")

	writer, err := r.store.Tokens.Create(ctx, api.TokenCreate{Name: "writer", Role: "write"})
	must(writer, err)
	if _, err := client.Call[api.ConsoleLink](ctx, client.Dial(base, writer.Secret, ""), "POST", "/v1/admin/console/link", api.Empty{}); fsapi.KindOf(err) != fsapi.Access {
		t.Errorf("a link for a token that does not administer: %v", err)
	}
	boss, err := r.store.Tokens.Create(ctx, api.TokenCreate{Name: "boss", Role: "admin"})
	must(boss, err)
	used, unused := link(client.Dial(base, boss.Secret, "")), link(client.Dial(base, boss.Secret, ""))
	other.follow(http.StatusOK, "", used)
	must(client.Call[api.Empty](ctx, socket, "POST", "/v1/admin/tokens/delete", api.Named{Name: "boss"}))
	other.want(http.StatusUnauthorized, "", "GET", base+"/v1/status", "")
	other.follow(http.StatusUnauthorized, "was deleted", unused)

	_, err = client.Call[api.Network](ctx, socket, "POST", "/v1/admin/network", api.NetworkChange{Open: true})
	if err == nil || !strings.Contains(err.Error(), "--listen") || r.live.Now().TLS.Mode != "off" {
		t.Errorf("open to the network against a flag: %v", err)
	}
	_, err = client.Call[api.SettingsChanged](ctx, socket, "POST", "/v1/admin/config", api.SettingsChange{Set: map[string]string{"console.idle": "1s"}})
	if fsapi.FieldOf(err) != "console.idle" {
		t.Errorf("the error names the field %q: %v", fsapi.FieldOf(err), err)
	}
	must(client.Call[api.SettingsChanged](ctx, socket, "POST", "/v1/admin/config", api.SettingsChange{Set: map[string]string{"console.idle": "2h", "tls.mode": "own"}}))
	var pem strings.Builder
	must(nil, r.certs.AuthorityPEM(ctx, api.Empty{}, &pem))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(pem.String()))
	owner.Transport = &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}
	base = r.restURLs()[0]
	plain := strings.Replace(base, "https:", "http:", 1)
	owner.want(http.StatusOK, `"role":"admin"`, "GET", base+"/console/session", "")
	owner.want(http.StatusOK, "<title>Strake", "GET", plain+"/", "")
	owner.want(http.StatusBadRequest, "HTTPS", "GET", plain+"/v1/status", "")
}
