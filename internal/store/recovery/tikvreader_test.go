package recovery

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

func TestTiKVReaderDoesNotFence(t *testing.T) {
	harness.Slow(t)
	ctx, r := t.Context(), newTiKVRig(t)
	long := strings.Repeat("a text that goes to the drive. ", 10_000)
	server, err := r.open(r.config("a", shared))
	r.must(err)
	r.must(r.write(server, "before", long))

	reader := newAlone(r.config("b", shared), slog.New(slog.DiscardHandler))
	reader.Cluster = r.cluster
	r.must(openLayers(ctx, reader, datadir.OpenReading))
	r.must(r.write(server, "during", long))
	r.has(reader, "before", long)
	r.must(reader.Backups.Dump(ctx, api.MetaDump{}, io.Discard))
	r.must(reader.Backups.Take(ctx, api.MetaBackup{To: filepath.Join(r.root, "backup")}, func(api.MetaBackupEvent) error { return nil }))
	r.must(reader.Close(context.Background()))

	r.must(r.write(server, "after", "x"))
	r.must(server.Close(context.Background()))
}
