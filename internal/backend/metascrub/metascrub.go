// Package metascrub finds damage in the metadata and in its copies on drives, and repairs
// each from the other. With them it checks the small objects that open a store.
//
// It decides when the metadata is verified and when a repair is retried. It must not know what keys mean, or how
// an engine replaces its files. It starts no goroutine.
package metascrub

import (
	"cmp"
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

// Options configure New. All fields are required.
type Options struct {
	Engine kv.Engine
	// Drives returns the reachable drives and backup locations that hold copies of the metadata.
	Drives func() []drive.Drive
	// Key is the store key.
	Key []byte
	// ValidKeyring reports whether a copy of the keyring is intact.
	ValidKeyring func([]byte) bool
	// Shipped returns how much of the metadata log has been copied to each drive.
	Shipped func() checkpoint.Status
	// Flush brings the copies up to date.
	Flush func(context.Context) error
	// Rewrite puts a new checkpoint and the keyring on all drives.
	Rewrite func(ctx context.Context, why string) error
	// Checks cover the small objects that are needed to find and open the store. May be empty.
	Checks []Check
	// Repaired is called after a repair with the name of the drive, or with "" for the engine.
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

// Run polls every pollInterval. Each failed repair doubles the pause, because an attempt reads all metadata.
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
		if clock.Sleep(ctx, clock.Aligned(s.o.Clock), pause) != nil {
			return nil
		}
	}
}

// Failure returns the error of the last repair of the engine, or nil if the engine has been found intact since.
func (s *Scrubber) Failure() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Scope selects what Scrub reads and repairs.
type Scope struct {
	// Deep reads the engine's files and large objects too. Otherwise only their presence and size are checked.
	Deep bool
	// Repair lets the Checks repair. With Deep, the engine is repaired too.
	Repair bool
	// KeepCopies prevents the rewriting of damaged copies. Set it if the engine's own content may be wrong.
	KeepCopies bool
	// Wake includes the drives that spin down.
	Wake bool
	// MayRead reports whether a Deep check may download so many bytes from a drive. If nil, it may.
	MayRead func(d drive.Info, bytes int64) bool
}

// Finding is an object that is missing or damaged.
type Finding struct {
	Drive    string // its name; "" for an object that is on no drive
	Err      error  // names the object, its place and the damage
	Repaired bool
}

// Check verifies small objects. It returns an error, not a Finding, for an object that it could not read, since an
// outage is not damage (D28).
type Check func(context.Context, Scope) ([]Finding, error)

// Scrub verifies the engine, the small objects and the copy on each reachable drive, past every cache (D35). It returns the
// damage that it found, but that of the engine only if it may not repair it. It fails if the engine or a copy cannot be
// repaired. Otherwise it returns fsapi.CodeOutage if an object or a copy could not be read.
func (s *Scrubber) Scrub(ctx context.Context, sc Scope) (found []Finding, err error) {
	ctx = drive.Uncached(ctx)
	var unchecked []error
	for _, check := range s.o.Checks {
		more, err := check(ctx, sc)
		found, unchecked = append(found, more...), append(unchecked, err)
	}
	copies, err := s.scrubCopies(ctx, sc, &unchecked)
	if first := cmp.Or(unchecked...); err == nil && first != nil {
		err = fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "%w", first)
	}
	found = append(found, copies...)
	for _, f := range found {
		if f.Repaired && f.Drive != "" {
			s.o.Repaired(f.Drive)
		}
		s.o.Log.Warn("an object that a start or a recovery needs was damaged", "err", f.Err, "repaired", f.Repaired)
	}
	return found, err
}

// scrubCopies verifies the copies on the drives, and appends read errors to unchecked. It rewrites damaged copies
// only from an engine that it has just verified.
func (s *Scrubber) scrubCopies(ctx context.Context, sc Scope, unchecked *[]error) (found []Finding, err error) {
	var damaged []drive.Drive
	shipped := s.o.Shipped()
	for _, d := range s.o.Drives() {
		if d.Info().Spindown && !sc.Wake {
			continue
		}
		deep := sc.Deep && (sc.MayRead == nil || sc.MayRead(d.Info(), shipped.BytesOn(d.Info().ID)))
		if err := s.verify(ctx, d, deep); fsapi.FailureOf(err) == fsapi.FailureCorrupt {
			damaged, found = append(damaged, d), append(found, Finding{Drive: d.Info().Name, Err: err})
		} else {
			*unchecked = append(*unchecked, err)
		}
	}
	rewrite := len(damaged) > 0 && !sc.KeepCopies
	if rewrite || sc.Deep && sc.Repair { // first, because a rewrite replaces the copies that could repair the engine
		err = s.scrubEngine(ctx)
	} else if sc.Deep {
		if bad := s.o.Engine.Scrub(ctx); errors.Is(bad, fsapi.Corrupt) {
			found = append(found, Finding{Err: bad})
		} else {
			*unchecked = append(*unchecked, bad)
		}
	}
	if err != nil || !rewrite {
		return found, cmp.Or(err, ctx.Err())
	}
	// Rewrite may fail because of an unrelated drive, so each damaged drive is judged by verifying it again.
	failure := s.o.Rewrite(ctx, "a copy is damaged")
	for i, d := range damaged {
		bad := s.verify(ctx, d, sc.Deep)
		if found[i].Repaired = bad == nil && (failure == nil || s.o.Shipped().SeqOn(d.Info().ID) > 0); !found[i].Repaired {
			err = errors.Join(found[i].Err, failure)
		}
	}
	return found, err
}

// verify checks that a drive has all that was written to it.
func (s *Scrubber) verify(ctx context.Context, d drive.Drive, deep bool) error {
	if err := checkpoint.Verify(ctx, d, s.o.Key, s.o.Shipped, deep); err != nil {
		return err
	}
	return checkpoint.VerifyKeyring(ctx, d, s.o.Shipped(), s.o.ValidKeyring)
}

// flushTimeout keeps a hung drive from delaying a repair.
const flushTimeout = 30 * time.Second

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
	err := Repair(ctx, s.o.Engine, s.o.Drives(), s.o.Key)
	if errors.Is(err, fsapi.Stale) { // the copies lag, but the shipper may still have the missing batches
		flushing, cancel := context.WithTimeout(ctx, flushTimeout)
		_ = s.o.Flush(flushing) // one current drive is enough
		cancel()
		err = Repair(ctx, s.o.Engine, s.o.Drives(), s.o.Key)
	}
	if err != nil {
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

// Repair rebuilds an engine's files from the copies on drives, provided that no batch is lost. It returns the
// errors of kv.Engine.Repair and checkpoint.Restore.
func Repair(ctx context.Context, e kv.Engine, drives []drive.Drive, storeKey []byte) error {
	return e.Repair(ctx, func(ctx context.Context, apply func(kv.Batch) error) error {
		_, err := checkpoint.Restore(ctx, drives, storeKey, apply)
		return err
	})
}

// Periodically first scrubs soon after the start, since a machine may never run for a whole interval.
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
