package replica

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// processorTime is that of this process: others may use the machine, too.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkRound brings one changed file of many to a replica in the same process: what a round costs besides the
// way between the sites.
func BenchmarkRound(b *testing.B) {
	for _, files := range []int{1000, 100_000} {
		b.Run(fmt.Sprint(files, " files"), func(b *testing.B) {
			from, to := newSite(b, "a"), newSite(b, "b")
			var dir fsapi.Attr
			for i := range files {
				var err error
				if i%1000 == 0 {
					dir, err = from.fs.Mknod(b.Context(), fsapi.Root, fsapi.RootIno, fmt.Sprint("d", i), vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
					from.ok(err)
				}
				_, err = from.fs.Mknod(b.Context(), fsapi.Root, dir.Ino, fmt.Sprint("f", i), vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
				from.ok(err)
			}
			_, f, err := from.fs.Create(b.Context(), fsapi.Root, fsapi.RootIno, "big", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
			from.ok(err)
			defer f.Close()
			p := make([]byte, 64<<20)
			for i := range p {
				p[i] = byte(i>>16 ^ i*i>>3)
			}
			_, err = f.WriteAt(b.Context(), p, 0)
			from.ok(err)
			follower := to.follows(from.origin)
			before := processorTime()
			to.ok(follower.Sync(b.Context()))
			first := processorTime() - before
			b.ResetTimer()
			before = processorTime()
			for i := range b.N {
				_, err := f.WriteAt(b.Context(), p[i:i+4096], int64(i%1000)<<16)
				from.ok(err)
				to.ok(follower.Sync(b.Context()))
			}
			b.ReportMetric(float64((processorTime()-before).Microseconds())/float64(b.N), "cpu-µs/round")
			b.ReportMetric(float64(first.Milliseconds()), "cpu-ms/first")
		})
	}
}
