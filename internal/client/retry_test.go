package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The first answer to a command is lost. What the next leader says of it decides whether it is sent again.
func TestInterruptedCommand(t *testing.T) {
	for name, c := range map[string]struct {
		path    string
		outcome *api.CommandOutcome // nil: the leader runs an earlier release
		sent    int32
		answer  string
		err     error
	}{
		"harmless":        {"/v1/cluster/invite", nil, 2, "again", nil},
		"search":          {"/v1/find/deep", nil, 2, "again", nil},
		"long answer":     {"/v1/admin/tokens", &api.CommandOutcome{Begun: true, Status: 200}, 1, "", errAnswerLost},
		"not begun":       {"/v1/admin/tokens", &api.CommandOutcome{Covers: time.Hour}, 2, "again", nil},
		"done":            {"/v1/admin/tokens", &api.CommandOutcome{Begun: true, Status: 200, Body: `{"name":"first"}`}, 1, "first", nil},
		"refused":         {"/v1/admin/tokens", &api.CommandOutcome{Begun: true, Status: 409, Body: fmt.Sprintf(`{"code":%d,"message":"no"}`, fsapi.Exist)}, 1, "", fsapi.Exist},
		"begun":           {"/v1/admin/tokens", &api.CommandOutcome{Begun: true, Covers: time.Hour}, 1, "", ErrUnknownOutcome},
		"before records":  {"/v1/admin/tokens", &api.CommandOutcome{}, 1, "", ErrUnknownOutcome},
		"earlier release": {"/v1/admin/tokens", nil, 1, "", ErrUnknownOutcome},
	} {
		t.Run(name, func(t *testing.T) {
			var sent atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Path == "/v1/commands/outcome" && c.outcome == nil:
					http.NotFound(w, r)
				case r.URL.Path == "/v1/commands/outcome":
					_ = json.NewEncoder(w).Encode(c.outcome)
				case sent.Add(1) == 1:
					panic(http.ErrAbortHandler)
				default:
					_, _ = io.WriteString(w, `{"name":"again"}`)
				}
			}))
			defer server.Close()
			client := Dial(server.URL, "", "")
			client.EnableRetries()
			got, err := Call[api.Named](t.Context(), client, "POST", c.path, nil)
			if !errors.Is(err, c.err) || got.Name != c.answer || sent.Load() != c.sent {
				t.Errorf("sent %d times: %+v, %v", sent.Load(), got, err)
			}
		})
	}
}

// A stream that is cut in the middle of a line starts again, and its reader gets each value once.
func TestInterruptedStream(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `"a"`+"\n"+`"b`)
		if w.(http.Flusher).Flush(); requests.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		_, _ = io.WriteString(w, `"`+"\n")
	}))
	defer server.Close()
	c := Dial(server.URL, "", "")
	c.EnableRetries()
	got := ""
	if err := Follow(t.Context(), c, "POST", "/v1/admin/fsck", nil, func(s string) error { got += s; return nil }); err != nil || got != "ab" {
		t.Errorf("%q, %v", got, err)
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

// A second DELETE could remove a file that another client has created since the first.
func TestInterruptedRemove(t *testing.T) {
	for name, c := range map[string]struct {
		outcome api.CommandOutcome
		sent    int32
		err     error
	}{
		"not begun": {api.CommandOutcome{Covers: time.Hour}, 2, nil},
		"done":      {api.CommandOutcome{Begun: true, Status: http.StatusNoContent}, 1, nil},
		"begun":     {api.CommandOutcome{Begun: true, Covers: time.Hour}, 1, ErrUnknownOutcome},
	} {
		var sent atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method != http.MethodDelete:
				_ = json.NewEncoder(w).Encode(c.outcome)
			case r.Header.Get(api.CommandHeader) == "":
				t.Errorf("%s: the DELETE has no id", name)
			case sent.Add(1) == 1:
				panic(http.ErrAbortHandler)
			default:
				w.WriteHeader(http.StatusNoContent)
			}
		}))
		client := Dial(server.URL, "", "")
		client.EnableRetries()
		if err := client.Remove(t.Context(), "", "/f", false); !errors.Is(err, c.err) || sent.Load() != c.sent {
			t.Errorf("%s: sent %d times: %v", name, sent.Load(), err)
		}
		server.Close()
	}
}
