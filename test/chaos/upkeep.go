package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// withUpkeep runs the upkeep loop while do runs. Between steps it is stopped, so that canLose sees a store at rest.
func (s *sim) withUpkeep(do func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.store.Upkeep.Run(ctx) })
	do()
	cancel()
	wg.Wait()
}

func (s *sim) upkeepFor(d time.Duration) {
	if s.upkeepRuns {
		time.Sleep(d)
		return
	}
	s.withUpkeep(func() { s.clock.fastForward(d) })
}

func (s *sim) duration() time.Duration {
	return time.Duration(cmp.Or(s.args.number("seconds"), 300)) * time.Second
}

// skipDelay reports whether the step is like a command with --now.
func (s *sim) skipDelay() bool { return s.args["kind"] != "delayed" }

func (s *sim) upkeep() error {
	s.upkeepFor(s.duration())
	return nil
}

func (s *sim) wait() error {
	s.clock.fastForward(s.duration())
	return nil
}

// runJob starts a job, given as KIND or KIND:ARGUMENT, and lets it run for a while.
func (s *sim) runJob() error {
	words := strings.Split(s.args["kind"], ":")
	if _, err := s.store.Upkeep.Runner.Start(s.ctx, words[0], words[1:], false); err != nil {
		return s.unexcused(err)
	}
	s.upkeepFor(2 * time.Minute)
	return nil
}

func (s *sim) workWithUpkeep() (err error) {
	s.withUpkeep(func() {
		for n := 1 + s.rng.IntN(4); n > 0 && err == nil; n-- {
			err = s.work()
			s.clock.fastForward(time.Duration(s.rng.IntN(60)) * time.Second)
		}
	})
	return err
}

func (s *sim) workWithDefrag() error {
	if _, err := s.store.Upkeep.Runner.Start(s.ctx, upkeep.JobDefrag, nil, false); err != nil {
		return s.unexcused(err)
	}
	return s.workWithUpkeep()
}

// workWithRotation rotates the key and re-encrypts while clients work. Data that is encrypted but not yet stored still
// needs the old key.
func (s *sim) workWithRotation() error {
	if err := s.work(); err != nil {
		return err
	}
	rotated := make(chan error, 1)
	go func() {
		rotated <- inOrder(s.rotateKey, func() error { return s.unexcused(s.store.Upkeep.Reencrypt(s.ctx, false)) })
	}()
	err := s.work()
	return errors.Join(err, <-rotated)
}

func (s *sim) encrypted() bool { return s.options.Config.Volume.Cipher != fsapi.CipherNone.String() }

func (s *sim) rotateKey() error {
	if !s.encrypted() {
		return nil
	}
	if _, err := s.store.Keys.NewVersion(s.store.Volume); err != nil {
		return s.unexcused(err)
	}
	return s.unexcused(s.store.Backups.Flush(s.ctx))
}

func (s *sim) reencrypt() error { return s.unexcused(s.store.Upkeep.Reencrypt(s.ctx, s.skipDelay())) }

func (s *sim) pendingCopies() (list []meta.Pending, err error) {
	err = s.store.Meta.Pending(s.ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
		list = append(list, p)
		return true
	})
	return list, err
}

// copyPending tries each pending copy once.
func (s *sim) copyPending() error {
	list, err := s.pendingCopies()
	for _, p := range list {
		if err := s.unexcusedCopy(s.store.Upkeep.AttemptPending(s.ctx, p)); err != nil {
			return err
		}
	}
	return err
}

// unexcusedCopy is unexcused for one attempt at a pending copy, which may find no drive, or the leftover of an earlier attempt.
func (s *sim) unexcusedCopy(err error) error {
	if errors.Is(err, fsapi.NoSpace) || errors.Is(err, fsapi.Exist) {
		return nil
	}
	return s.unexcused(err)
}

func (s *sim) pack() error {
	_, err := s.store.Upkeep.Pack(s.ctx)
	return s.unexcused(err)
}

func (s *sim) gc() error {
	if s.operator.rewound { // no time passes between most of these steps, so deleted files would keep their content
		s.store.Local.ReclaimNow()
	}
	r, err := s.store.Upkeep.GC(s.ctx, upkeep.GCOptions{SkipDelay: s.skipDelay(), Defrag: s.oneIn(2)})
	if skipped := r.Skipped(); err == nil && len(skipped) > 0 && !s.degraded() {
		return fmt.Errorf("gc skipped deletions in a healthy store: %+v", skipped)
	}
	return s.unexcused(err)
}

func (s *sim) sweep() error {
	_, err := s.store.Upkeep.SweepOrphans(s.ctx, upkeep.GCOptions{SkipDelay: s.skipDelay()})
	return s.unexcused(err)
}

func (s *sim) tier() error {
	_, err := s.store.Upkeep.TierOnce(s.ctx)
	return s.unexcused(err)
}

// eachEvictable calls fn for the evictable copies that up to three segments of the named file should have.
func (s *sim) eachEvictable(fn func(seg *fsapi.Segment, tier string) error) error {
	list, err := s.segmentsOfFile(s.args["file"])
	left := 3
	for _, i := range s.rng.Perm(len(list)) {
		for _, want := range list[i].Want {
			if !want.Evictable || left == 0 {
				continue
			}
			left--
			if err := s.unexcused(fn(&list[i], want.Tier)); err != nil {
				return err
			}
		}
	}
	return err
}

func (s *sim) evict() error {
	return s.eachEvictable(func(seg *fsapi.Segment, tier string) error {
		err := s.store.Upkeep.Evict(s.ctx, seg.ID, tier)
		incomplete := slices.ContainsFunc(s.partsOf(seg), func(p recordedPart) bool { return p.drive.wiped })
		if incomplete && errors.Is(err, fsapi.IO) {
			return nil
		}
		return err
	})
}

func (s *sim) promote() error {
	return s.eachEvictable(func(seg *fsapi.Segment, tier string) error {
		// The usual watermarks are low so that copies are evicted, and would refuse most promotions.
		s.watermarks[tier] = upkeep.Watermarks{High: 1, Low: 1}
		defer delete(s.watermarks, tier)
		_, err := s.store.Upkeep.PromoteIfSpace(s.ctx, seg.ID, tier)
		return err
	})
}
