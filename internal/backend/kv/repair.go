package kv

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Scrubber is a Store that can verify its files.
type Scrubber interface {
	// Scrub implements Engine.Scrub. It is safe for concurrent use.
	Scrub(ctx context.Context) error
}

// Replacer is a Store whose files can be replaced while it is open.
type Replacer interface {
	// Stage creates an empty Replacement. Only one may exist at a time. Stage may run concurrently with any other call.
	Stage() (Replacement, error)
}

// Replacement is a new set of files that is built while the store stays in use. It is not safe for concurrent use.
type Replacement interface {
	// Apply combines Store.Admit and Store.Apply. Several commits may share a Seq.
	Apply(ctx context.Context, c Commit) error
	// Install makes the replacement durable and switches the store to it. Open readers stay valid. Only the store's
	// NewReader, Admit, Stats and Scrub may run concurrently. After an error the store's content is unchanged, but
	// Apply may fail (see Recoverer).
	Install() error
	// Close removes the replacement unless it was installed.
	Close() error
}

// Source streams a backup of an engine to apply: first a checkpoint, as batches that all carry its Seq and Stamp, then
// the consecutive batches after it. Each batch is valid only during the call of apply.
type Source func(ctx context.Context, apply func(Batch) error) error

// Scrub implements Engine.
func (e *engine) Scrub(ctx context.Context) error {
	s, ok := e.store.(Scrubber)
	if !ok {
		return nil
	}
	if err := e.enter(); err != nil {
		return err
	}
	defer e.leave()
	return s.Scrub(ctx)
}

// Repair implements Engine.
func (e *engine) Repair(ctx context.Context, from Source) (err error) {
	s, ok := e.store.(Replacer)
	if !ok {
		return fsapi.Errorf(fsapi.NotSupported, "kv: this engine cannot be repaired while it is open")
	}
	if err := e.enter(); err != nil {
		return err
	}
	defer e.leave()
	e.history.pins.Add(1)
	defer e.history.pins.Add(-1)
	r, err := s.Stage()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	var end Position
	err = from(ctx, func(b Batch) error {
		end = Position{Seq: b.Seq, Stamp: b.Stamp}
		var ops []byte
		for i := range b.Ops {
			ops = appendOp(ops, &b.Ops[i])
		}
		return r.Apply(ctx, Commit{Seq: b.Seq, Stamp: b.Stamp, Ops: appendState(ops, end)})
	})
	if err != nil {
		return err
	}
	return e.catchUpAndInstall(ctx, r, end)
}

// catchUpAndInstall applies the batches after end to r and installs it. It blocks commits and syncs, so no committed
// batch is lost.
func (e *engine) catchUpAndInstall(ctx context.Context, r Replacement, end Position) error {
	e.commitMu.Lock()
	defer e.commitMu.Unlock()
	e.syncMu.Lock()
	defer e.syncMu.Unlock()
	head := e.history.head.Load()
	// Equal stamps prove that the copy belongs to this history and not to a clone's.
	if stamp, known := e.history.stampOf(end.Seq); !known || stamp != end.Stamp || end.Seq < e.history.lastAbridged() {
		return fsapi.Errorf(fsapi.Stale, "kv: the copy ends at batch %d, from which the log does not lead to batch %d", end.Seq, head.Seq)
	}
	for c, err := range e.commitsAfter(end.Seq) {
		if err == nil {
			err = r.Apply(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	if err := r.Install(); err != nil {
		return err
	}
	e.beginMirror(head)()
	e.history.markDurable(head)
	return nil
}
