package daemon

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
)

// TestReplicasKnownAtStart: the doors open after the loops have started. Their first request must find a replica to be one.
func TestReplicasKnownAtStart(t *testing.T) {
	ctx, cfg := t.Context(), config.Default()
	cfg.Data.Dir = t.TempDir()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n, err := openStack(ctx, nil, cfg, slog.New(slog.DiscardHandler), datadir.OpenOrCreate, nil)
	ok(err)
	ok(n.store.Volumes.Create(ctx, "photos", "", "", "", meta.Quota{}))
	id, err := n.store.Volumes.Number("photos")
	ok(err)
	state := `{"as": "b", "access": {"group": 1, "volume": "photos"}}` // of a source that is away
	ok(errors.Join(n.store.Meta.PutSetting(ctx, fmt.Sprintf("replica/%d", id), []byte(state)), n.close(ctx)))
	n, err = openStack(ctx, nil, cfg, slog.New(slog.DiscardHandler), datadir.OpenOrCreate, nil)
	ok(err)
	defer func() { ok(n.close(ctx)) }()

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // the loops wait for their turn
	ok(n.start(ctx))
	if list := n.sites.All(ctx); len(list) != 1 || list[0].Volume != "photos" {
		t.Error("the volume is not known as a replica")
	}
}
