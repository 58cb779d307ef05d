package client

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestOnlyHarmlessCommandsAreRepeated(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1)%2 == 1 {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	defer server.Close()
	c := Dial(server.URL, "", "")
	c.Patient()
	if _, err := Call[api.Empty](t.Context(), c, "POST", "/v1/cluster/invite", nil); err != nil {
		t.Errorf("a command that may be repeated: %v", err)
	}
	_, err := Call[api.Empty](t.Context(), c, "POST", "/v1/admin/volumes/delete", nil)
	if !errors.Is(err, ErrNoAnswer) || requests.Load() != 3 {
		t.Errorf("one that may not, after %d requests in all: %v", requests.Load(), err)
	}
}

func TestOnlyTheMountedStoreRefuses(t *testing.T) {
	var pin StorePin
	mount := func(store string, status int) error {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(api.StoreHeader, store)
			w.Header().Set("WWW-Authenticate", "Bearer")
			w.WriteHeader(status)
		}))
		defer server.Close()
		c := Dial(server.URL, "token", "")
		c.Pin(&pin)
		conn, err := c.Upgrade(t.Context(), "/v1/remote", api.SessionProtocol)
		if err == nil {
			conn.Close()
		}
		return err
	}
	if err := mount("other", http.StatusUnauthorized); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("a wrong token at the start: %v", err)
	}
	if err := mount("ours", http.StatusSwitchingProtocols); err != nil {
		t.Fatal(err)
	}
	for store, want := range map[string]fsapi.Kind{"other": fsapi.NoDevice, "ours": fsapi.Unauthorized, "": fsapi.Unauthorized} {
		if err := mount(store, http.StatusUnauthorized); fsapi.KindOf(err) != want {
			t.Errorf("refused by store %q: %v", store, err)
		}
	}
}
