// Package space keeps what Strake stores for itself within the size of the disks.
//
// It owns: the limit of the journal, and when the journal is trimmed for it. It must not know
// drives, the metadata or the cluster. It starts no goroutine.
package space

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
)

// Disk is the disk of the metadata. Its calls are fast and concurrent.
type Disk interface {
	// Capacity is zero where it is not known.
	Capacity() osfs.Capacity
	// Full says why nothing may be added; nil: there is room.
	Full() error
}

// Options of New. All but Disk and BucketFull are required, and are called concurrently.
type Options struct {
	// Disk is nil where the metadata is not on this machine.
	Disk Disk
	// BucketFull says why the bucket that holds the metadata takes no more. It is fast.
	BucketFull func() error
	// StepDown is told that Disk is full, and reports whether another node is taking over.
	StepDown func(why error) bool
	// PackBytes is the size at which the journal is packed anyway.
	PackBytes int64
	// JournalBytes is the size of the journal.
	JournalBytes func(ctx context.Context) (int64, error)
	// TrimJournal packs the journal, and reports whether it is below limit bytes.
	TrimJournal func(ctx context.Context, limit int64) bool
	// ShrinkCaches has disk caches give way on disks that fill up.
	ShrinkCaches func()
	Clock        clock.Clock
}

// Budget is the space of one store. Safe for concurrent use.
type Budget struct {
	o             Options
	smallestDrive atomic.Int64 // bytes; 0: not known
	trimAgain     atomic.Int64 // Unix nanoseconds before which no write waits for the journal
	votersFull    atomic.Pointer[error]
}

// New makes a Budget. It does no I/O.
func New(o Options) *Budget { return &Budget{o: o} }

// SetSmallestDrive notes the size of the smallest drive in bytes; 0: it is not known.
func (b *Budget) SetSmallestDrive(bytes int64) { b.smallestDrive.Store(bytes) }

// MetaFull says why no inodes and no file data may be added to the metadata; nil: they may.
func (b *Budget) MetaFull() error {
	return cmp.Or(b.DiskFull(), b.VotersFull(), b.BucketFull())
}

// BucketFull is MetaFull for metadata in a bucket.
func (b *Budget) BucketFull() error {
	if b.o.BucketFull == nil {
		return nil
	}
	return b.o.BucketFull()
}

// SetVotersFull notes why the other machines that store the metadata can take no more; nil: they can.
func (b *Budget) SetVotersFull(why error) { b.votersFull.Store(&why) }

// VotersFull returns the error of the last SetVotersFull.
func (b *Budget) VotersFull() error {
	if why := b.votersFull.Load(); why != nil {
		return *why
	}
	return nil
}

// DiskFull is MetaFull for this machine's disk alone.
func (b *Budget) DiskFull() error {
	if b.o.Disk == nil {
		return nil
	}
	err := b.o.Disk.Full()
	if err != nil && b.o.StepDown(err) {
		return nil
	}
	return err
}

// JournalBytes is the size of the journal, for estimates: 0 if it cannot be read.
func (b *Budget) JournalBytes(ctx context.Context) int64 {
	bytes, _ := b.o.JournalBytes(ctx) // a writer meets the error, too
	return bytes
}

// JournalLimit is the bytes that the journal may hold, or 0 where the disks are so large
// that packing alone bounds it. Its data is in the logs and tables of the metadata, and
// in the copy of the metadata on every drive.
func (b *Budget) JournalLimit() int64 {
	const part = 16
	limit := int64(math.MaxInt64)
	if total := b.smallestDrive.Load(); total > 0 {
		limit = total / part
	}
	if b.o.Disk != nil {
		if c := b.o.Disk.Capacity(); c.Total > 0 {
			limit = min(limit, c.Total/part, (c.Avail-c.Floor())/4)
		}
	}
	if limit >= 4*b.o.PackBytes {
		return 0
	}
	return max(limit, osfs.MinUnit/2)
}

// Times of keeping the journal within its limit.
const (
	checkInterval = time.Second
	trimTimeout   = time.Second      // for which a write waits for the journal to be trimmed
	trimPause     = 30 * time.Second // after that did not help
)

// JournalFull reports whether a write must bypass the journal. It may wait a second for room.
func (b *Budget) JournalFull() bool {
	limit := b.JournalLimit()
	if limit == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), trimTimeout)
	defer cancel()
	if b.o.Clock.Now().UnixNano() < b.trimAgain.Load() {
		return b.JournalBytes(ctx) >= limit
	}
	if b.o.TrimJournal(ctx, limit) {
		return false
	}
	b.trimAgain.Store(b.o.Clock.Now().Add(trimPause).UnixNano())
	return true
}

// Run trims a journal that nears its limit and shrinks the caches on full disks, until ctx
// ends. It returns nil.
func (b *Budget) Run(ctx context.Context) error {
	for pause := checkInterval; ; {
		if clock.Sleep(ctx, clock.Aligned(b.o.Clock), pause) != nil {
			return nil
		}
		pause = checkInterval
		_ = b.DiskFull() // a leader steps down before a write needs it to
		b.o.ShrinkCaches()
		if limit := b.JournalLimit(); limit > 0 && !b.o.TrimJournal(ctx, limit-limit/4) {
			pause = trimPause
		}
	}
}

// Drive is what is known of a directory drive's disk. Sizes are in bytes.
type Drive struct {
	Name        string
	Total, Used int64
	Reserve     int64
	Default     bool // nobody chose Reserve
}

// ReserveAdvice says that a reserve takes much of its disk, as a sentence, and gives the
// command that lowers it, in quotes. Both are empty where it does not, or a lower one would not help.
func ReserveAdvice(d Drive) (cause, command string) {
	const mib, enough = 1 << 20, 16 << 20 // enough to compact the smallest segments
	lower := max(min(max(d.Total/16, enough), d.Total/4)/mib, 1) * mib
	if d.Reserve < d.Total/4 || d.Reserve <= lower || d.Total-d.Used <= lower {
		return "", ""
	}
	which := "reserve"
	if d.Default {
		which = "default reserve"
	}
	return fmt.Sprintf("Drive %s has a disk of %s, and its %s keeps %s free.", d.Name, units.Size(d.Total).Short(), which, units.Size(d.Reserve).Short()),
		shell.Inline("strake drive set %s --reserve %dMiB", d.Name, lower/mib)
}
