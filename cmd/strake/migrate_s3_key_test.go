package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

func TestBorrowedKeyIsRenewed(t *testing.T) {
	now := time.Now()
	calls := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req struct{ ID, Name string }
		json.NewDecoder(r.Body).Decode(&req)
		var answer any = api.Empty{}
		switch verb := path.Base(r.URL.Path); {
		case verb != "access-keys":
			calls <- verb + " " + req.ID + req.Name
		case r.Method == http.MethodPost:
			answer = api.AccessKey{ID: "ours", Created: now}
		default:
			answer = api.AccessKeys{Keys: []api.AccessKey{
				{ID: "killed", Note: migrateKeyNote, Expires: now.Add(-time.Second)},
				{ID: "running", Note: migrateKeyNote, Expires: now.Add(time.Second)},
				{ID: "other", Expires: now.Add(-time.Second)},
			}}
		}
		json.NewEncoder(w).Encode(answer)
	}))
	defer server.Close()
	ticks := make(chan time.Time)
	clk := clocktest.WithTimers(clock.Real, func(time.Duration) <-chan time.Time { return ticks })
	_, release, err := borrowKey(t.Context(), client.Dial(server.URL, "token", ""), clk, "")
	if err != nil {
		t.Fatal(err)
	}
	ticks <- now
	got := []string{<-calls, <-calls, <-calls}
	if err := release(); err != nil {
		t.Fatal(err)
	}
	if got, want := append(got, <-calls), []string{"delete killed", "renew ours", "renew ours", "delete ours"}; !slices.Equal(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
}
