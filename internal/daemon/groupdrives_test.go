package daemon

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/harness"
)

// twoGroups is group 0 and a restored group 1, whose drives are local directories.
type twoGroups struct{ first, further *threeDrives }

func (g twoGroups) catalog() *drives.Catalog {
	c, err := g.first.store.Drives.Sharing.Catalog(g.first.t.Context(), "n1", nil, map[uint32]*drives.Use{1: g.further.store.Drives.Sharing.Use()})
	g.first.must(err)
	return c
}

// follow lets group 1 follow a catalog once.
func (g twoGroups) follow(c *drives.Catalog) {
	t, s := g.first.t, g.further.store.Drives.Sharing
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	passed := make(chan struct{})
	running.Go(func() {
		s.Follow(ctx, drives.Source{Self: "n1", Place: agent.GroupPlace, Catalog: func() (*drives.Catalog, <-chan struct{}) { return c, passed }})
	})
	passed <- struct{}{}
}

func TestGroupFollowsTheDrives(t *testing.T) {
	t.Parallel()
	ctx, first, further := t.Context(), openThreeDrives(t, t.TempDir()), openThreeDrives(t, t.TempDir())
	further.store.Config.Group = 1
	g := twoGroups{first, further}
	part := func(name string) string { return filepath.Join(first.root, name, ".strake", "groups", "1") }
	expect := func(name, where string, state drive.State) {
		t.Helper()
		if rec := further.record(name); rec.Where != where || rec.State != state.String() {
			t.Fatalf("drive %s of group 1 is %+v, want it %v at %s", name, rec, state, where)
		}
	}
	for name, disk := range map[string]string{"a": "b", "b": "a"} {
		_, err := further.store.DriveManager.Forget(ctx, further.record(name).ID)
		further.must(errors.Join(err, os.MkdirAll(part(disk), 0o700)))
		_, err = further.store.DriveManager.Add(ctx, api.DriveAdd{Name: name, Path: part(disk)})
		further.must(err)
	}

	t.Log("swapped names convert, a missing part is added, and a drive of its own stays")
	g.follow(g.catalog())
	for _, name := range []string{"a", "b", "c"} {
		expect(name, part(name), drive.Online)
	}
	expect("c-group1", filepath.Join(further.root, "c"), drive.Online)

	t.Log("a quota counts both groups")
	a := first.record("a").ID
	first.must(first.store.DriveManager.Change(ctx, a, api.DriveSet{DriveSettings: api.DriveSettings{Quota: new(int64(64 << 20))}}))
	g.follow(g.catalog())
	further.setReplicas(1, 1)
	func() {
		for _, name := range []string{"b", "c", "c-group1"} {
			defer further.store.Drives.Set.Withhold(further.record(name).ID)()
		}
		further.write("only", false)
	}()
	if c, err := first.store.Drives.Set.Capacity(ctx, a); err != nil || c.Avail > 63<<20 {
		t.Errorf("group 0 has %+v of the quota: %v", c, err)
	}

	t.Log("a restored group 0 that lacks a drive, or has an old path, changes nothing")
	old := g.catalog()
	old.Drives = slices.DeleteFunc(old.Drives, func(d drives.Spec) bool { return d.Name != "b" })
	old.Drives[0].Where = "n1:" + filepath.Join(first.root, "before")
	g.follow(old)
	for _, name := range []string{"a", "b", "c"} {
		expect(name, part(name), drive.Online)
	}

	t.Log("a removal that fails half-way is undone")
	end := first.store.Drives.Sharing.BeginRemoval(first.record("b").ID)
	further.must(further.store.DriveManager.SetState(ctx, further.record("b").ID, drive.Retired))
	g.follow(g.catalog())
	expect("b", part("b"), drive.Retired)
	end()
	g.follow(g.catalog())
	expect("b", part("b"), drive.Online)

	t.Log("a group that was away follows a move and removals, but gives up no only copy")
	first.must(os.Rename(filepath.Join(first.root, "b"), filepath.Join(first.root, "moved")))
	first.must(first.store.DriveManager.Change(ctx, first.record("b").ID, api.DriveSet{Rename: new("new"), Path: new(filepath.Join(first.root, "moved"))}))
	for _, id := range []fsapi.DriveID{a, first.record("c").ID} {
		_, err := first.store.DriveManager.Forget(ctx, id)
		first.must(err)
	}
	counting, cancel := context.WithCancel(ctx)
	var tally sync.WaitGroup
	defer tally.Wait()
	defer cancel()
	tally.Go(func() { _ = further.store.Tally.Run(counting) })
	harness.Until(t, "the empty part is forgotten", func() bool { g.follow(g.catalog()); return further.record("c").ID == 0 })
	expect("new", part("moved"), drive.Online)
	expect("a", part("a"), drive.Draining)
}
