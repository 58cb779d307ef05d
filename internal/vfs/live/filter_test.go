package live

import (
	"context"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func TestUnder(t *testing.T) {
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"/a", "/a", true}, {"/a", "/a/b", true}, {"/a", "/ab", false}, {"a/", "/a/b", true}, {"/", "/x", true}, {"/", "", false},
		{"*.db", "/a/x.db", true}, {"*.db", "/a.db/x", false}, {"/a/*.db", "/a/x.db", true}, {"/a/*.db", "/a/b/x.db", false},
	} {
		if got := matchesPath(c.pattern, c.name); got != c.want {
			t.Errorf("%q under %q: %v", c.name, c.pattern, got)
		}
	}
}

func nothing(context.Context, *Call, *Event) {}

// What a slow reader misses is counted, and said where it is missing.
func TestFeedMissed(t *testing.T) {
	hub := &Hub{}
	f := NewFeed(hub, Filter{Ops: []string{"get"}}, nothing)
	tell := func(op string) { hub.Notify(t.Context(), &Call{Layer: Bucket, Op: op}) }
	for range maxWaiting + 7 {
		tell("get")
		tell("put")
	}
	for range maxWaiting {
		if e := <-f.Events(); e.Missed != 0 || e.Op != "get" {
			t.Fatalf("got %+v", e)
		}
	}
	tell("get")
	if e := <-f.Events(); e.Missed != 7 {
		t.Errorf("%d missed", e.Missed)
	}
	if n := f.Missed(); n != 0 {
		t.Errorf("%d missed since", n)
	}
	f.Close()
	if hub.HasObservers() {
		t.Error("it listens after its end")
	}
}

func TestFilter(t *testing.T) {
	file := Call{Op: "read", Took: time.Millisecond, Caller: vfs.Caller{Door: "fuse:/mnt", Uid: 7, HasUid: true}}
	failed, drive := file, Call{Layer: Drive, Op: "read", Took: time.Second, Place: "disk1"}
	failed.Err = fsapi.Errorf(fsapi.IO, "no")
	for _, c := range []struct {
		f                   Filter
		file, failed, drive bool
	}{
		{Filter{}, true, true, true},
		{Filter{Failed: true}, false, true, false},
		{Filter{Door: "fuse"}, true, true, false},
		{Filter{Door: "nfs"}, false, false, false},
		{Filter{Drive: "disk1"}, false, false, true},
		{Filter{Drive: "disk2"}, false, false, false},
		{Filter{Slower: time.Second}, false, false, true},
		{Filter{Layers: []Layer{Drive, Bucket}}, false, false, true},
		{Filter{Ops: []string{"write"}}, false, false, false},
	} {
		if a, b, d := c.f.matchesCall(&file), c.f.matchesCall(&failed), c.f.matchesCall(&drive); a != c.file || b != c.failed || d != c.drive {
			t.Errorf("%+v: %v %v %v", c.f, a, b, d)
		}
	}
	e := Event{Call: file, Volume: "main", Path: "/a", Program: "dd"}
	for _, f := range []Filter{{User: "7"}, {Client: "dd"}, {Volume: "main"}, {Path: "a"}} {
		if !f.matchesEvent(&e) {
			t.Errorf("%+v does not match", f)
		}
	}
	for _, f := range []Filter{{User: "8"}, {Client: "cp"}, {Volume: "x"}, {Path: "b"}} {
		if f.matchesEvent(&e) {
			t.Errorf("%+v matches", f)
		}
	}
}

func TestPathMatchesWhatLooksLikeIt(t *testing.T) {
	for pattern, name := range map[string]string{
		"/[2024] Rome": "/[2024] Rome/a.jpg", "a[1].txt": "/dir/a[1].txt", "/B\u00fcro": "/Bu\u0308ro/a", "*u\u0308*": "/B\u00fcro",
	} {
		if !matchesPath(pattern, name) {
			t.Errorf("%+q does not match %+q", pattern, name)
		}
	}
}
