package volumes

import (
	"context"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Status and metrics are polled for as long as a server runs. They read the trash only when it has changed.
func TestTrashIsMeasuredWhenItChanges(t *testing.T) {
	ctx, now := t.Context(), clocktest.NewManual(time.Now())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine, err := mem.Open(mem.Options{})
	must(err)
	defer engine.Close()
	m, err := meta.Open(ctx, engine, meta.Options{})
	must(err)
	p := policy.Default()
	p.Trash = time.Hour
	vol, err := m.CreateVolume(ctx, meta.Volume{Name: "main", Policy: p})
	must(err)
	scans := 0
	vs := New(Options{Config: new(config.Config), Meta: m, Clock: now, Context: func() context.Context { return ctx }, Go: func(fn func()) { scans++; go fn() }})
	check := func(entries int64, wantScans int) {
		t.Helper()
		for range 10 {
			now.Advance(time.Minute)
			if got := vs.Trash.Current(ctx); got.Count != entries {
				t.Fatalf("the trash has %d entries, want %d", got.Count, entries)
			}
		}
		if scans != wantScans {
			t.Fatalf("%d scans, want %d", scans, wantScans)
		}
	}
	update := func(fn func(tx *meta.Tx, root *meta.Inode) error) {
		t.Helper()
		_, err := m.Update(ctx, vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			root, err := tx.Inode(fsapi.RootIno)
			if err != nil {
				return err
			}
			return fn(tx, root)
		})
		must(err)
	}
	var file *meta.Inode
	vs.open["main"] = &Volume{ID: vol.ID}
	check(0, 1)
	update(func(tx *meta.Tx, root *meta.Inode) (err error) {
		file, err = tx.Create(root, "f", meta.NewInode{Type: fsapi.TypeRegular})
		return err
	})
	check(0, 1)
	update(func(tx *meta.Tx, root *meta.Inode) error {
		in, err := tx.Inode(file.Ino)
		if err != nil {
			return err
		}
		return tx.Unlink(root, "f", in, meta.UnlinkToTrash)
	})
	check(1, 2)
	update(func(tx *meta.Tx, _ *meta.Inode) error { // as write-back does after the removal
		in, err := tx.Inode(file.Ino)
		if err != nil {
			return err
		}
		return tx.SetExtents(in, 0, 4096, []fsapi.Extent{{Len: 4096, Kind: fsapi.ExtentUnwritten}})
	})
	if check(1, 3); vs.Trash.Cached().Bytes != 4096 {
		t.Errorf("the trash has %+v", vs.Trash.Cached())
	}
	delete(vs.open, "main")
	check(0, 4)
	vs.open["main"] = &Volume{ID: vol.ID}
	check(1, 5)
	update(func(tx *meta.Tx, _ *meta.Inode) error { return tx.TrashDrop(file.Ino) })
	check(0, 6)
}
