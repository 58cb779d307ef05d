package local

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// volumeCounters back Stats. All but handles only grow.
type volumeCounters struct {
	handles      atomic.Int64
	readBytes    atomic.Int64
	writtenBytes atomic.Int64
	syncs        atomic.Int64
	syncNanos    atomic.Int64
	flushes      atomic.Int64
	flushedFiles atomic.Int64
	flushedBytes atomic.Int64
	failures     atomic.Int64
}

// countFlush counts a completed batch. The deletion of its file is not a failure.
func (c *volumeCounters) countFlush(f *flushBatch) {
	if f.err != nil {
		if fsapi.KindOf(f.err) != fsapi.Stale {
			c.failures.Add(1)
		}
		return
	}
	c.flushes.Add(1)
	c.flushedFiles.Add(int64(len(f.inodes)))
	c.flushedBytes.Add(f.bytes)
}

// Stats of a volume since it was opened.
type Stats struct {
	CachedInodes  int64         // in memory now
	Handles       int64         // open now
	Locks         int64         // held now
	DirtyBytes    int64         // memory that holds dirty data now
	ReadBytes     int64         // bytes given to readers
	WrittenBytes  int64         // bytes taken from writers
	Syncs         int64         // calls of fsync
	SyncTime      time.Duration // total time in fsync
	Flushes       int64         // transactions of write-back
	FlushedFiles  int64         // files written back, each time counted
	FlushedBytes  int64         // bytes written back
	FlushFailures int64         // write-backs that failed
}

// Stats returns the volume's current counters.
func (fs *FS) Stats() Stats {
	s := &fs.stats
	return Stats{
		CachedInodes: int64(fs.names.nodes.count()), Handles: s.handles.Load(), Locks: int64(fs.locks.count()),
		DirtyBytes: fs.writeback.pages.inUse.Load(), ReadBytes: s.readBytes.Load(), WrittenBytes: s.writtenBytes.Load(),
		Syncs: s.syncs.Load(), SyncTime: time.Duration(s.syncNanos.Load()),
		Flushes: s.flushes.Load(), FlushedFiles: s.flushedFiles.Load(), FlushedBytes: s.flushedBytes.Load(), FlushFailures: s.failures.Load(),
	}
}

// statsText is the content of .strake/stats.
func (fs *FS) statsText(ctx context.Context) ([]byte, error) {
	u, err := fs.admission.volumeUsage(ctx)
	if err != nil {
		return nil, err
	}
	s := fs.Stats()
	var b strings.Builder
	line := func(name string, v int64) { fmt.Fprintf(&b, "%-22s %d\n", name, v) }
	line("usage_bytes", u.Bytes)
	line("usage_inodes", u.Inodes)
	line("cached_inodes", s.CachedInodes)
	line("open_handles", s.Handles)
	line("locks", s.Locks)
	line("dirty_bytes", s.DirtyBytes)
	line("read_bytes", s.ReadBytes)
	line("written_bytes", s.WrittenBytes)
	line("fsyncs", s.Syncs)
	line("fsync_nanoseconds", int64(s.SyncTime))
	line("flushes", s.Flushes)
	line("flushed_files", s.FlushedFiles)
	line("flushed_bytes", s.FlushedBytes)
	line("flush_failures", s.FlushFailures)
	return []byte(b.String()), nil
}
