package local_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

func TestEarlyFlush(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		stores     int64 // bytes that the node stores early, of 4 MiB
		fails      int   // the number of the offload that fails
		truncateTo int64 // during the early flush
	}{
		"the rest stays staged":  {stores: 3*mib - 100},
		"the rest is fetched":    {stores: 3*mib - 100, fails: 2},
		"an old node stores all": {stores: 4 * mib},
		"no chunk is complete":   {},
		"it fails":               {fails: 1},
		"truncated before":       {stores: 3*mib - 100, truncateTo: 3*mib - 200},
		"truncated after":        {stores: 3*mib - 100, truncateTo: 3*mib - 50},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var r *rig
				var f vfs.File
				calls := 0
				r = newRig(t, rigOptions{options: func(o *local.Options) {
					o.FlushAge = time.Hour
					o.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, class blob.Class, parts []vfs.StagedRange) (*fsapi.StoredData, error) {
						if calls++; calls == c.fails {
							return nil, fsapi.NoDevice
						}
						if parts[len(parts)-1].More {
							for i := range parts {
								parts[i].N = max(0, min(parts[i].N, c.stores-parts[i].Off))
							}
							if c.truncateTo > 0 {
								r.ok(f.Truncate(ctx, c.truncateTo))
							}
						}
						return r.storeAway(ctx, vol, class, parts)
					}
				}})
				f = r.create("f")
				defer f.Close()
				data := noise(1, 5*mib)
				var writes []*away
				for off := int64(0); off < 5*mib; off += mib {
					a := &away{data: data[off:][:mib]}
					_, _, err := r.fs.StageWrite(r.ctx, &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, f.Ino(), false, vfs.StagedWrite{Off: off, N: mib, Bytes: a})
					r.ok(err)
					writes = append(writes, a)
				}
				time.Sleep(time.Second)
				if synctest.Wait(); calls != 1 || r.storedSize(f) != c.stores {
					t.Errorf("%d early flushes have stored a size of %d", calls, r.storedSize(f))
				}
				if c.truncateTo > 0 {
					data = data[:c.truncateTo]
				} else if writes[c.stores/mib].ended.Load() {
					t.Error("a write was released before it was stored")
				}
				r.wants(f, data)
				r.ok(f.Sync(r.ctx, false))
				r.wants(f, data)
				if got := r.storedSize(f); got != int64(len(data)) {
					t.Errorf("the stored size is %d", got)
				}
				for i, a := range writes {
					if !a.ended.Load() {
						t.Errorf("write %d was not released", i)
					}
				}
			})
		})
	}
}
