package client_test

import (
	"context"
	"iter"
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
