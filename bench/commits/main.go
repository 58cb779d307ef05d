// Command commits measures SQLite's commits on slow storage, alone and beside a large copy, and the cost of the mirrored log.
// See ../README.md.
//
// It owns: the slow line and disk, the workloads and their bar. It must not know Strake but by its command line.
package main

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// options of a run, from the command line.
type options struct {
	strake, minio  string // binaries
	only           *regexp.Regexp
	lineMbit       int
	diskMB         float64
	copies         int
	fileSize       string // in the syntax of split(1)
	idle, loaded   time.Duration
	remote, mirror bool
	flush          time.Duration
	parent, config string
}

func main() {
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.strake, "strake", "", "strake binary (default: built from this tree)")
	flag.StringVar(&o.minio, "minio", "", "MinIO binary, to serve the bucket (default: a second Strake serves it)")
	flag.Func("only", "measure only the rows that match, such as line/wal-4KiB", func(text string) (err error) {
		o.only, err = regexp.Compile(text)
		return err
	})
	flag.IntVar(&o.lineMbit, "line", 24, "Mbit/s of the uplink, and of the rate limit")
	flag.Float64Var(&o.diskMB, "disk", 40, "MB/s that the disk writes")
	flag.DurationVar(&o.flush, "flush", 8*time.Millisecond, "time that the disk takes to flush its cache")
	flag.BoolVar(&o.mirror, "mirror", false, "measure what journal.mirror costs, instead")
	flag.IntVar(&o.copies, "copies", 1, "copies that run at once")
	flag.StringVar(&o.fileSize, "size", "100G", "size of each copied file, such as 500K or 5M")
	flag.DurationVar(&o.idle, "idle", 30*time.Second, "how long to commit on the idle store")
	flag.DurationVar(&o.loaded, "loaded", 2*time.Minute, "how long to commit beside the copy")
	flag.BoolVar(&o.remote, "remote", false, "use 'strake mount' instead of the server's own mount")
	flag.StringVar(&o.config, "config", os.DevNull, "configuration file of the server")
	flag.StringVar(&o.parent, "dir", "", "directory to work in (default: that for temporary files)")
	flag.Parse()
	os.Exit(rig.Main("commits", o.strake, o.run))
}

// storage is where a store is, and what makes it slow.
type storage string

const (
	slowLine  storage = "line"
	rateLimit storage = "limit"
	slowDisk  storage = "disk"
)

// workload is one kind of commit, with its times in seconds.
type workload struct {
	name, journalMode string
	bytes             int
	idle, loaded      []float64
}

func (o *options) run(ctx context.Context) (missed bool, err error) {
	if o.mirror {
		return o.measureMirror(ctx)
	}
	fmt.Println("| seconds | idle p50 | idle p99 | loaded p50 | loaded p99 | p99 ratio | bar | | loaded commits | MB/s stored |")
	fmt.Println("|---|--:|--:|--:|--:|--:|--:|---|--:|--:|")
	for _, s := range []storage{slowLine, rateLimit, slowDisk} {
		work := slices.DeleteFunc([]*workload{
			{name: "rollback-4KiB", journalMode: "delete", bytes: 4 << 10},
			{name: "wal-4KiB", journalMode: "wal", bytes: 4 << 10},
			{name: "wal-256KiB", journalMode: "wal", bytes: 256 << 10},
			{name: "rollback-2MiB", journalMode: "delete", bytes: 2 << 20},
		}, func(w *workload) bool { return !o.only.MatchString(string(s) + "/" + w.name) })
		if len(work) == 0 {
			continue
		}
		rate, err := (&turn{options: o}).measure(ctx, s, work)
		if err != nil {
			return false, fmt.Errorf("%s: %w", s, err)
		}
		for _, w := range work {
			idle, loaded := percentile(w.idle, 99), percentile(w.loaded, 99)
			bar, verdict := 5*idle+1, "ok"
			if loaded > bar {
				missed, verdict = true, "MISSED"
			}
			fmt.Printf("| %s/%s | %.3f | %.3f | %.3f | %.3f | %.1f | %.2f | %s | %d | %.2f |\n", s, w.name,
				percentile(w.idle, 50), idle, percentile(w.loaded, 50), loaded, loaded/idle, bar, verdict, len(w.loaded), rate/1e6)
		}
	}
	return missed, nil
}

// percentile uses the nearest rank: the 99th of fewer than 100 values is the largest.
func percentile(values []float64, p float64) float64 {
	return slices.Sorted(slices.Values(values))[int(math.Ceil(p*float64(len(values))/100))-1]
}
