package azure_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/azure"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/servers"
)

// TestHierarchical is an account with a hierarchical namespace, whose directories are
// listed as blobs of no bytes: they are no objects.
func TestHierarchical(t *testing.T) {
	srv := servers.Azure(t)
	srv.Container(t, "blobs")
	s := opened(t, azure.Options{Container: "blobs", ConnectionString: srv.ConnectionString, Options: provider.Options{Prefix: "top"}})
	defer s.Close()
	client, err := azblob.NewClientFromConnectionString(srv.ConnectionString, nil)
	if err != nil {
		t.Fatal(err)
	}
	yes := "true"
	for name, key := range map[string]string{"top": "hdi_isfolder", "top/a": "hdi_isfolder", "top/empty": "Hdi_isfolder"} {
		if _, err := client.UploadBuffer(t.Context(), "blobs", name, nil, &azblob.UploadBufferOptions{Metadata: map[string]*string{key: &yes}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"a/x", "a/y", "none"} {
		if _, err := object.PutBytes(t.Context(), s, key, []byte(strings.Repeat("z", len(key)-1)), object.IfAbsent()); err != nil {
			t.Fatal(err)
		}
	}
	var keys []string
	list := func() string {
		keys = nil
		if err := s.List(t.Context(), "", "", func(o object.Object) error { keys = append(keys, o.Key); return nil }); err != nil {
			t.Error(err)
		}
		return strings.Join(keys, " ")
	}
	if got := list(); got != "a/x a/y none" {
		t.Errorf("listed %q", got)
	}
	if _, err := s.Stat(t.Context(), "a"); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("stat of a directory: %v", err)
	}
	if err := s.Delete(t.Context(), keys...); err != nil {
		t.Errorf("delete: %v", err)
	}
	if got := list(); got != "" {
		t.Errorf("%q are left", got)
	}
}

// TestClock is an account whose clock differs from this machine's, and is corrected: the second attempt
// has its time.
func TestClock(t *testing.T) {
	srv := servers.Azure(t)
	srv.Container(t, "blobs")
	var ahead atomic.Int64
	connection := srv.Like(t, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		now := time.Now().Add(time.Duration(ahead.Load()))
		if at, err := http.ParseTime(r.Header.Get("X-Ms-Date")); err != nil || now.Sub(at).Abs() > 15*time.Minute {
			w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
			w.Header().Set("X-Ms-Error-Code", "AuthenticationFailed")
			w.WriteHeader(http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
	s := opened(t, azure.Options{Container: "blobs", ConnectionString: connection})
	defer s.Close()
	for _, by := range []time.Duration{time.Hour, 0, -time.Hour, time.Hour, -time.Hour, 0} {
		ahead.Store(int64(by))
		if _, err := object.PutBytes(t.Context(), s, "x", []byte("body"), object.IfAbsent()); err != nil {
			t.Fatal(by, err)
		}
		if got, _, err := object.ReadAll(t.Context(), s, "x", 0, 10); err != nil || string(got) != "body" {
			t.Errorf("%v: %q, %v", by, got, err)
		}
		if err := s.Delete(t.Context(), "x", "y"); err != nil {
			t.Fatal(by, err)
		}
	}
}

// TestNoListing refuses a page that something on the way answers with.
func TestNoListing(t *testing.T) {
	srv := servers.Azure(t)
	srv.Container(t, "blobs")
	for _, text := range []string{"<html><body>Please log in</body></html>", "<EnumerationResults></EnumerationResults>", ""} {
		connection := srv.Like(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Content-Type", "application/xml")
			w.Header().Set("X-Ms-Request-Id", "1")
			_, _ = io.WriteString(w, text)
		})
		s := opened(t, azure.Options{Container: "blobs", ConnectionString: connection, Options: provider.Options{Retry: backoff.Policy{Attempts: 1}}})
		if err := s.List(t.Context(), "", "", func(object.Object) error { return nil }); !errors.Is(err, fsapi.IO) {
			t.Errorf("%q: %v", text, err)
		}
		s.Close()
	}
}

// TestErrorsAreLines tells people what Azure said, on a line.
func TestErrorsAreLines(t *testing.T) {
	srv := servers.Azure(t)
	s := opened(t, azure.Options{Container: "none", ConnectionString: srv.ConnectionString})
	defer s.Close()
	for name, err := range map[string]error{
		"put":    func() error { _, err := object.PutBytes(t.Context(), s, "x", nil, object.IfAbsent()); return err }(),
		"stat":   func() error { _, err := s.Stat(t.Context(), "x"); return err }(),
		"delete": s.Delete(t.Context(), "x", "y"),
	} {
		if !errors.Is(err, fsapi.NoDevice) || strings.ContainsAny(err.Error(), "\n<") || !strings.Contains(err.Error(), "The specified container does not exist. (request ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestSnapshots says what keeps a blob that somebody has made a snapshot of, and does not
// try again and again.
func TestSnapshots(t *testing.T) {
	srv := servers.Azure(t)
	srv.Container(t, "blobs")
	s := opened(t, azure.Options{Container: "blobs", ConnectionString: srv.ConnectionString})
	defer s.Close()
	client, err := azblob.NewClientFromConnectionString(srv.ConnectionString, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"x", "y"} {
		if _, err := object.PutBytes(t.Context(), s, key, []byte("z"), object.IfAbsent()); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := client.ServiceClient().NewContainerClient("blobs").NewBlobClient("x").CreateSnapshot(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	for _, keys := range [][]string{{"x"}, {"x", "y"}} {
		if err := s.Delete(t.Context(), keys...); !errors.Is(err, fsapi.Access) || !strings.Contains(err.Error(), "snapshots") || s.Requests().Retries != 0 {
			t.Errorf("delete %q: %v", keys, err)
		}
	}
}
