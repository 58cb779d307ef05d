package volumes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// A volume whose deletion fails stays open, and a cancelled call does not stop halfway.
func TestDeleteIsAllOrNothing(t *testing.T) {
	ctx := t.Context()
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
	vs := New(Options{
		Config: new(config.Config), Meta: m, Drives: new(drives.Table), Clock: clock.Real,
		Sessions: func() *session.Server { return nil },
		Context:  func() context.Context { return nil },
		OnOpen:   func(context.Context, *local.Options) error { return nil },
	})
	defer func() { must(vs.Close(ctx)) }()
	for _, name := range []string{"stays", "goes"} {
		rec, err := m.CreateVolume(ctx, meta.Volume{Name: name, Policy: policy.Default()})
		must(err)
		must(vs.Add(rec))
	}

	vs.o.OnDelete = func(ctx context.Context, v *Volume) error { // after Delete has looked for locked snapshots
		_, err := m.CreateSnapshot(ctx, v.ID, meta.Snapshot{Name: "locked", Until: time.Now().Add(time.Hour)})
		return err
	}
	if err := vs.Delete(ctx, "stays"); !errors.Is(err, fsapi.Immutable) {
		t.Fatalf("deleting a volume with a locked snapshot: %v", err)
	}
	v, err := vs.Get("stays")
	must(err)
	_, err = v.Local.Getattr(ctx, fsapi.RootIno)
	must(err)

	call, cancel := context.WithCancel(ctx)
	defer cancel()
	vs.o.OnDelete = func(context.Context, *Volume) error { cancel(); return nil }
	must(vs.Delete(call, "goes"))
	if _, err := m.VolumeByName(ctx, "goes"); !errors.Is(err, fsapi.NotExist) {
		t.Errorf("the record of the deleted volume: %v", err)
	}
}
