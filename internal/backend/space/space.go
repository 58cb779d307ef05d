// Package space keeps Strake's own data, namely the metadata, the journal of small writes and the caches, from
// filling the disks.
//
// It owns: the journal's size limit, and when to trim the journal. It must not know drives, the metadata or the
// cluster. It starts no goroutine.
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

// Disk is the disk that holds the metadata. Its methods must be fast and safe for concurrent use.
type Disk interface {
	// Capacity returns the disk's size and free space, or zero if unknown.
	Capacity() osfs.Capacity
	// Full returns an error if the disk is too full to add data.
	Full() error
}

// Options of New. All but Disk and BucketFull are required, and are called concurrently.
type Options struct {
	// Disk is nil if the metadata is not on this machine.
	Disk Disk
	// BucketFull returns an error if the metadata is in a bucket that is full. It must be fast.
	BucketFull func() error
	// StepDown is called when Disk is full, and reports whether another node is taking over as leader.
	StepDown func(why error) bool
	// PackBytes is the size at which the journal is packed into segments regardless of free space.
	PackBytes int64
	// JournalBytes returns the size of the journal.
	JournalBytes func(ctx context.Context) (int64, error)
	// TrimJournal packs the journal, and reports whether it is below limit bytes.
	TrimJournal func(ctx context.Context, limit int64) bool
	// ShrinkCaches evicts from the disk caches whose disks are nearly full.
	ShrinkCaches func()
	Clock        clock.Clock
}

// Budget decides whether a store's metadata and journal may grow. It is safe for concurrent use.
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

// MetaFull returns an error if there is no space to add inodes or file data to the metadata.
func (b *Budget) MetaFull() error {
	return cmp.Or(b.DiskFull(), b.VotersFull(), b.BucketFull())
}

// BucketFull returns an error if the metadata is in a bucket that is full.
func (b *Budget) BucketFull() error {
	if b.o.BucketFull == nil {
		return nil
	}
	return b.o.BucketFull()
}

// SetVotersFull records why the other voters cannot store more metadata. nil clears the condition.
func (b *Budget) SetVotersFull(why error) { b.votersFull.Store(&why) }

// VotersFull returns the error of the last SetVotersFull.
func (b *Budget) VotersFull() error {
	if why := b.votersFull.Load(); why != nil {
		return *why
	}
	return nil
}

// DiskFull returns an error if the local metadata disk is full, unless another node is taking over as leader.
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

// JournalBytes returns the size of the journal, for estimates. It returns 0 if the size cannot be read.
func (b *Budget) JournalBytes(ctx context.Context) int64 {
	bytes, _ := b.o.JournalBytes(ctx) // writes report the same error
	return bytes
}

// JournalLimit returns the journal's maximum size in bytes, or 0 if the disks are so large that regular packing
// bounds it. The limit is a small fraction of each disk, because journal data is stored in the metadata's logs
// and tables, and in its copy on every drive.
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

// Timing of journal trimming.
const (
	checkInterval = time.Second
	trimTimeout   = time.Second      // how long a write waits for a trim
	trimPause     = 30 * time.Second // the pause after a trim that did not reach the limit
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

// Drive describes the disk of a directory drive. Sizes are in bytes.
type Drive struct {
	Name        string
	Total, Used int64
	Reserve     int64
	Default     bool  // Reserve is the default, not a configured value
	Quota       int64 // of a bucket, which has no other limit
}

// ReserveAdvice returns a sentence that explains a reserve of a quarter of the disk or more, and the quoted
// command that lowers it. Both are empty if the reserve is smaller, or if lowering it would not help.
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
