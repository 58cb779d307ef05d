package drill

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// lonely is a store with one file and no drive, of which status says *survives.
func lonely(t *testing.T, survives *bool) Options {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, ctx, log := t.TempDir(), t.Context(), slog.New(slog.DiscardHandler)
	e, err := pebble.Open(pebble.Options{FS: osfs.OS{}, Dir: filepath.Join(dir, "meta"), Log: log})
	must(err)
	t.Cleanup(func() { must(e.Close()) })
	m, err := meta.Open(ctx, e, meta.Options{})
	must(err)
	v, err := m.CreateVolume(ctx, meta.Volume{Name: "main"})
	must(err)
	_, err = m.Update(ctx, v.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		if err == nil {
			_, err = tx.Create(root, "file", meta.NewInode{Type: fsapi.TypeRegular})
		}
		return err
	})
	must(err)
	return Options{
		Engine: e, Meta: m, FS: osfs.OS{}, Scratch: filepath.Join(dir, "drill"), File: filepath.Join(dir, "drill.json"), Clock: clock.Real, Log: log,
		Layout: func() *Layout {
			return &Layout{Machine: api.DrillMachine, Places: []Place{{Kind: KindData, Node: api.DrillMachine}}}
		},
		Survival: func(context.Context) (*api.Survival, error) {
			return &api.Survival{Failures: []api.SurvivalFailure{{Kind: api.LossMachine, LosesDataDir: true, Survives: *survives}}}, nil
		},
	}
}

func withoutMachine() api.Drill {
	return api.Drill{DrillLoss: api.DrillLoss{Failed: []string{api.DrillMachine}}}
}

// A loss is a fault only while status promises that there would be none.
func TestFaultIsContradiction(t *testing.T) {
	var survives bool
	o := lonely(t, &survives)
	for _, survives = range []bool{false, true, false} {
		out, err := New(o).Drill(t.Context(), withoutMachine(), func(api.DrillEvent) error { return nil })
		if err != nil || out.OK || len(out.Losses) != 1 || out.Losses[0].Path != "/file" {
			t.Fatalf("%+v, %v", out, err)
		}
		if fault := New(o).Fault(); (fault != nil) != survives || strings.Contains(out.Fault, "status says") != survives {
			t.Errorf("status says survivable: %v; the fault is %q, and after a start %+v", survives, out.Fault, fault)
		}
	}
}

func TestInterruptedLeavesNoResult(t *testing.T) {
	r := New(lonely(t, new(bool)))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := r.Drill(ctx, withoutMachine(), func(api.DrillEvent) error { cancel(); return nil })
	if !errors.Is(err, fsapi.Interrupted) || r.Last() != nil {
		t.Errorf("%v, with the result %+v", err, r.Last())
	}
	if _, err := r.Drill(t.Context(), withoutMachine(), func(api.DrillEvent) error { return nil }); err != nil {
		t.Errorf("the next drill: %v", err)
	}
}

// A drive that the server has open counts only if a recovery would find it. An outage proves nothing.
func TestUnfoundDriveIsLost(t *testing.T) {
	for _, kind := range []fsapi.Kind{fsapi.Corrupt, fsapi.NotExist, fsapi.TimedOut} {
		at := Place{Kind: KindDrive, Name: "nas", Drive: struct{ drive.Drive }{}, Find: func(context.Context) error { return kind }}
		r := &run{plan: &plan{Layout: &Layout{Places: []Place{at}}}}
		r.findDrives(t.Context())
		if lost := kind != fsapi.TimedOut; (len(r.plan.surviving()) == 0) != lost || (r.out.Fault != "") != lost {
			t.Errorf("%v: %d drives are left, with the fault %q", kind, len(r.plan.surviving()), r.out.Fault)
		}
	}
}

func TestDeepTreeTakesLittleMemory(t *testing.T) {
	const depth = 1000
	o, name := lonely(t, new(bool)), strings.Repeat("d", 200)
	below := "file"
	for i := range depth { // each new directory gets the tree so far, and a file that follows it
		_, err := o.Meta.Update(t.Context(), 1, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			root, _ := tx.Inode(fsapi.RootIno)
			tree, _ := tx.Lookup(root.Ino, below)
			top, err := tx.Create(root, fmt.Sprint(i), meta.NewInode{Type: fsapi.TypeDirectory})
			if err != nil {
				return err
			}
			_, err = tx.Create(top, "z", meta.NewInode{Type: fsapi.TypeRegular})
			return errors.Join(err, tx.Rename(root, below, tree, top, name, nil, false, meta.UnlinkDelete))
		})
		if below = fmt.Sprint(i); err != nil {
			t.Fatal(err)
		}
	}
	inUse := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc + m.StackInuse)
	}
	before, deepest := inUse(), "/"+below+strings.Repeat("/"+name, depth)
	out, err := New(o).Drill(t.Context(), withoutMachine(), func(e api.DrillEvent) error {
		if e.File != nil && e.File.Path == deepest {
			if grown := inUse() - before; grown > 16<<20 {
				t.Errorf("the walk holds %d MiB", grown>>20)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if out.LostFiles != depth+1 || out.Losses[0].Path != deepest {
		t.Errorf("%d files were checked, or the first has the wrong path", out.LostFiles)
	}
}

func TestUnreachableDriveDoesNotClearFault(t *testing.T) {
	without := func(names ...string) *api.DrillResult {
		return &api.DrillResult{DrillSummary: api.DrillSummary{Unreachable: names}}
	}
	if clears(without("a", "b"), without("a")) {
		t.Error("a drill that could not read drive b cleared the fault")
	}
	if !clears(without("a"), without("a")) || !clears(without(), without("a")) {
		t.Error("a drill that read the same drives, or more, did not clear the fault")
	}
}
