package rest

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/model"
)

// signedIn are Pages to which everybody is signed in with a role, or with an error.
type signedIn struct {
	role Role
	err  error
}

func (signedIn) Routes() map[string]http.Handler { return nil }
func (s signedIn) Principal(*http.Request) (*access.Principal, bool, error) {
	return &access.Principal{Credential: access.Fixed(Grant{Role: s.role})}, true, s.err
}

// Who is signed in and may not do something gets 403: 401 is for who is unknown (RFC 9110, 15.5).
func TestRolesOfPages(t *testing.T) {
	for want, who := range map[int]signedIn{
		http.StatusOK: {role: RoleRead}, http.StatusForbidden: {role: RoleNone},
		http.StatusUnauthorized: {err: fsapi.Errorf(fsapi.Unauthorized, "sign in")},
	} {
		d := New(Options{Volumes: one{model.New(model.Options{})}, Tokens: tokens{}, Log: slog.New(slog.DiscardHandler), Console: who})
		w := httptest.NewRecorder()
		d.Handler(false).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/ls/", nil))
		if w.Code != want {
			t.Errorf("%+v: %d %s, want %d", who, w.Code, w.Body, want)
		}
	}
}
