package datadir

import (
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// gaugeAge is how long a measurement is cached. It is shorter than the fastest writer needs to use up the
// osfs.Capacity.Floor of the smallest disk.
const gaugeAge = 5 * time.Millisecond

// Gauge measures the disk of a data directory, cheaply enough for every write. Safe for
// concurrent use.
type Gauge struct {
	fs    osfs.FS
	dir   string
	since time.Time

	at   atomic.Int64 // of the last measurement: nanoseconds after since
	last atomic.Pointer[osfs.Capacity]
}

// NewGauge makes the gauge of a directory. It does no I/O.
func NewGauge(fs osfs.FS, dir string) *Gauge {
	g := &Gauge{fs: fs, dir: dir, since: time.Now().Add(-gaugeAge)}
	g.last.Store(&osfs.Capacity{})
	return g
}

// Capacity returns the disk's capacity as of a few milliseconds ago, or zero if it cannot be measured.
func (g *Gauge) Capacity() osfs.Capacity {
	now, at := int64(time.Since(g.since)), g.at.Load()
	if now-at < int64(gaugeAge) || !g.at.CompareAndSwap(at, now) {
		return *g.last.Load()
	}
	c, err := g.fs.StatFS(g.dir)
	if err != nil {
		c = osfs.Capacity{}
	}
	g.last.Store(&c)
	return c
}

// Full returns fsapi.NoSpace if less than osfs.Capacity.Floor is free.
func (g *Gauge) Full() error {
	c := g.Capacity()
	if c.Total == 0 || c.Avail >= c.Floor() {
		return nil
	}
	return fsapi.Errorf(fsapi.NoSpace, "the disk of the metadata (%s) has %d bytes free, and %d must stay free: "+
		"delete files and empty the trash, or free space on that disk", g.dir, c.Avail, c.Floor())
}
