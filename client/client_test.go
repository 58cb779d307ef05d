package client_test

import (
	"encoding/pem"
	"errors"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/client"
)

func TestNewRefuses(t *testing.T) {
	web := httptest.NewTLSServer(nil)
	web.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})
	token, user := client.Options{Token: "t"}, client.Options{User: "u", Password: "p"}
	for what, err := range map[string]error{
		"no address":           errOf(client.New("", token)),
		"another scheme":       errOf(client.New("ftp://localhost", token)),
		"no credentials":       errOf(client.New("localhost", client.Options{})),
		"two credentials":      errOf(client.New("localhost", client.Options{Token: "t", User: "u"})),
		"no PEM":               errOf(client.New("https://localhost", client.Options{Token: "t", CA: []byte("ca.pem")})),
		"a CA without TLS":     errOf(client.New("localhost", client.Options{Token: "t", CA: ca})),
		"password in clear":    errOf(client.New("http://nas.invalid", user)),
		"the same to one node": errOf(client.New("https://a.invalid,http://b.invalid", user)),
	} {
		wantError(t, what, err, fs.ErrInvalid)
	}
}

func TestTokens(t *testing.T) {
	v := newVolume(t)
	v.write("in/f", "x")
	reader := v.tokenClient("--role", "read").Volume(v.name)
	must(t, errOf(reader.ReadFile(v.ctx, "in/f")))
	wantError(t, "large upload", errOf(reader.Put(v.ctx, "f", strings.NewReader(noise(8<<20)), nil)), fs.ErrPermission)
	wrong := connect(t, shared.URL("rest"), client.Options{Token: "wrong"}).Volume(v.name)
	wantError(t, "wrong token", errOf(wrong.Stat(v.ctx, "/")), fs.ErrPermission)
}

func TestConnections(t *testing.T) {
	s, ctx := ownServer(t, "[tls]\nmode = 'own'\n"), t.Context()
	address := s.URL("rest")
	ca, err := os.ReadFile(filepath.Join(s.data(), "tls", "ca.pem"))
	must(t, err)
	password := filepath.Join(s.dir, "password")
	must(t, os.WriteFile(password, []byte("a long test password"), 0o600))
	s.run(t, "user", "create", "--person", "anna", "--password-file", password)

	clients := map[string]*client.Client{
		"socket":   client.NewLocal(s.data()),
		"token":    connect(t, address, client.Options{Token: s.token, CA: ca}),
		"password": connect(t, address, client.Options{User: "anna", Password: "a long test password", CA: ca}),
		"several":  connect(t, "https://"+newProxy(t, 0, 0).address+","+address, client.Options{Token: s.token, CA: ca}),
	}
	for how, c := range clients {
		name, content := "/home/anna/"+how, noise(1<<20)
		must(t, errOf(c.Volume("").Put(ctx, name, strings.NewReader(content), nil)))
		if got, err := c.Volume("").ReadFile(ctx, name); err != nil || string(got) != content {
			t.Errorf("%s: read %d bytes, %v", how, len(got), err)
		}
		must(t, c.Volume("").Remove(ctx, name))
	}
	wantError(t, "snapshot by a user", errOf(clients["password"].Volume("").CreateSnapshot(ctx, "s")), fs.ErrPermission)
	_, err = connect(t, address, client.Options{Token: s.token}).Volume("").Stat(ctx, "/")
	if err == nil || !strings.Contains(err.Error(), "Options.CA") {
		t.Errorf("without the authority: %v", err)
	}

	must(t, s.Stop())
	for _, how := range []string{"socket", "token"} {
		_, err := clients[how].Volume("").Stat(ctx, "/")
		if !errors.Is(err, client.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "--") {
			t.Errorf("%s, when the server has stopped: %v", how, err)
		}
	}
}
