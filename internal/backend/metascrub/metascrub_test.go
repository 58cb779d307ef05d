package metascrub

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

type damagedEngine struct{ kv.Engine }

func (damagedEngine) Scrub(context.Context) error { return fsapi.Corrupt }

func TestRepairWithBatchesThatOnlyTheShipperHas(t *testing.T) {
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	e, err := pebble.Open(pebble.Options{FS: osfs.OS{}, Dir: t.TempDir() + "/meta"})
	ok(err)
	defer e.Close()
	d, key, abridged := blobtest.NewDrive(1), make([]byte, 32), make(chan struct{}, 8)
	drives := func() []drive.Drive { return []drive.Drive{d} }
	none := func([]byte) bool { return false }
	shipper, err := checkpoint.New(checkpoint.Options{
		Engine: e, Drives: drives, StoreKey: key, IsCounter: none, GroupBytes: 64 << 20, GroupAge: time.Hour,
		Consumed: func(seq kv.Seq) { e.Abridge(seq, none); abridged <- struct{}{} },
	})
	ok(err)
	defer shipper.Close()
	for i := range byte(8) {
		_, err := e.Update(t.Context(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error {
			tx.Put([]byte{'k', i}, make([]byte, 1<<20))
			return nil
		})
		if ok(err); i == 0 {
			ok(shipper.Flush(t.Context()))
		}
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { shipper.Run(ctx) })
	<-abridged

	if err := Repair(ctx, e, drives(), key); fsapi.KindOf(err) != fsapi.Stale {
		t.Fatalf("a repair from abridged batches: %v", err)
	}
	ok(New(Options{Engine: damagedEngine{e}, Drives: drives, Key: key, Flush: shipper.Flush, Repaired: func(string) {}, Log: slog.New(slog.DiscardHandler)}).scrubEngine(ctx))
	ok(e.View(ctx, func(r kv.Reader) error {
		for i := range byte(8) {
			if v, _, err := r.Get([]byte{'k', i}); len(v) != 1<<20 {
				t.Errorf("value %d has %d bytes: %v", i, len(v), err)
			}
		}
		return nil
	}))
}
