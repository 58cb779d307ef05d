package daemon

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

// TestGCFreesWhatWasJustDeleted: 'strake gc --now' frees all that was deleted before it was called.
func TestGCFreesWhatWasJustDeleted(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	const size = 4 << 20
	ctx := t.Context()
	unlink := func(v *volumes.Volume) error { return v.Local.Unlink(ctx, fsapi.Root, fsapi.RootIno, "f") }
	keep := func(v *volumes.Volume) error {
		_, err := v.Local.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "s"})
		err = errors.Join(err, unlink(v))
		v.Local.ReclaimNow() // only the snapshot has the file now
		return err
	}
	for name, remove := range map[string]func(*store.Store, *volumes.Volume) error{
		"a file": func(_ *store.Store, v *volumes.Volume) error { return unlink(v) },
		"a snapshot": func(_ *store.Store, v *volumes.Volume) error {
			return errors.Join(keep(v), v.Local.DeleteSnapshot(ctx, fsapi.Root, "s"))
		},
		"a snapshot of a frozen volume": func(_ *store.Store, v *volumes.Volume) error {
			return errors.Join(keep(v), v.Local.Freeze(ctx), v.Local.DeleteSnapshot(ctx, fsapi.Root, "s"))
		},
		"a volume": func(n *store.Store, _ *volumes.Volume) error { return n.Volumes.Delete(ctx, "v") },
	} {
		t.Run(name, func(t *testing.T) {
			ok := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			cfg := config.Default()
			cfg.Data.Dir = t.TempDir()
			s := newStack(nil, cfg, slog.New(slog.DiscardHandler), nil)
			n := s.store
			n.Clock = clocktest.NoTimers(n.Clock) // nothing is released in the background
			ok(s.open(ctx, datadir.OpenOrCreate))
			defer func() { ok(s.close(ctx)) }()
			ok(n.Volumes.Create(ctx, "v", "", "", "trash=off", meta.Quota{}))
			v, err := n.Volumes.Get("v")
			ok(err)
			_, f, err := v.Local.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
			ok(err)
			data := make([]byte, size)
			rand.Read(data)
			_, err = f.WriteAt(ctx, data, 0)
			ok(errors.Join(err, f.Sync(ctx, false), f.Close()))

			ok(remove(n, v))
			r, err := s.admin.Metadata.GC(ctx, api.GC{SkipDelay: true})
			ok(err)
			if r.FreedBytes < size {
				t.Errorf("%d bytes were freed of %d: %+v", r.FreedBytes, size, r)
			}
		})
	}
}
