package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/auth/oidc/oidctest"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
)

// Who has a token of the issuer gets an access key for a time, with the policies that the
// token names, and whoever has none gets nothing.
func TestWebSession(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t)
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.S3.Listen, cfg.WebDAV.Listen = t.TempDir(), "127.0.0.1:0", "off", "off"
	cfg.OIDC.Issuer, cfg.OIDC.ClientID, cfg.OIDC.Policies = issuer.URL, oidctest.ClientID, []string{"readonly"}
	s := newServer(slog.New(slog.DiscardHandler), nil)
	ready, out := io.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.run(ctx, cfg, out) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	var said []byte
	for b := make([]byte, 4096); !bytes.Contains(said, []byte("\nready")); {
		n, err := ready.Read(b)
		if err != nil {
			t.Fatal(err)
		}
		said = append(said, b[:n]...)
	}

	ask := func(req api.SessionCreate) (k api.Session, status int) {
		t.Helper()
		body, err := json.Marshal(req)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.Post(s.restURL()+"/v1/session", "application/json", bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if err := json.NewDecoder(resp.Body).Decode(&k); err != nil {
			t.Fatal(err)
		}
		return k, resp.StatusCode
	}
	may := func(k api.Session, action string) bool {
		t.Helper()
		_, who, err := s.store.Users.Session(k.Token, k.AccessKey)
		if err != nil {
			t.Fatal(err)
		}
		return who.May(&iam.Request{Action: action, Resource: "b/k"}, nil, false) == nil
	}
	now := time.Now()
	if k, status := ask(api.SessionCreate{Token: issuer.Token(now, nil)}); status != 200 || k.User != "ann" || !may(k, "s3:GetObject") || may(k, "s3:PutObject") {
		t.Errorf("%d, %+v", status, k)
	}
	if k, status := ask(api.SessionCreate{Token: issuer.Token(now, oidctest.Claims{"policy": "readwrite"})}); status != 200 || !may(k, "s3:PutObject") {
		t.Errorf("%d, %+v", status, k)
	}
	for what, token := range map[string]string{
		"no token": "x", "the name of a user here": issuer.Token(now, oidctest.Claims{"sub": "admin", "policy": "admin"}),
		"another client": issuer.Token(now, oidctest.Claims{"aud": "other"}), "no policy": issuer.Token(now, oidctest.Claims{"policy": "nothing"}),
	} {
		if k, status := ask(api.SessionCreate{Token: token}); status != http.StatusUnauthorized || strings.Contains(k.Token, "a") {
			t.Errorf("%s: %d, %+v", what, status, k)
		}
	}
}
