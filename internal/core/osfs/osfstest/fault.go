package osfstest

import (
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Op identifies the kind of a Call.
type Op string

// A Rule decides which fault, if any, to inject into a call. It runs before the wrapped file system is
// called, and may be called concurrently.
type Rule func(Call) Outcome

// Call describes an intercepted call. Off and Len are in bytes, and zero if they do not apply.
type Call struct {
	Op   Op
	Name string
	Off  int64
	Len  int
	// Creates is set for an OpOpen with O_CREATE.
	Creates bool
}

// Outcome is the fault to inject into a call. The zero Outcome injects none.
type Outcome struct {
	// Err, if set, is returned instead of making the call. A write first stores its leading Short bytes, which
	// simulates a torn write.
	Err   error
	Short int
	// Late makes Remove, Rename, Link or MkdirAll take effect and still return Err, as when the reply of a file
	// server is lost. Other calls ignore it.
	Late bool
	// Delay is the time to sleep before the call proceeds or fails.
	Delay time.Duration
	// FlipBit, if positive, inverts bit FlipBit-1 of the bytes read.
	FlipBit int
	// Forget applies to a sync that fails with Err. Every later sync of the same open file then succeeds without
	// doing anything, as on kernels that drop the dirty pages that they could not write ("fsyncgate").
	Forget bool
}

// The calls that Fault intercepts.
const (
	OpOpen        Op = "open"
	OpRemove      Op = "remove"
	OpRemoveAll   Op = "removeall"
	OpRename      Op = "rename" // Call.Name is the new name
	OpLink        Op = "link"   // Call.Name is the new name
	OpMkdirAll    Op = "mkdirall"
	OpStat        Op = "stat"
	OpReadDir     Op = "readdir"
	OpSyncDir     Op = "syncdir"
	OpLock        Op = "lock"
	OpStatFS      Op = "statfs"
	OpRead        Op = "read"
	OpWrite       Op = "write"
	OpTruncate    Op = "truncate"
	OpSync        Op = "sync" // Sync and SyncData
	OpSyncRange   Op = "syncrange"
	OpPreallocate Op = "preallocate"
	OpClose       Op = "close"
)

// Fault wraps a file system and injects the faults that its Rule selects. It is safe for concurrent use.
type Fault struct {
	fs    osfs.FS
	rule  atomic.Pointer[Rule]
	sleep func(time.Duration)
}

var (
	_ osfs.FS   = (*Fault)(nil)
	_ osfs.File = (*faultFile)(nil)
)

// NewFault wraps fsys. A nil rule injects no faults.
func NewFault(fsys osfs.FS, rule Rule) *Fault {
	f := &Fault{fs: fsys, sleep: time.Sleep}
	f.SetRule(rule)
	return f
}

// SetRule replaces the rule for all later calls, including those on files that are already open. It may be
// called at any time.
func (f *Fault) SetRule(rule Rule) { f.rule.Store(&rule) }

// SetSleep replaces time.Sleep for delays. It must be called before first use.
func (f *Fault) SetSleep(sleep func(time.Duration)) { f.sleep = sleep }

// intercept evaluates the rule for c, and sleeps for the outcome's delay.
func (f *Fault) intercept(c Call) Outcome {
	rule := *f.rule.Load()
	if rule == nil {
		return Outcome{}
	}
	o := rule(c)
	if o.Delay > 0 {
		f.sleep(o.Delay)
	}
	o.Err = pathError(string(c.Op), c.Name, o.Err)
	return o
}

// check intercepts a call that can only proceed or fail, and returns the injected error.
func (f *Fault) check(op Op, name string) error { return f.intercept(Call{Op: op, Name: name}).Err }

// changeNamespace intercepts and runs a call that supports Outcome.Late.
func (f *Fault) changeNamespace(op Op, name string, call func() error) error {
	o := f.intercept(Call{Op: op, Name: name})
	if o.Err != nil && !o.Late {
		return o.Err
	}
	if err := call(); err != nil {
		return err
	}
	return o.Err
}

// OpenFile implements osfs.FS.
func (f *Fault) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	if err := f.intercept(Call{Op: OpOpen, Name: name, Creates: flag&os.O_CREATE != 0}).Err; err != nil {
		return nil, err
	}
	file, err := f.fs.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return &faultFile{File: file, fault: f}, nil
}

// Remove implements osfs.FS.
func (f *Fault) Remove(name string) error {
	return f.changeNamespace(OpRemove, name, func() error { return f.fs.Remove(name) })
}

// RemoveAll implements osfs.FS.
func (f *Fault) RemoveAll(name string) error {
	if err := f.check(OpRemoveAll, name); err != nil {
		return err
	}
	return f.fs.RemoveAll(name)
}

// Rename implements osfs.FS.
func (f *Fault) Rename(from, to string) error {
	return f.changeNamespace(OpRename, to, func() error { return f.fs.Rename(from, to) })
}

// Link implements osfs.FS.
func (f *Fault) Link(from, to string) error {
	return f.changeNamespace(OpLink, to, func() error { return f.fs.Link(from, to) })
}

// MkdirAll implements osfs.FS.
func (f *Fault) MkdirAll(name string, perm fs.FileMode) error {
	return f.changeNamespace(OpMkdirAll, name, func() error { return f.fs.MkdirAll(name, perm) })
}

// Stat implements osfs.FS.
func (f *Fault) Stat(name string) (fs.FileInfo, error) {
	if err := f.check(OpStat, name); err != nil {
		return nil, err
	}
	return f.fs.Stat(name)
}

// ReadDir implements osfs.FS.
func (f *Fault) ReadDir(name string) ([]string, error) {
	if err := f.check(OpReadDir, name); err != nil {
		return nil, err
	}
	return f.fs.ReadDir(name)
}

// SyncDir implements osfs.FS.
func (f *Fault) SyncDir(name string) error {
	if err := f.check(OpSyncDir, name); err != nil {
		return err
	}
	return f.fs.SyncDir(name)
}

// Lock implements osfs.FS.
func (f *Fault) Lock(name string) (io.Closer, error) {
	if err := f.check(OpLock, name); err != nil {
		return nil, err
	}
	return f.fs.Lock(name)
}

// StatFS implements osfs.FS.
func (f *Fault) StatFS(name string) (osfs.Capacity, error) {
	if err := f.check(OpStatFS, name); err != nil {
		return osfs.Capacity{}, err
	}
	return f.fs.StatFS(name)
}

// faultFile injects faults into the calls on an open file.
type faultFile struct {
	osfs.File
	fault  *Fault
	forgot atomic.Bool // syncs do nothing: see Outcome.Forget
}

func (f *faultFile) check(op Op, off, n int64) error {
	return f.fault.intercept(Call{Op: op, Name: f.Name(), Off: off, Len: int(n)}).Err
}

// Read implements osfs.File. The rule sees no offset.
func (f *faultFile) Read(p []byte) (int, error) {
	return f.read(p, 0, func() (int, error) { return f.File.Read(p) })
}

// ReadAt implements osfs.File.
func (f *faultFile) ReadAt(p []byte, off int64) (int, error) {
	return f.read(p, off, func() (int, error) { return f.File.ReadAt(p, off) })
}

func (f *faultFile) read(p []byte, off int64, call func() (int, error)) (int, error) {
	o := f.fault.intercept(Call{Op: OpRead, Name: f.Name(), Off: off, Len: len(p)})
	if o.Err != nil {
		return 0, o.Err
	}
	n, err := call()
	if bit := o.FlipBit - 1; bit >= 0 && bit/8 < n {
		p[bit/8] ^= 1 << (bit % 8)
	}
	return n, err
}

// Write implements osfs.File. The rule sees no offset.
func (f *faultFile) Write(p []byte) (int, error) { return f.write(p, 0, f.File.Write) }

// WriteAt implements osfs.File.
func (f *faultFile) WriteAt(p []byte, off int64) (int, error) {
	return f.write(p, off, func(p []byte) (int, error) { return f.File.WriteAt(p, off) })
}

func (f *faultFile) write(p []byte, off int64, call func([]byte) (int, error)) (int, error) {
	o := f.fault.intercept(Call{Op: OpWrite, Name: f.Name(), Off: off, Len: len(p)})
	if o.Err == nil {
		return call(p)
	}
	if short := min(o.Short, len(p)); short > 0 {
		n, err := call(p[:short])
		if err != nil {
			return n, err
		}
		return n, o.Err
	}
	return 0, o.Err
}

// Truncate implements osfs.File.
func (f *faultFile) Truncate(size int64) error {
	if err := f.check(OpTruncate, size, 0); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

// Sync implements osfs.File.
func (f *faultFile) Sync() error { return f.sync(f.File.Sync) }

// SyncData implements osfs.File.
func (f *faultFile) SyncData() error { return f.sync(f.File.SyncData) }

func (f *faultFile) sync(call func() error) error {
	o := f.fault.intercept(Call{Op: OpSync, Name: f.Name()})
	if o.Err != nil && o.Forget {
		f.forgot.Store(true)
	}
	if o.Err != nil || f.forgot.Load() {
		return o.Err
	}
	return call()
}

// SyncRange implements osfs.File.
func (f *faultFile) SyncRange(off, n int64) error {
	if err := f.check(OpSyncRange, off, n); err != nil {
		return err
	}
	return f.File.SyncRange(off, n)
}

// Preallocate implements osfs.File.
func (f *faultFile) Preallocate(off, n int64) error {
	if err := f.check(OpPreallocate, off, n); err != nil {
		return err
	}
	return f.File.Preallocate(off, n)
}

// Stat implements osfs.File.
func (f *faultFile) Stat() (fs.FileInfo, error) {
	if err := f.check(OpStat, 0, 0); err != nil {
		return nil, err
	}
	return f.File.Stat()
}

// Close implements osfs.File. It closes the wrapped file even if the rule injects an error.
func (f *faultFile) Close() error {
	err := f.check(OpClose, 0, 0)
	if closeErr := f.File.Close(); closeErr != nil {
		return closeErr
	}
	return err
}
