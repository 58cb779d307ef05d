package route

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	kvmem "github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// newTable returns the table of a first group that has no volumes of its own, and the given further groups.
func newTable(t *testing.T, groups ...group.Record) *Table {
	t.Helper()
	e, err := kvmem.Open(kvmem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	m, err := meta.Open(t.Context(), e, meta.Options{})
	if err != nil {
		t.Fatal(err)
	}
	table := New(Options{
		Meta: m, Volumes: &volumes.Table{}, Trace: trace.NewLog(), Dir: datadir.Layout{Path: t.TempDir()},
		Clock: clock.Real, Log: slog.New(slog.DiscardHandler),
		Sessions: func() *session.Server { return nil },
		Loads:    func() map[uint32]api.GroupLoad { return nil },
		Groups:   func(context.Context) ([]group.Record, error) { return groups, nil },
	})
	table.o.Volumes.SetRouter(table)
	return table
}

// After a rename, a mount reconnects to its own volume, not to the one that now has the old name.
func TestMountReconnectsAfterRename(t *testing.T) {
	table := newTable(t)
	const session = fsapi.SessionID(77)
	for _, g := range []uint32{1, 2} {
		at := client.Socket(table.o.Dir.Group(g).Path)
		if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("unix", at)
		if err != nil {
			t.Fatal(err)
		}
		var has api.Clients
		if g == 1 {
			has.Clients = []api.Client{{ID: session.String(), Volume: "a.1"}}
		}
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(has)
		})}
		go func() { _ = srv.Serve(l) }()
		t.Cleanup(func() { _ = srv.Close() })
	}
	old := table.put(Record{ID: 1, Name: "b", Group: 1, There: "a.1", Before: []string{"a"}})
	now := table.put(Record{ID: 2, Name: "a", Group: 2, There: "a.2"})
	if got := table.routeOfMount(t.Context(), &message.Hello{Volume: "a", Session: session}); got != old {
		t.Errorf("the mount comes to %v", got)
	}
	if got := table.routeOfMount(t.Context(), &message.Hello{Volume: "a", VolumeID: 1, Session: session + 2}); got != old {
		t.Errorf("a mount whose session no group tells of comes to %v", got)
	}
	if got := table.routeOfMount(t.Context(), &message.Hello{Volume: "a"}); got != now {
		t.Errorf("a new mount comes to %v", got)
	}
}

// The routes to a removed group can be deleted without contacting it, which frees their names.
func TestRoutesOfRemovedGroup(t *testing.T) {
	table := newTable(t, group.Record{Number: 1, Removed: true, Ended: true})
	for name, state := range map[string]state{"lost": stateReady, "half": stateCreating} {
		rec := Record{Name: name, Group: 1, There: name + ".1", State: state}
		if _, err := table.o.Meta.AddRemoteVolume(t.Context(), name, func(id fsapi.VolumeID) (string, []byte, error) {
			rec.ID = id
			return rec.encode()
		}); err != nil {
			t.Fatal(err)
		}
		table.put(rec)
	}
	table.removeOrphans(t.Context())
	if err := table.Delete(t.Context(), table.Named("lost")); err != nil {
		t.Error(err)
	}
	if left := table.all(); len(left) > 0 {
		t.Errorf("there are %v", left)
	}
}

func TestUnreadableGroupsAreNotNone(t *testing.T) {
	for name, damage := range map[string]func(*Table) error{
		"records": func(table *Table) error {
			table.o.Groups = func(context.Context) ([]group.Record, error) { return nil, fsapi.IO }
			return nil
		},
		"directory": func(table *Table) error {
			dir := filepath.Dir(table.o.Dir.Group(1).Path)
			return os.Symlink(dir, dir) // unreadable even for root
		},
	} {
		ctx, table := t.Context(), newTable(t)
		if list, err := table.Numbers(ctx); err != nil || len(list) > 0 {
			t.Fatalf("a new store has the groups %v, %v", list, err)
		}
		if err := damage(table); err != nil {
			t.Fatal(err)
		}
		errs := map[string]error{
			"Create":   table.Create(ctx, 1, api.VolumeCreate{Name: "v"}),
			"CallEach": Failures(CallEach(ctx, table, apiv1.ListKeys, api.Empty{})),
		}
		_, _, errs["Groups"] = table.Groups(ctx)
		_, errs["Choose"] = table.Choose(ctx, nil)
		for call, err := range errs {
			if !errors.Is(err, fsapi.IO) {
				t.Errorf("%s with unreadable %s: %v", call, name, err)
			}
		}
	}
}
