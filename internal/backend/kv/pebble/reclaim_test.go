package pebble

import (
	"crypto/rand"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// Deleting keys frees a nearly full disk, although no further write triggers a compaction.
func TestDeletedKeysFreeAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		disk := osfstest.NewMem(osfstest.MemOptions{Capacity: 32 << 20})
		e, err := Open(Options{FS: disk, Dir: "/kv", Log: slog.New(slog.DiscardHandler)})
		check(err)
		defer func() { check(e.Close()) }()
		// updateAll returns the capacity once the background work has ended.
		updateAll := func(change func(tx kv.Tx, key []byte)) osfs.Capacity {
			for i := range 100 {
				_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
					change(tx, []byte{byte(i)})
					return nil
				})
				check(err)
			}
			time.Sleep(time.Minute)
			c, err := disk.StatFS("/")
			check(err)
			return c
		}
		value := make([]byte, 60<<10)
		c := updateAll(func(tx kv.Tx, key []byte) {
			rand.Read(value)
			tx.Put(key, value)
		})
		check(osfs.WriteSynced(disk, "/other", make([]byte, c.Avail-c.Floor()+c.Unit()), 0o600))
		if c = updateAll(kv.Tx.Delete); c.Avail < c.Floor() {
			t.Errorf("%d bytes are free, and new data needs %d", c.Avail, c.Floor())
		}
	})
}
