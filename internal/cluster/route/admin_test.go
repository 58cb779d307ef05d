package route

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// addRoute stores a route to group 1.
func addRoute(t *testing.T, table *Table, name string) *Route {
	t.Helper()
	rec := Record{Name: name, Group: 1, There: name + ".1"}
	_, err := table.o.Meta.AddRemoteVolume(t.Context(), name, func(id fsapi.VolumeID) (string, []byte, error) {
		rec.ID = id
		return rec.encode()
	})
	if err != nil {
		t.Fatal(err)
	}
	return table.put(rec)
}

// duringFirstRequest serves a group 1 that accepts everything, and calls fn before it answers its first request.
func duringFirstRequest(t *testing.T, table *Table, fn func() error) {
	t.Helper()
	socket := client.Socket(table.o.Dir.Group(1).Path)
	if err := os.MkdirAll(filepath.Dir(socket), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var called atomic.Bool
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !called.Swap(true) {
			if err := fn(); err != nil {
				t.Error(err)
			}
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, "{}")
	})}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close() })
}

func TestRenameDuringDelete(t *testing.T) {
	ctx, table := t.Context(), newTable(t)
	rt := addRoute(t, table, "a")
	duringFirstRequest(t, table, func() error {
		_, err := table.Set(ctx, rt, api.VolumeSet{Rename: new("b")})
		return err
	})
	if err := table.Delete(ctx, rt); !errors.Is(err, fsapi.Busy) || table.Named("b") != rt {
		t.Errorf("Delete returned %v and left %v", err, table.all())
	}
}

func TestDeleteDuringRename(t *testing.T) {
	ctx, table := t.Context(), newTable(t)
	rt := addRoute(t, table, "a")
	duringFirstRequest(t, table, func() error { return table.Delete(ctx, rt) })
	_, err := table.Set(ctx, rt, api.VolumeSet{Rename: new("b"), Policy: new("trash=off")})
	if !errors.Is(err, fsapi.NotExist) || !table.Empty() {
		t.Errorf("Set returned %v and left %v", err, table.all())
	}
}

func TestMoveDuringRename(t *testing.T) {
	ctx, table := t.Context(), newTable(t)
	rt := addRoute(t, table, "a")
	duringFirstRequest(t, table, func() error { return table.Repoint(ctx, Move{ID: rt.id, From: 1, To: 2, Target: "a.2"}) })
	_, err := table.Set(ctx, rt, api.VolumeSet{Rename: new("b"), Policy: new("trash=off")})
	if !errors.Is(err, fsapi.Busy) || rt.Record().Group != 2 {
		t.Errorf("Set returned %v and left %v", err, table.all())
	}
}
