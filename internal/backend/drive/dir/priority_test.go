package dir_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

func TestWritesYieldToSlowCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{} })
		d := made(t, dir.Options{FS: disk, Path: "/drive"})
		defer d.Close()
		var writers []drive.Writer
		for i := range 4 {
			w, err := d.Create(t.Context(), fmt.Sprint("blob", i), 0)
			must(t, err)
			writers = append(writers, w)
		}
		var queued atomic.Int32
		synced, written := make(chan struct{}), make(chan struct{})
		disk.SetRule(func(c osfstest.Call) osfstest.Outcome {
			switch c.Op {
			case osfstest.OpSync:
				<-synced
			case osfstest.OpWrite:
				queued.Add(1)
				<-written
			}
			return osfstest.Outcome{}
		})
		data := osfs.DirectBuffer(1 << 20)
		rand.Read(data)
		var calls sync.WaitGroup
		calls.Go(func() { writers[0].Commit(t.Context()) })
		time.Sleep(time.Second)
		for _, w := range writers[1:] {
			calls.Go(func() { drive.WriteNoCopy(w, data, func() {}) })
		}
		synctest.Wait()
		during := queued.Load()
		close(synced)
		synctest.Wait()
		if after := queued.Load(); during != 1 || after != 3 {
			t.Errorf("the disk has %d writes during the commit and %d after it, want 1 and 3", during, after)
		}
		close(written)
		calls.Wait()
		if n := queued.Load(); n != 4 {
			t.Errorf("%d writes, want 4: the one during the commit is split", n)
		}
		for i, w := range writers[1:] {
			must(t, w.Commit(t.Context()))
			got := make([]byte, len(data))
			if _, err := d.ReadAt(t.Context(), fmt.Sprint("blob", i+1), 0, got); err != nil || !bytes.Equal(got, data) {
				t.Errorf("blob %d is not as written: %v", i+1, err)
			}
		}
	})
}
