package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// follower reads the metadata in the bucket, as a read-only server does.
type follower struct {
	engine *bucket.Follower
	writer kv.Engine

	mu     sync.Mutex        // held during observe
	newest kv.Seq            // that the follower has shown; guarded by mu
	hashes map[kv.Seq]uint64 // of the states that either engine has shown; guarded by mu
}

// follow runs a follower beside clients and upkeep. It must show only states that the writer had, never go back, and
// have all durable changes after catching up.
func (s *sim) follow() error {
	if age := s.metaBucket.limits.GarbageAge; age >= 0 && age < time.Hour {
		return nil // objects may be removed while it reads them
	}
	o, err := s.otherEngineOptions(s.newProcess())
	if err != nil {
		return err
	}
	o.PollMin, o.PollMax = time.Duration(1+s.rng.IntN(1000))*time.Millisecond, time.Duration(1+s.rng.IntN(20))*time.Second
	engine, err := bucket.Follow(s.ctx, o)
	if err != nil {
		return errors.Join(err, o.Objects.Close())
	}
	f := &follower{engine: engine, writer: s.store.Engine, hashes: map[kv.Seq]uint64{}}
	ctx, cancel := context.WithCancel(s.ctx)
	polled, interval := make(chan error, 1), time.Duration(100+s.rng.IntN(3000))*time.Millisecond
	go func() { polled <- f.poll(ctx, &s.clock, interval) }()
	for n := 1 + s.rng.IntN(4); n > 0 && err == nil; n-- {
		activity := pick(s.rng, s.work, s.work, s.workWithUpkeep, s.pack, s.bucketOutage, s.checkpoint)
		err = inOrder(activity, s.syncMeta, func() error { return f.checkCatchUp(ctx) })
	}
	cancel()
	return errors.Join(err, <-polled, engine.Close(), o.Objects.Close())
}

func (f *follower) poll(ctx context.Context, c clock.Clock, interval time.Duration) error {
	for clock.Sleep(ctx, c, interval) == nil {
		_, err := f.observe(f.engine)
		outage := errors.Is(err, fsapi.IO) || errors.Is(err, fsapi.TimedOut) || errors.Is(err, fsapi.Busy)
		if err != nil && !outage {
			return err
		}
	}
	return nil
}

// observe reads the state of either engine, compares it with earlier observations, and returns its batch number.
func (f *follower) observe(e kv.Engine) (kv.Seq, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	snap, err := e.Snapshot()
	if err != nil {
		return 0, err
	}
	defer func() { _ = snap.Close() }() // it was only read
	hash := xxhash.New()
	err = snap.Scan(nil, nil, func(key, value []byte) (bool, error) {
		fmt.Fprintf(hash, "%d %d %s%s", len(key), len(value), key, value)
		return true, nil
	})
	if err != nil {
		return 0, err
	}
	at := snap.Seq()
	if earlier, ok := f.hashes[at]; ok && earlier != hash.Sum64() {
		return at, fmt.Errorf("there are two states after batch %d", at)
	}
	f.hashes[at] = hash.Sum64()
	if e == f.writer {
		return at, nil
	}
	if last := f.writer.LastSeq(); at < f.newest || at > last {
		return at, fmt.Errorf("the follower shows batch %d after batch %d, and the writer is at %d", at, f.newest, last)
	}
	f.newest = at
	return at, nil
}

func (f *follower) checkCatchUp(ctx context.Context) error {
	durable := f.writer.DurableSeq()
	if _, err := f.observe(f.writer); err != nil {
		return fmt.Errorf("read the writer's state: %w", err)
	}
	if err := f.engine.CatchUp(ctx); err != nil {
		return fmt.Errorf("catch up: %w", err)
	}
	at, err := f.observe(f.engine)
	if err == nil && at < durable {
		return fmt.Errorf("the follower has caught up to batch %d, but batch %d was durable", at, durable)
	}
	return err
}
