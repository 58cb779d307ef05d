package upkeep

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Some drives cannot wait for the periodic orphan sweep: after a rewind they may have chunks that files lack, and after a
// crash or a take-over they have data that status must show. Each is swept as soon as it can be read, on whichever node.

// sweepEveryStarts is half the length of meta.Timeline.Starts.
const sweepEveryStarts = 16

// sweepDues records which drives need such a sweep. A drive without an entry has not been seen yet. Safe for concurrent use.
type sweepDues struct {
	mu  sync.Mutex
	due map[fsapi.DriveID]bool // guarded by mu
}

func (d *sweepDues) set(id fsapi.DriveID, due bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.due == nil {
		d.due = map[fsapi.DriveID]bool{}
	}
	d.due[id] = due
}

func (d *sweepDues) get(id fsapi.DriveID) (due, seen bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	due, seen = d.due[id]
	return due, seen
}

// SweepSoon has Run sweep a drive once it is attached. It does not block.
func (gc *collector) SweepSoon(id fsapi.DriveID) { gc.dues.set(id, true) }

// runDueSweeps calls sweepIfDue until ctx ends.
func (gc *collector) runDueSweeps(ctx context.Context) {
	lastErr := ""
	for pause := gc.o.Tick; ; {
		done, err := gc.sweepIfDue(ctx)
		if ctx.Err() != nil {
			return
		}
		lastErr = gc.logIfChanged(lastErr, err, "the drives could not be compared with the metadata; trying again")
		if pause = min(2*pause, time.Hour); done {
			pause = gc.o.Tick
		}
		if clock.Sleep(ctx, clock.Aligned(gc.o.Clock), pause) != nil {
			return
		}
	}
}

// sweepIfDue sweeps if a readable drive needs that. done is false if one still does.
func (gc *collector) sweepIfDue(ctx context.Context) (done bool, err error) {
	unlock, err := gc.dueMu.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	due, err := gc.dueDrives(ctx)
	if err != nil || len(due) == 0 {
		return err == nil, err
	}
	s := gc.newOrphanSweep(GCOptions{})
	s.awakeOnly = !slices.ContainsFunc(due, func(d drive.Info) bool { return d.Spindown })
	r, err := s.run(ctx)
	if err != nil || r.Unfinished {
		return false, err
	}
	done = true
	for _, d := range due {
		missed := !slices.Contains(s.listed, d.ID)
		gc.dues.set(d.ID, missed)
		done = done && !missed
	}
	return done, nil
}

func (gc *collector) dueDrives(ctx context.Context) (list []drive.Info, err error) {
	timeline := sync.OnceValues(func() (meta.Timeline, error) { return gc.o.Meta.Timeline(ctx) })
	for _, d := range gc.o.Drives.All() {
		in := d.Info()
		due, seen := gc.dues.get(in.ID)
		if seen && !due || !gc.o.Drives.State(in.ID).Readable() || gc.o.Preserved(in.ID) {
			continue
		}
		if !seen {
			t, err := timeline()
			if err != nil {
				return nil, err
			}
			// Voters and bucket stores cannot tell a crash. They sweep before the timeline forgets the starts that explain its leftovers.
			manyStarts := len(t.Starts) > 0 && (t.Starts[len(t.Starts)-1].Number+1)%sweepEveryStarts == 0
			due = t.Awaits(in.ID) || (gc.o.AfterCrash || manyStarts) && gc.o.OrphanEvery > 0 && !in.Spindown
			gc.dues.set(in.ID, due)
		}
		if due {
			list = append(list, in)
		}
	}
	return list, nil
}
