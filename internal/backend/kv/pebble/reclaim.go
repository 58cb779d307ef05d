package pebble

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// reclaimEvery is the minimum interval between checks of the free space.
const reclaimEvery = time.Second

// runReclaim compacts away deleted keys whenever the disk is nearly full, until ctx ends. Pebble compacts only as a
// side effect of further writes, which are rejected on a full disk.
func (s *store) runReclaim(ctx context.Context) {
	var (
		done    *database // the database that was last compacted
		doneSeq uint64    // its last batch at that time
	)
	for pause := reclaimEvery; ; {
		if clock.Sleep(ctx, clock.Aligned(s.o.Clock), pause) != nil {
			return
		}
		pause = reclaimEvery
		d := s.cur.Load()
		seq := d.applied.Load()
		if d == done && seq == doneSeq || !s.lowOnSpace() || d.guard.failure() != nil || !d.acquire() {
			continue
		}
		began := s.o.Clock.Now()
		if err := s.compactForSpace(ctx, d); err == nil {
			done, doneSeq = d, seq
		}
		d.release()
		pause += 4 * s.o.Clock.Now().Sub(began) // compact at most 20 % of the time: a disk may stay full for months
	}
}

// lowOnSpace reports whether the free space is below or close to the disk's reserve.
func (s *store) lowOnSpace() bool {
	u, err := s.baseFS.GetDiskUsage(s.o.Dir)
	c := osfs.Capacity{Total: int64(u.TotalBytes), Avail: int64(u.AvailBytes)}
	return err == nil && c.Total > 0 && c.Avail < c.Floor()+c.Unit()
}

// compactForSpace pushes tombstones down to the last level, one table's range at a time so that it needs little space.
// It stops once enough space is free.
func (s *store) compactForSpace(ctx context.Context, d *database) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.reclaiming.Go(func() { // a frozen database never finishes
		select {
		case <-d.guard.frozen:
			cancel()
		case <-ctx.Done():
		}
	})
	flushed, err := d.db.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
	case <-ctx.Done():
		return ctx.Err()
	}
	d.dropSharedSnapshot() // an old snapshot pins deleted keys
	levels, err := d.db.SSTables()
	if err != nil {
		return err
	}
	for _, tables := range levels[:len(levels)-1] {
		for i := range tables {
			if !s.lowOnSpace() {
				return nil
			}
			from, last := tables[i].Smallest.UserKey, tables[i].Largest.UserKey
			if err := d.db.Compact(ctx, from, append(last[:len(last):len(last)], 0), true); err != nil {
				return err
			}
		}
	}
	return nil
}
