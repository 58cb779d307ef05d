// Package metascrub finds damage in the metadata and in its copies on drives, and repairs
// each from the other.
//
// It owns: when the metadata is verified, and when a repair is tried again. It must not know
// what keys mean, nor how an engine replaces its files. It starts no goroutine.
package metascrub

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options of New. All fields are required.
type Options struct {
	Engine kv.Engine
	// Drives are the drives and backup places that hold copies and answer now.
	Drives func() []drive.Drive
	// Key is the store key.
	Key []byte
	// ValidKeyring reports whether a copy of the keyring is whole.
	ValidKeyring func([]byte) bool
	// Shipped is how far the copies were written.
	Shipped func() checkpoint.Status
	// Rewrite puts a new checkpoint and the keyring on all drives.
	Rewrite func(ctx context.Context, why string) error
	// Repaired is told of damage that is gone: in the copy on a drive, or with "" in the engine.
	Repaired func(drive string)
	Clock    clock.Clock
	Log      *slog.Logger
}

// Scrubber verifies and repairs the metadata of one engine. Safe for concurrent use.
type Scrubber struct {
	o         Options
	repairing sync.Mutex
	failure   atomic.Pointer[error] // of the last repair; nil: none failed
}

// New makes a Scrubber. It does no I/O.
func New(o Options) *Scrubber { return &Scrubber{o: o} }

// Pauses of Run. After a repair that failed the pause doubles: each attempt reads all metadata.
const (
	pollInterval = time.Second
	maxRetry     = 10 * time.Minute
)

// Run repairs the engine whenever a read has met damage, until ctx ends. It returns nil.
func (s *Scrubber) Run(ctx context.Context) error {
	for pause := pollInterval; ; {
		if s.o.Engine.Stats().Damage != nil && s.scrubEngine(ctx) != nil {
			pause = min(2*pause, maxRetry)
		} else {
			pause = pollInterval
		}
		if clock.Sleep(ctx, s.o.Clock, pause) != nil {
			return nil
		}
	}
}

// Failure is why the last repair of the engine failed; nil: none did, or a later one worked.
func (s *Scrubber) Failure() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Scrub verifies the engine and the copy on each drive, and repairs what is damaged. The error
// is of damage that remains, or of an engine that cannot be read. A drive that cannot be read is
// skipped, and so is one for which mayRead, given the size of a copy in bytes, returns false.
func (s *Scrubber) Scrub(ctx context.Context, mayRead func(d drive.Info, bytes int64) bool) error {
	if err := s.scrubEngine(ctx); err != nil {
		return err
	}
	var damaged []drive.Drive
	shipped := s.o.Shipped()
	for _, d := range s.o.Drives() {
		if !mayRead(d.Info(), shipped.CheckpointBytes+shipped.BytesSinceCheckpoint) {
			continue
		}
		if err := s.verify(ctx, d); errors.Is(err, fsapi.Corrupt) {
			s.o.Log.Error("a copy of the metadata is damaged", "drive", d.Info().Name, "err", err)
			damaged = append(damaged, d)
		}
	}
	if len(damaged) == 0 {
		return ctx.Err()
	}
	// An error of another drive does not matter here, so the result is read back.
	err := s.o.Rewrite(ctx, "a copy is damaged")
	for _, d := range damaged {
		if bad := s.verify(ctx, d); bad != nil {
			return errors.Join(bad, err)
		}
		s.o.Repaired(d.Info().Name)
	}
	return nil
}

// verify checks that a drive has all that was written to it.
func (s *Scrubber) verify(ctx context.Context, d drive.Drive) error {
	var want kv.Seq
	shipped := s.o.Shipped()
	for _, on := range shipped.Drives {
		if on.ID == d.Info().ID && shipped.HasBase && !on.Behind {
			want = on.Seq
		}
	}
	if err := checkpoint.Verify(ctx, d, s.o.Key, want); err != nil || want == 0 {
		return err
	}
	return checkpoint.VerifyKeyring(ctx, d, s.o.ValidKeyring)
}

// scrubEngine verifies the engine, and repairs it if it is damaged.
func (s *Scrubber) scrubEngine(ctx context.Context) error {
	s.repairing.Lock()
	defer s.repairing.Unlock()
	damage := s.o.Engine.Scrub(ctx)
	if damage == nil {
		s.failure.Store(nil)
	}
	if !errors.Is(damage, fsapi.Corrupt) {
		return damage
	}
	if err := Repair(ctx, s.o.Engine, s.o.Drives(), s.o.Key); err != nil {
		if s.failure.Swap(&err) == nil && ctx.Err() == nil {
			s.o.Log.Error("the metadata is damaged and cannot be repaired yet", "damage", damage, "err", err)
		}
		return errors.Join(damage, err)
	}
	s.failure.Store(nil)
	s.o.Log.Warn("the metadata was damaged and has been repaired from its copies; nothing is lost", "damage", damage)
	s.o.Repaired("")
	return nil
}

// Repair replaces the files of an engine from the copies on drives, if that loses no batch.
// Errors as kv.Engine.Repair and checkpoint.Restore.
func Repair(ctx context.Context, e kv.Engine, drives []drive.Drive, storeKey []byte) error {
	return e.Repair(ctx, func(ctx context.Context, apply func(kv.Batch) error) error {
		_, err := checkpoint.Restore(ctx, drives, storeKey, apply)
		return err
	})
}

// When Periodically scrubs: soon after the start, since a machine may never run for a whole
// interval.
const (
	firstScrub    = 10 * time.Minute
	scrubInterval = 24 * time.Hour
)

// Periodically calls scrub until ctx ends. It is for Raft followers, which run no jobs and read
// few of their tables, and would otherwise meet damage only after a failover.
func Periodically(ctx context.Context, scrub func(context.Context) error, c clock.Clock, log *slog.Logger) {
	for pause := firstScrub; ; pause = scrubInterval {
		if clock.Sleep(ctx, c, pause) != nil {
			return
		}
		if err := scrub(ctx); err != nil && ctx.Err() == nil && !errors.Is(err, fsapi.Closed) {
			log.Error("the metadata on this node does not verify", "err", err)
		}
	}
}
