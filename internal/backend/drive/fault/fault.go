// Package fault wraps a drive to inject faults in tests: errors, lack of space, delays, hangs, bit flips, and
// writes that are acknowledged but lost.
//
// It owns: the injection of faults into calls. It must not know the kind of the underlying drive.
package fault

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Op names a call.
type Op string

// The calls that are passed to a Rule.
const (
	Create   Op = "create"
	Write    Op = "write"
	Commit   Op = "commit"
	Read     Op = "read"
	Stat     Op = "stat"
	List     Op = "list" // Name is the prefix
	Delete   Op = "delete"
	Capacity Op = "capacity"
	Replace  Op = "replace"
)

// Call describes a call to a Rule.
type Call struct {
	Op   Op
	Name string // of the blob
	Off  int64  // of a read
	Len  int    // bytes to read or write
}

// Outcome is the fault to inject into a call. The zero Outcome injects none.
type Outcome struct {
	// Delay postpones the call. If the context ends first, the call fails.
	Delay time.Duration
	// Hang waits until the context ends.
	Hang bool
	// Err is returned without calling the underlying drive, so a failed Commit stores nothing. ENOSPC gets the
	// kind fsapi.NoSpace, and other errors without a kind get fsapi.IO.
	Err error
	// Late returns Err after the underlying call, so that a Commit, Delete or Replace fails but takes effect.
	Late bool
	// Lost makes a Commit, Delete or Replace report success without taking effect.
	Lost bool
	// FlipBit, if positive, inverts bit number FlipBit-1 of the data that is read.
	FlipBit int
}

// Rule chooses the Outcome of each call. It may be called concurrently.
type Rule func(Call) Outcome

// Drive forwards calls to another drive, subject to its Rule. It is safe for concurrent use.
type Drive struct {
	drive drive.Drive
	clock clock.Clock
	rule  atomic.Pointer[Rule]
}

var (
	_ drive.Drive        = (*Drive)(nil)
	_ drive.BatchDeleter = (*Drive)(nil)
)

// New wraps d. A nil rule injects no faults, and a nil clock means clock.Real.
func New(d drive.Drive, rule Rule, c clock.Clock) *Drive {
	if c == nil {
		c = clock.Real
	}
	f := &Drive{drive: d, clock: c}
	f.SetRule(rule)
	return f
}

// SetRule replaces the rule for calls that begin from now on.
func (d *Drive) SetRule(rule Rule) { d.rule.Store(&rule) }

// Unwrap returns the underlying drive.
func (d *Drive) Unwrap() drive.Drive { return d.drive }

// before evaluates the rule and applies its delay. If early is not nil, the caller must return it without
// calling the underlying drive.
func (d *Drive) before(ctx context.Context, c Call) (o Outcome, early error) {
	rule := *d.rule.Load()
	if rule == nil {
		return Outcome{}, nil
	}
	o = rule(c)
	if err := d.wait(ctx, o); err != nil {
		o.Err = d.wrapError(c, fsapi.KindOf(err), err)
		return o, o.Err
	}
	if o.Err == nil {
		return o, nil
	}
	o.Err = d.wrapError(c, kindOf(o.Err), o.Err)
	if o.Late {
		return o, nil
	}
	return o, o.Err
}

func (d *Drive) wait(ctx context.Context, o Outcome) error {
	var after <-chan time.Time
	switch {
	case o.Hang:
	case o.Delay > 0:
		after = d.clock.After(o.Delay)
	default:
		return nil
	}
	select {
	case <-after:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (d *Drive) wrapError(c Call, k fsapi.Kind, err error) error {
	return fsapi.Errorf(k, "drive %s: %s: injected: %w", d.drive.Info().Name, drive.DescribeCall(string(c.Op), c.Name), err)
}

func kindOf(err error) fsapi.Kind {
	if errors.Is(err, syscall.ENOSPC) {
		return fsapi.NoSpace
	}
	return cmp.Or(fsapi.KindOf(err), fsapi.IO)
}

// injectError applies the rule to a call for which Late, Lost and FlipBit have no meaning.
func (d *Drive) injectError(ctx context.Context, c Call) error {
	o, _ := d.before(ctx, c)
	return o.Err
}

// change applies the rule to a mutating call, including Lost and Late.
func (d *Drive) change(ctx context.Context, c Call, call func() error) error {
	o, err := d.before(ctx, c)
	if err != nil || o.Lost {
		return err
	}
	if err := call(); err != nil {
		return err
	}
	return o.Err
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.drive.Info() }

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := d.injectError(ctx, Call{Op: Create, Name: name}); err != nil {
		return nil, err
	}
	w, err := d.drive.Create(ctx, name, size)
	if err != nil {
		return nil, err
	}
	return &writer{Writer: w, d: d, ctx: ctx, name: name}, nil
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	o, err := d.before(ctx, Call{Op: Read, Name: name, Off: off, Len: len(p)})
	if err != nil {
		return 0, err
	}
	n, err := d.drive.ReadAt(ctx, name, off, p)
	if bit := o.FlipBit - 1; bit >= 0 && bit/8 < n {
		p[bit/8] ^= 1 << (bit % 8)
	}
	if o.Err != nil {
		return 0, o.Err
	}
	return n, err
}

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if err := d.injectError(ctx, Call{Op: Stat, Name: name}); err != nil {
		return drive.Blob{}, err
	}
	return d.drive.Stat(ctx, name)
}

// List implements drive.Drive.
func (d *Drive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	if err := d.injectError(ctx, Call{Op: List, Name: prefix}); err != nil {
		return err
	}
	return d.drive.List(ctx, prefix, after, fn)
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	return d.change(ctx, Call{Op: Delete, Name: name}, func() error { return d.drive.Delete(ctx, name) })
}

// DeleteMany implements drive.BatchDeleter. The rule is applied to each name.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := d.Delete(ctx, name); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := d.injectError(ctx, Call{Op: Capacity}); err != nil {
		return drive.Capacity{}, err
	}
	return d.drive.Capacity(ctx)
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	return d.change(ctx, Call{Op: Replace, Name: name, Len: len(data)}, func() error {
		return d.drive.Replace(ctx, name, data)
	})
}

// Close implements drive.Drive. It bypasses the rule.
func (d *Drive) Close() error { return d.drive.Close() }

// writer applies the rule to Write and Commit.
type writer struct {
	drive.Writer
	d    *Drive
	ctx  context.Context // from Create, because Write takes no context
	name string
}

// Write implements drive.Writer.
func (w *writer) Write(p []byte) (int, error) {
	if err := w.d.injectError(w.ctx, Call{Op: Write, Name: w.name, Len: len(p)}); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	defer w.Abort()
	return w.d.change(ctx, Call{Op: Commit, Name: w.name}, func() error { return w.Writer.Commit(ctx) })
}
