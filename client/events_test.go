package client_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/client"
)

func TestEvents(t *testing.T) {
	v, other := newVolume(t), newVolume(t)
	v.write("d/\xff", "before the position")
	from, err := v.Position(v.ctx)
	must(t, err)
	p := newProxy(t, unlimited, unlimited)
	ctx, cancel := context.WithCancel(v.ctx)
	defer cancel()
	next, stop := iter.Pull2(v.at(p.address).Events(ctx, from))
	defer stop()
	await := func(want client.Event) {
		t.Helper()
		for {
			e, err, _ := next()
			must(t, err)
			if e.Position < from || e.Path == "/other" {
				t.Fatalf("unexpected event %+v", e)
			}
			if from, want.Position = e.Position, e.Position; e == want {
				return
			}
		}
	}
	other.write("other", "")
	v.write("d/\xff", "new")
	await(client.Event{Kind: client.EventContent, Path: "/d/\xff"})
	must(t, v.Rename(v.ctx, "d/\xff", "f"))
	await(client.Event{Kind: client.EventRename, Path: "/f", OldPath: "/d/\xff"})

	must(t, errOf(v.CreateSnapshot(v.ctx, "s")))
	v.write("f", "newer")
	must(t, v.Mkdir(v.ctx, "mark"))
	await(client.Event{Kind: client.EventCreate, Path: "/mark", IsDir: true})
	must(t, errOf(v.RestoreSnapshot(v.ctx, "s", "f")))
	await(client.Event{Kind: client.EventContent, Path: "/f"})

	p.cut()
	must(t, v.Mkdir(v.ctx, "e"))
	must(t, v.Remove(v.ctx, "f"))
	await(client.Event{Kind: client.EventCreate, Path: "/e", IsDir: true})
	await(client.Event{Kind: client.EventRemove, Path: "/f"})

	for cancel(); err == nil; {
		_, err, _ = next()
	}
	wantError(t, "cancelled", err, context.Canceled)
	for _, err := range v.Events(v.ctx, from+1<<40) {
		wantError(t, "unknown position", err, client.ErrEventsLost)
	}
}

// To the server's feed, no volume means all volumes.
func TestEventsOfTheDefaultVolume(t *testing.T) {
	other, name := newVolume(t), unique("/")
	v := connect(t, shared.URL("rest"), client.Options{Token: shared.token}).Volume("")
	from, err := v.Position(other.ctx)
	must(t, err)
	other.write("other", "")
	must(t, errOf(v.Put(other.ctx, name, strings.NewReader(""), nil)))
	for e, err := range v.Events(other.ctx, from) {
		if err != nil || e.Path != name {
			t.Errorf("the first event is %+v, %v; want one of %s", e, err, name)
		}
		break
	}
}

func TestEventsOfLimitedTokens(t *testing.T) {
	v, other := newVolume(t), newVolume(t)
	v.write("top/in/f", "x")
	whole, confined := v.tokenClient("--role", "read"), v.tokenClient("--role", "read", "--path", "/top/in")
	for _, c := range []*client.Client{whole, confined} {
		wantError(t, "another volume", errOf(c.Volume(other.name).Position(v.ctx)), fs.ErrPermission)
		wantError(t, "the default volume", errOf(c.Volume("").Position(v.ctx)), fs.ErrPermission)
	}
	from, err := confined.Volume(v.name).Position(v.ctx)
	must(t, err)
	v.write("top/secret", "x")
	v.write("top/in-secret/f", "x")
	must(t, v.Rename(v.ctx, "top/secret", "top/in/came"))
	v.write("top/in/left/f", "x")
	must(t, v.Rename(v.ctx, "top/in/left", "top/secret-dir"))
	must(t, v.Remove(v.ctx, "top/in/f")) // to the trash
	must(t, v.Mkdir(v.ctx, "top/in/end"))
	var seen []string
	for e, err := range confined.Volume(v.name).Events(v.ctx, from) {
		if must(t, err); e.OldPath != "" || !strings.HasPrefix(e.Path, "/top/in/") {
			t.Errorf("a token for /top/in sees %+v", e)
		}
		if e.Path == "/top/in/end" {
			break
		}
		if e.Kind == client.EventCreate || e.Kind == client.EventRemove {
			seen = append(seen, string(e.Kind)+" "+e.Path)
		}
	}
	if want := []string{"create /top/in/came", "create /top/in/left", "remove /top/in/left", "remove /top/in/f"}; !slices.Equal(seen, want) {
		t.Errorf("the token sees %q, want %q", seen, want)
	}
}

func TestEventsEndWithTheVolumesName(t *testing.T) {
	v, other := newVolume(t), newVolume(t)
	from, err := v.Position(v.ctx)
	must(t, err)
	must(t, v.Mkdir(v.ctx, "d"))
	renamed := false
	for _, err = range v.Events(v.ctx, from) {
		if !renamed {
			shared.run(t, "volume", "set", v.name, "--rename", unique("v"))
			other.write("f", "") // the server would otherwise notice at its next heartbeat
			renamed = true
		}
	}
	wantError(t, "after a rename", err, fs.ErrNotExist)
}

func TestEventsOfAnOlderServer(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path != "/v1/events" {
			io.WriteString(w, `{"name":"default"}`)
			return
		}
		w.WriteHeader(http.StatusBadRequest)
		io.WriteString(w, `{"code":15,"message":"unknown query parameter \"paths\": there are from, volume"}`)
	}))
	defer old.Close()
	v := connect(t, old.URL, client.Options{Token: "t"}).Volume("")
	wantError(t, "release 0.16", errOf(v.Position(t.Context())), errors.ErrUnsupported)
}
