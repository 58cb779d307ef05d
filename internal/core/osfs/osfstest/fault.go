package osfstest

import (
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Op names a call for Fault's rules.
type Op string

// A Rule of Fault decides what happens to a call before it reaches the file
// system below. It may be called concurrently.
type Rule func(Call) Outcome

// Call is one call on its way down. Off and Len are zero where they do not
// apply.
type Call struct {
	Op   Op
	Name string
	Off  int64
	Len  int
	// Creates says that an OpOpen has O_CREATE.
	Creates bool
}

// Outcome is what Fault does to a call. The zero Outcome lets it pass.
type Outcome struct {
	// Err is returned instead of calling down, after Short bytes of a write
	// have been passed on (a torn write).
	Err   error
	Short int
	// Late has a call that makes, moves or removes a name take place, and Err be
	// answered all the same, as after a lost reply of a file server.
	Late bool
	// Delay is waited before anything else.
	Delay time.Duration
	// FlipBit, where 1 or more, inverts bit FlipBit-1 of the bytes read.
	FlipBit int
	// Forget, with an Err of a sync, has every later sync through the same
	// open file do nothing and succeed, as kernels do that drop what they
	// could not write (fsyncgate).
	Forget bool
}

// The calls Fault asks its rule about.
const (
	OpOpen        Op = "open"
	OpRemove      Op = "remove"
	OpRemoveAll   Op = "removeall"
	OpRename      Op = "rename" // Name is the new one
	OpLink        Op = "link"   // Name is the new one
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

// Fault passes calls on to a file system below unless its rule says otherwise.
type Fault struct {
	fs    osfs.FS
	rule  atomic.Pointer[Rule]
	sleep func(time.Duration)
}

var (
	_ osfs.FS   = (*Fault)(nil)
	_ osfs.File = (*faultFile)(nil)
)

// NewFault decorates fsys. A nil rule lets everything pass.
func NewFault(fsys osfs.FS, rule Rule) *Fault {
	f := &Fault{fs: fsys, sleep: time.Sleep}
	f.SetRule(rule)
	return f
}

// SetRule replaces the rule for calls that begin from now on, those on open
// files too. It may be called at any time.
func (f *Fault) SetRule(rule Rule) { f.rule.Store(&rule) }

// SetSleep replaces time.Sleep for delays. It must be called before first use.
func (f *Fault) SetSleep(sleep func(time.Duration)) { f.sleep = sleep }

// before asks the rule and waits its delay.
func (f *Fault) before(c Call) Outcome {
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

// check is before for calls that pass or fail, no more.
func (f *Fault) check(op Op, name string) error { return f.before(Call{Op: op, Name: name}).Err }

// change is a call that changes names.
func (f *Fault) change(op Op, name string, call func() error) error {
	o := f.before(Call{Op: op, Name: name})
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
	if err := f.before(Call{Op: OpOpen, Name: name, Creates: flag&os.O_CREATE != 0}).Err; err != nil {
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
	return f.change(OpRemove, name, func() error { return f.fs.Remove(name) })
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
	return f.change(OpRename, to, func() error { return f.fs.Rename(from, to) })
}

// Link implements osfs.FS.
func (f *Fault) Link(from, to string) error {
	return f.change(OpLink, to, func() error { return f.fs.Link(from, to) })
}

// MkdirAll implements osfs.FS.
func (f *Fault) MkdirAll(name string, perm fs.FileMode) error {
	return f.change(OpMkdirAll, name, func() error { return f.fs.MkdirAll(name, perm) })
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

// faultFile asks the rule about calls on an open file.
type faultFile struct {
	osfs.File
	fault  *Fault
	forgot atomic.Bool // syncs do nothing: see Outcome.Forget
}

func (f *faultFile) check(op Op, off, n int64) error {
	return f.fault.before(Call{Op: op, Name: f.Name(), Off: off, Len: int(n)}).Err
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
	o := f.fault.before(Call{Op: OpRead, Name: f.Name(), Off: off, Len: len(p)})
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
	o := f.fault.before(Call{Op: OpWrite, Name: f.Name(), Off: off, Len: len(p)})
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
	o := f.fault.before(Call{Op: OpSync, Name: f.Name()})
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

// Close implements osfs.File. The file below is closed whatever the rule says.
func (f *faultFile) Close() error {
	err := f.check(OpClose, 0, 0)
	if closeErr := f.File.Close(); closeErr != nil {
		return closeErr
	}
	return err
}
