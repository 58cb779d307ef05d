package datadir

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/config"
)

func TestWriterActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.Engine.Kind, cfg.Engine.URL = "bucket", "file://"+t.TempDir()
		n, ctx := New(cfg, slog.New(slog.DiscardHandler)), t.Context()
		journal, err := n.SharedPart(ctx, BucketMeta)
		if err != nil {
			t.Fatal(err)
		}
		defer journal.Close()
		upload := func(key string) {
			if _, err := object.PutBytes(ctx, journal, key, []byte("batches"), object.Condition{}); err != nil {
				t.Error(err)
			}
		}
		upload("journal/0000000000000001")
		if n.WriterActive(ctx) {
			t.Error("a server that does nothing is active")
		}
		time.AfterFunc(5*time.Second, func() { upload("journal/0000000000000002") })
		if !n.WriterActive(ctx) {
			t.Error("a server that changes the metadata is not active")
		}
		unlock, err := n.LockWriter(ctx, time.Minute, func() {})
		if err != nil {
			t.Fatal(err)
		}
		defer unlock()
		if !n.WriterActive(ctx) {
			t.Error("a server that renews the lock is not active")
		}
	})
}
