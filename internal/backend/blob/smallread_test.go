package blob_test

import (
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// BenchmarkTimedRead reads 4 KiB from drives in memory, so it shows what the timing of a call costs.
func BenchmarkTimedRead(b *testing.B) {
	for _, replicas := range []int{1, 2} {
		b.Run(fmt.Sprint(replicas), func(b *testing.B) {
			r := newRig(b, fsapi.CipherNone, 0, func(o *blob.Options) { o.Speeds = &stallList{} })
			for i := range replicas {
				r.set.Add(watch.New(blobtest.NewDrive(fsapi.DriveID(i+1)), watch.Options{}))
			}
			st := r.store(b, copies(policy.Copy{Replicas: replicas}), blob.Segment, bytesOf(1, 4096, "random"))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := r.ReadChunk(b.Context(), vol, st.Chunks[0]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
