package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// TestKeyringFull: a store whose keyring is full refuses new volumes, starts, and makes room when deleted ones are in no backup.
func TestKeyringFull(t *testing.T) {
	t.Parallel()
	ctx, cfg := t.Context(), config.Default()
	cfg.Data.Dir = t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := openStack(ctx, nil, cfg, slog.New(slog.DiscardHandler), datadir.OpenOrCreate, nil)
	ok(err)
	n := s.store
	create := func(name string) error { return n.Volumes.Create(ctx, name, "", "", "", meta.Quota{}) }
	ok(errors.Join(create("stays"), create("goes")))
	goes, err := n.Volumes.Number("goes")
	ok(err)
	for many := uint32(1 << 15); many > 0; many /= 2 {
		if _, err := n.Keys.NewVersions(goes, many); !errors.Is(err, fsapi.NoSpace) {
			ok(err)
		}
	}
	refused := func(when string) {
		t.Helper()
		if err := create("new"); !errors.Is(err, fsapi.NoSpace) || !strings.Contains(err.Error(), "another group") {
			t.Fatalf("a new volume %s: %v", when, err)
		}
	}
	refused("in a full keyring")

	_, err = n.Meta.CreateVolume(ctx, meta.Volume{Name: "new", Encrypted: true}) // as earlier versions left one that they refused
	ok(errors.Join(err, s.close(ctx)))
	s, err = openStack(ctx, nil, cfg, slog.New(slog.DiscardHandler), datadir.OpenOrCreate, nil)
	ok(err)
	n = s.store
	defer func() { ok(s.close(ctx)) }()

	keep := n.Config.Backup.Keep
	n.Config.Backup.Keep = 0
	ok(n.Volumes.Delete(ctx, "goes"))
	ok(n.Meta.PutSetting(ctx, fmt.Sprint("volume.deleted.", goes), time.Now().UTC().AppendFormat(nil, time.RFC3339))) // as a reclaim begins
	refused("while records of the deleted one are left")
	ok(n.Volumes.ReclaimDeleted(ctx))
	n.Config.Backup.Keep = keep
	refused("while a backup may bring the deleted one back")
	n.Config.Backup.Keep = 0
	ok(create("new"))
	for _, v := range n.Volumes.All() {
		_, _, err := n.Keys.Current(v.ID)
		ok(err)
	}
}
