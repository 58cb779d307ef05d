package audit_test

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

const fileBytes = 64 << 10

type rig struct {
	testing.TB
	*audit.Log
	path string
	said bytes.Buffer
}

func newRig(t testing.TB, all bool) *rig {
	r := &rig{TB: t, path: filepath.Join(t.TempDir(), "audit.log")}
	r.open(all)
	return r
}

func (r *rig) open(all bool) {
	r.Helper()
	var err error
	r.Log, err = audit.Open(audit.Options{FS: osfs.OS{}, Path: r.path, All: all, Clock: clock.Real, FileBytes: fileBytes, Log: slog.New(slog.NewTextHandler(&r.said, nil))})
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() {
		if err := r.Close(); err != nil {
			r.Error(err)
		}
	})
}

// events are those in a file of the log.
func (r *rig) events(path string) (list []audit.Event) {
	r.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		r.Fatal(err)
	}
	for line := range bytes.Lines(b) {
		var e audit.Event
		if err := json.Unmarshal(line, &e); err != nil {
			r.Fatalf("%s: %v", line, err)
		}
		list = append(list, e)
	}
	return list
}

func TestWhatIsKept(t *testing.T) {
	events := []audit.Event{
		{Action: "changed", Changes: true, Status: 204},
		{Action: "read", Status: 200},
		{Action: "changed-not", Changes: true, Status: 404},
		{Action: "read-refused", Status: 403},
		{Action: "unknown", Changes: true, Status: 401},
		{Action: "perhaps", Changes: true, Status: 500},
	}
	for all, want := range map[bool]string{false: "changed read-refused unknown perhaps", true: "changed read changed-not read-refused unknown perhaps"} {
		r := newRig(t, all)
		for _, e := range events {
			r.Audit(t.Context(), e)
		}
		r.open(all) // goes on
		r.Audit(t.Context(), audit.Event{Action: "last", Changes: true})
		var got []string
		for _, e := range r.events(r.path) {
			got = append(got, e.Action)
		}
		if s := strings.Join(got, " "); s != want+" last" {
			t.Errorf("all %v keeps %s, want %s last", all, s, want)
		}
		if st, err := os.Stat(r.path); err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("mode %v, %v", st.Mode(), err)
		}
	}
	var off *audit.Log
	off.Audit(t.Context(), events[0])
}

// What the handler knows by itself, and what a door adds.
func TestHandler(t *testing.T) {
	r := newRig(t, false)
	var id string
	h := r.Handler("s3", http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		audit.Note(req.Context(), func(e *audit.Event) { id = e.Request })
		if req.URL.Path == "/cut" {
			panic(http.ErrAbortHandler)
		}
		audit.Note(req.Context(), func(e *audit.Event) { e.User, e.Key, e.Action = "ann", "SK1", "s3:PutObject" })
		w.WriteHeader(http.StatusCreated)
		if err := http.NewResponseController(w).Flush(); err != nil {
			t.Error(err)
		}
	}))
	s := httptest.NewServer(h)
	defer s.Close()
	for _, path := range []string{"/b/two%0alines", "/cut"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPut, s.URL+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := s.Client().Do(req); err == nil {
			// The header is flushed before the event is logged; the body ends after that.
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
	}
	s.Close() // all handlers have ended
	got := r.events(r.path)
	if len(got) != 2 {
		t.Fatalf("%d events", len(got))
	}
	want := audit.Event{Door: "s3", User: "ann", Key: "SK1", Address: "127.0.0.1", Action: "s3:PutObject", Resource: "/b/two\nlines", Status: 201}
	e := got[0]
	if time.Since(e.Time) > time.Hour || len(e.Request) != 16 {
		t.Errorf("%+v", e)
	}
	if e.Time, e.Request = (time.Time{}), ""; e != want {
		t.Errorf("%+v, want %+v", e, want)
	}
	if got[1].Request != id {
		t.Errorf("request %s, the door knows %s", got[1].Request, id)
	}
}

// The log is bounded, however much happens, and its newest events are there.
func TestRotation(t *testing.T) {
	r := newRig(t, true)
	long := strings.Repeat("a", 10<<10) // more than a field may have
	for i := range 400 {
		r.Audit(t.Context(), audit.Event{Action: "x", Resource: long, Status: i})
	}
	names, err := os.ReadDir(filepath.Dir(r.path))
	if err != nil {
		t.Fatal(err)
	}
	sum := int64(0)
	for _, n := range names {
		st, err := n.Info()
		if err != nil {
			t.Fatal(err)
		}
		sum += st.Size()
	}
	if len(names) != 8 || sum > 8*fileBytes {
		t.Errorf("%d files of %d bytes", len(names), sum)
	}
	if now, before := r.events(r.path), r.events(r.path+".1"); now[len(now)-1].Status != 399 || before[len(before)-1].Status != now[0].Status-1 {
		t.Errorf("the log ends with %d and goes on from %d with %d", now[len(now)-1].Status, before[len(before)-1].Status, now[0].Status)
	}
}

// Where nothing can be written, it is said once, and the server goes on.
func TestFullDisk(t *testing.T) {
	r := newRig(t, true)
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Dir(r.path)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		r.Audit(t.Context(), audit.Event{Action: "lost"})
	}
	if n := strings.Count(r.said.String(), "cannot write"); n != 1 {
		t.Errorf("said %d times:\n%s", n, r.said.String())
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	r.Audit(t.Context(), audit.Event{Action: "kept"})
	if got := r.events(r.path); !slices.ContainsFunc(got, func(e audit.Event) bool { return e.Action == "kept" }) {
		t.Errorf("%+v", got)
	}
}

// TestAppendMany: events that share writes stay whole and in order, and files stay within their size.
func TestAppendMany(t *testing.T) {
	r := newRig(t, true)
	events := make([]audit.Event, 400)
	for i := range events {
		events[i] = audit.Event{Action: "x", Resource: strings.Repeat("a", 150), Status: i}
	}
	r.Append(events...)
	got := append(r.events(r.path+".1"), r.events(r.path)...)
	if !slices.EqualFunc(got, events, func(a, b audit.Event) bool { return a.Status == b.Status && !a.Time.IsZero() }) {
		t.Errorf("the log has %d events, or others than the %d appended", len(got), len(events))
	}
	if st, err := os.Stat(r.path + ".1"); err != nil || st.Size() > fileBytes {
		t.Errorf("the full file: %v, %v", st, err)
	}
}

func TestEventAfterTornWrite(t *testing.T) {
	disk := osfstest.NewFault(osfs.OS{}, nil)
	l, err := audit.Open(audit.Options{
		FS: disk, Path: filepath.Join(t.TempDir(), "audit.log"), Clock: clock.Real, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, written := range []int{10, 0} {
		disk.SetRule(func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{Err: syscall.ENOSPC, Short: written} })
		l.Append(audit.Event{Action: "lost"})
	}
	disk.SetRule(nil)
	l.Append(audit.Event{Action: "next"})
	if list, err := l.Last(audit.Query{Limit: 10}); err != nil || len(list) != 1 || list[0].Action != "next" {
		t.Errorf("got %+v, %v; want the last event", list, err)
	}
}
