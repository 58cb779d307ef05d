package audit_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/osfs"
)

// After a line that was cut off, the next event is one of its own.
func TestTornLine(t *testing.T) {
	r := newRig(t, true)
	if err := os.WriteFile(r.path, []byte(`{"time":"2026-12`), 0o600); err != nil {
		t.Fatal(err)
	}
	r.open(true)
	r.Audit(t.Context(), audit.Event{Door: "rest", Action: "next", Status: http.StatusOK})
	if list, err := r.Last(audit.Query{Limit: 10}); err != nil || len(list) != 1 || list[0].Action != "next" {
		t.Errorf("%+v, %v", list, err)
	}
}

// What happened is found again, the newest first, across the files of the log.
func TestLast(t *testing.T) {
	r := newRig(t, true)
	start := time.Date(2027, 1, 31, 12, 0, 0, 0, time.UTC)
	const events = 3000 // several files
	for i := range events {
		r.Audit(t.Context(), audit.Event{Time: start.Add(time.Duration(i) * time.Second), Door: "rest", User: fmt.Sprint("user", i%3), Action: fmt.Sprint(i), Status: http.StatusOK})
	}
	all, err := r.Last(audit.Query{Limit: events})
	if err != nil || len(all) != events {
		t.Fatalf("%d events, %v", len(all), err)
	}
	for i, e := range all {
		if e.Action != fmt.Sprint(events-1-i) {
			t.Fatalf("number %d from the end is %s", i, e.Action)
		}
	}
	some, err := r.Last(audit.Query{Limit: 2, Before: start.Add(10 * time.Second), User: "user0"})
	if err != nil || len(some) != 2 || some[0].Action != "9" || some[1].Action != "6" {
		t.Errorf("the last two of somebody before a moment: %+v, %v", some, err)
	}
}

// A copy gets each line once: those from before it was made, across files, and after an interruption.
func TestCopy(t *testing.T) {
	r := newRig(t, true)
	to := audit.Options{FS: osfs.OS{}, Path: filepath.Join(t.TempDir(), "audit.log")}
	written := 0
	write := func(n int) {
		for range n {
			written++
			r.Append(audit.Event{Time: time.Unix(1e9, int64(written)), Action: fmt.Sprint(written)})
		}
	}
	drain := func(tail *audit.Tail) {
		t.Helper()
		for {
			lines, err := tail.Read()
			if err == nil {
				err = audit.AppendCopy(to, lines)
			}
			if err != nil {
				t.Fatal(err)
			}
			if len(lines) == 0 {
				break
			}
		}
		if text, _ := os.ReadFile(to.Path); bytes.Count(text, []byte("\n")) != written {
			t.Fatalf("the copy has %d lines of %d", bytes.Count(text, []byte("\n")), written)
		}
	}
	write(1500)
	r.open(true)
	tail, _ := r.Tail(nil)
	drain(tail)
	write(1000)
	drain(tail)
	write(1000)
	written++
	r.Append(audit.Event{Time: time.Unix(1e9-60, 0), Action: "sent late by another node"})
	last, err := audit.Search(to.FS, to.Path, audit.Query{Limit: 1})
	if err == nil {
		tail, err = r.Tail(&last[0])
	}
	if err != nil {
		t.Fatal(err)
	}
	drain(tail)
}

// The events of one request may share a time. Each is shown once, however many nodes have it.
func TestMergeShowsEachOnce(t *testing.T) {
	at := time.Unix(1e9, 0)
	list := []audit.Event{{Time: at, Resource: "a"}, {Time: at, Resource: "b"}}
	if got := audit.Merge(10, list, list); len(got) != 2 {
		t.Errorf("%+v", got)
	}
}
