// Package dir is a drive in a directory of a local disk or of a NAS mount.
//
// It owns: the layout of the directory, the drive's identity file, how blobs
// are written, and the open descriptors. It must not know what is in the blobs.
//
// Layout: a blob is the file of its name below the root. Names of blobs have no
// part that starts with a dot; .strake holds what is not a blob: drive (the
// identity), owner (the store it belongs to), attachment (whether it was detached
// cleanly), lock (held while open), tmp (blobs being written, emptied at Open).
// drive and owner have second copies: see package ditto.
//
// A directory on a NAS without locks can be taken over by another store, or another
// copy of this one, while it is open: every deletion and replacement asks owner
// first, commits every few seconds.
//
// Locks: attachment.mu is held while the mark is written, by those who are about
// to write; no other is taken under it. Drive.mu guards descriptors and commits in
// progress and is never held during I/O; writer.mu comes before it. Goroutines: a
// writer has at most one, writing a buffer out; Commit, Abort and Close wait for it.
package dir

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const (
	privateDir = ".strake"
	markFile   = "attachment"
	lockFile   = "lock"
	tempDir    = "tmp"
)

// WriteMode is how blobs reach the disk.
type WriteMode int

// The modes.
const (
	// WriteDirect bypasses the page cache with O_DIRECT, or is WriteBuffered
	// where the file system refuses that. Its speed and its cost in CPU do not
	// depend on how much free memory the host has at hand.
	WriteDirect WriteMode = iota
	// WriteBuffered goes through the page cache, starting write-out early so
	// that the final fdatasync is short.
	WriteBuffered
)

// Defaults of Options.
const (
	DefaultReserve   = 256 << 20 // bytes
	DefaultOpenFiles = 256
	DefaultBuffer    = 2 << 20   // bytes
	LeastBuffer      = 256 << 10 // bytes, where memory is short
)

// Options say which directory, and how.
type Options struct {
	FS   osfs.FS // nil: osfs.OS
	Path string
	// Expect is the id the directory must have; zero: any.
	Expect fsapi.DriveID
	// Role is what it must be for; "": a drive.
	Role identity.Role
	// Owner is the store that it must belong to, and belongs to from now on if it
	// belongs to none; nil: any. TakeOver: whichever it belongs to.
	Owner    *identity.Owner
	TakeOver bool
	// Claiming is asked before Owner is written there; nil: nobody is.
	Claiming identity.ClaimHook
	// ReadOnly opens a place that another process writes to: it must belong to
	// Owner already, nothing in it is changed, and what would fails with
	// fsapi.ReadOnly.
	ReadOnly bool
	// Name, Tier, Domain and Disk go into Info.
	Name, Tier, Domain, Disk string
	// Spindown goes there, too.
	Spindown bool
	// Reserve is bytes of the file system that blobs must leave free; zero:
	// DefaultReserve; negative: none. Replace may use them.
	Reserve int64
	// Quota is bytes of blobs; 0: no bound but the file system's. Replace may exceed it.
	Quota int64
	Write WriteMode
	// OpenFiles bounds the descriptors kept open for reading, besides those in
	// use at the moment; zero: DefaultOpenFiles.
	OpenFiles int
	// Buffer is bytes of each of the two buffers of a writer that copies, rounded up to
	// osfs.DirectAlign; zero: DefaultBuffer. Up to 8 free ones are kept.
	Buffer int
	// Clock says since when what was written is at risk; nil: the machine's, as
	// times of blobs are the file system's.
	Clock clock.Clock
}

func (o *Options) fill() {
	if o.FS == nil {
		o.FS = osfs.OS{}
	}
	o.Reserve = cmp.Or(o.Reserve, DefaultReserve)
	o.OpenFiles = cmp.Or(o.OpenFiles, DefaultOpenFiles)
	o.Buffer = cmp.Or(o.Buffer, DefaultBuffer)
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Buffer = roundUp(o.Buffer)
	o.Reserve = max(o.Reserve, 0)
}

func roundUp(n int) int { return (n + osfs.DirectAlign - 1) / osfs.DirectAlign * osfs.DirectAlign }

// Drive is a directory that is open as a drive. Safe for concurrent use.
type Drive struct {
	opts    Options
	fs      osfs.FS
	info    drive.Info
	lock    io.Closer // nil where the file system has no locks
	direct  bool
	links   atomic.Bool // hard links work, as far as is known
	temps   atomic.Uint64
	buffers chan []byte // free buffers of opts.Buffer bytes
	handles handles
	claimed *identity.Ownership // nil: whoever's it is

	checking sync.Mutex // held by CheckRecords
	damage   ditto.Log

	priority commitPriority
	attached attachment
	used     *drive.Usage // bytes of blobs, and of those being written; counted where there is a quota

	measuring sync.Mutex // held by a writer that needs more room; before mu

	mu sync.Mutex
	// All below is guarded by mu.
	closed  bool
	calls   int                // running
	idle    chan struct{}      // closed when closed and no calls run
	commits map[string]*commit // running, by blob
	lost    map[string]bool    // hidden until the next Open: neither made durable nor removed
	synced  map[string]bool    // directories whose names are durable
	writers map[*writer]struct{}
}

var (
	_ drive.Drive         = (*Drive)(nil)
	_ drive.BatchDeleter  = (*Drive)(nil)
	_ drive.OwnerChecker  = (*Drive)(nil)
	_ drive.RecordChecker = (*Drive)(nil)
)

// Open opens the drive in a directory that Init made one. fsapi.NotExist: there
// is none; fsapi.Stale: it is another one than expected; fsapi.Busy: a process
// has it open; fsapi.Corrupt: its identity is damaged.
func Open(o Options) (*Drive, error) {
	o.fill()
	if err := o.opening().RestoreIdentity(recordsOf(o.FS, o.Path), o.Expect); err != nil {
		return nil, err
	}
	id, err := ReadIdentity(o.FS, o.Path)
	if err != nil {
		return nil, err
	}
	if o.Expect != 0 && o.Expect != id.ID {
		return nil, fsapi.Errorf(fsapi.Stale, "%s holds drive %s, not %s: another disk is mounted there", o.Path, id.ID, o.Expect)
	}
	if err := id.CheckRole(o.Role, o.Path); err != nil {
		return nil, err
	}
	d := &Drive{
		opts: o, fs: o.FS,
		info: drive.Info{ID: id.ID, Name: o.Name, Kind: "dir", Where: o.Path, Tier: o.Tier, Domain: o.Domain, Disk: o.Disk, Spindown: o.Spindown},

		buffers: make(chan []byte, 8), idle: make(chan struct{}),
		handles: newHandles(o.OpenFiles),
		commits: map[string]*commit{}, lost: map[string]bool{}, synced: map[string]bool{}, writers: map[*writer]struct{}{},
	}
	d.links.Store(true)
	d.used = drive.NewUsage(o.Clock, d.listCounted)
	if o.ReadOnly {
		if err := d.claim(); err != nil {
			return nil, err
		}
		if err := d.countUsed(); err != nil {
			return nil, err
		}
		return d, nil
	}
	if err := d.takeLock(); err != nil {
		return nil, err
	}
	if err = d.claim(); err == nil { // the temporary files of a refused drive are another server's
		err = errors.Join(d.clearTemps(), d.loadMark())
	}
	if err != nil {
		return nil, errors.Join(err, d.unlock())
	}
	d.claimed = identity.NewOwnership(d.opts.Owner, o.Path, o.Clock.Now, func(context.Context) (identity.Owner, error) { return d.owner() })
	d.direct = o.Write == WriteDirect && d.probeDirect()
	if err := d.countUsed(); err != nil {
		return nil, errors.Join(err, d.unlock())
	}
	return d, nil
}

func (d *Drive) takeLock() error {
	lock, err := d.fs.Lock(path.Join(d.opts.Path, privateDir, lockFile))
	switch {
	case err == nil:
		d.lock = lock
	case errors.Is(err, syscall.EWOULDBLOCK):
		return fsapi.Errorf(fsapi.Busy, "drive %s in %s is in use by another process", d.info.ID, d.opts.Path)
	case osfs.Lockless(err):
	default:
		return d.fail(err, "lock", "")
	}
	return nil
}

// Locked reports whether the drive in a directory is open for writing, as far as its file system
// has locks. It takes the lock for a moment.
func Locked(fsys osfs.FS, root string) bool {
	lock, err := fsys.Lock(path.Join(root, privateDir, lockFile))
	if err == nil {
		_ = lock.Close() // nothing was written
	}
	return errors.Is(err, syscall.EWOULDBLOCK)
}

func (d *Drive) unlock() error {
	if d.lock == nil {
		return nil
	}
	return d.lock.Close()
}

// clearTemps removes what a crash left of blobs never committed.
func (d *Drive) clearTemps() error {
	tmp := path.Join(d.opts.Path, privateDir, tempDir)
	if err := d.fs.MkdirAll(tmp, 0o700); err != nil {
		return d.fail(err, "open", "")
	}
	names, err := d.fs.ReadDir(tmp)
	if err != nil {
		return d.fail(err, "open", "")
	}
	for _, name := range names {
		if osfs.Leftover(name) {
			continue
		}
		if err := osfs.RemoveSeen(d.fs, path.Join(tmp, name)); err != nil {
			return d.fail(err, "remove what a crash left of", name)
		}
	}
	return nil
}

// probeDirect writes a little with O_DIRECT: some file systems refuse the open,
// some the write.
func (d *Drive) probeDirect() bool {
	name := d.tempName()
	f, err := d.fs.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL|osfs.DirectIO, 0o600)
	if err != nil {
		return false
	}
	_, err = f.Write(osfs.DirectBuffer(osfs.DirectAlign))
	err = errors.Join(err, f.Close(), d.fs.Remove(name))
	return err == nil
}

func (d *Drive) tempName() string {
	var digits [16]byte
	n := d.temps.Add(1)
	for i := range digits {
		digits[i] = "0123456789abcdef"[n>>(60-4*i)&15]
	}
	return path.Join(d.opts.Path, privateDir, tempDir, string(digits[:]))
}

// enter begins a call unless the drive is closed or ctx has ended; leave ends
// it.
func (d *Drive) enter(ctx context.Context, verb, name string) error {
	if err := ctx.Err(); err != nil {
		return d.fail(err, verb, name)
	}
	if err := d.claimed.TakeoverError(); err != nil {
		return d.fail(err, verb, name)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return fsapi.Errorf(fsapi.Closed, "drive %s: %s: the drive is closed", d.info.Label(), drive.DescribeCall(verb, name))
	}
	d.calls++
	return nil
}

func (d *Drive) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls--
	if d.closed && d.calls == 0 {
		close(d.idle)
	}
}

// enterBlob is enter for a call that names a blob.
func (d *Drive) enterBlob(ctx context.Context, verb, name string) error {
	if err := drive.CheckName(name); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "drive "+d.info.Label()+": "+verb)
	}
	return d.enter(ctx, verb, name)
}

// enterWrite is enterBlob for a call that changes something.
func (d *Drive) enterWrite(ctx context.Context, verb, name string) error {
	if err := d.writable(verb, name); err != nil {
		return err
	}
	return d.enterBlob(ctx, verb, name)
}

// claimAge is how old what is known of the owner may be where a blob is added; of
// what removes or replaces one, nothing may be old. What another store does not
// know it leaves alone for longer.
const claimAge = 5 * time.Second

// ours refuses a change of a directory that was taken over (D7).
func (d *Drive) ours(ctx context.Context, age time.Duration, verb, name string) error {
	err := d.claimed.Verify(ctx, age)
	if err == nil {
		return nil
	}
	return d.fail(err, verb, name)
}

// CheckOwner implements drive.OwnerChecker.
func (d *Drive) CheckOwner(ctx context.Context) error {
	return d.ours(ctx, 0, "read the drive's owner", "")
}

func (d *Drive) writable(verb, name string) error {
	if d.opts.ReadOnly {
		return fsapi.Errorf(fsapi.ReadOnly, "drive %s: %s: it is open read-only here", d.info.Label(), drive.DescribeCall(verb, name))
	}
	return nil
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.info }

// Direct says whether blobs are written with O_DIRECT.
func (d *Drive) Direct() bool { return d.direct }

// fail gives an error of the file system its kind and names drive and blob.
func (d *Drive) fail(err error, verb, name string) error {
	kind := kindOf(err)
	if kind == fsapi.NotExist {
		if err := d.here(verb, name); err != nil {
			return err
		}
	}
	if kind == fsapi.NotExist && name != "" {
		return fsapi.Errorf(kind, "drive %s: %s: no such blob", d.info.Label(), drive.DescribeCall(verb, name))
	}
	return fsapi.Errorf(kind, "drive %s: %s: %w", d.info.Label(), drive.DescribeCall(verb, name), err)
}

// here says whether the directory still holds this drive. A disk that was taken
// away leaves an empty mount point, where no blob is, and all of them are well.
// What keeps the identity from being read has its own kind.
func (d *Drive) here(verb, name string) error {
	if err := d.mounted(); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "drive %s: %s: %w", d.info.Label(), drive.DescribeCall(verb, name), err)
	}
	return nil
}

// mounted is here for callers that name the drive themselves.
func (d *Drive) mounted() error {
	id, err := ReadIdentity(d.fs, d.opts.Path)
	switch {
	case err == nil && id.ID != d.info.ID:
		return fsapi.Errorf(fsapi.NoDevice, "%s holds drive %s now: another disk is mounted there", d.opts.Path, id.ID)
	case errors.Is(err, fsapi.NotExist), errors.Is(err, fsapi.Corrupt):
		return fsapi.Errorf(fsapi.NoDevice, "%v", err) // not wrapped: no blob is missing
	}
	return err
}

// owner reads whose the drive is. A new disk at the same path belongs to the same
// store: without the look at the identity its blobs would be deleted as this drive's.
func (d *Drive) owner() (identity.Owner, error) {
	if err := d.mounted(); err != nil {
		return identity.Owner{}, err
	}
	return parseOwner(recordsOf(d.fs, d.opts.Path).Owner.LoadFirst(), d.opts.Path)
}

// kindOf is the kind of an error of osfs.
func kindOf(err error) fsapi.Kind {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return fsapi.NotExist
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fsapi.NoSpace
	case errors.Is(err, syscall.ETIMEDOUT):
		return fsapi.TimedOut
	}
	return cmp.Or(fsapi.KindOf(err), fsapi.IO)
}

func (d *Drive) file(name string) string { return path.Join(d.opts.Path, name) }

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := d.enter(ctx, "measure", ""); err != nil {
		return drive.Capacity{}, err
	}
	defer d.leave()
	return d.capacity(d.bounds(ctx))
}

// bounds are what writes keep to: some more than others.
type bounds struct {
	keep  func(total int64) int64 // bytes that are to stay free on a file system of that size
	quota int64                   // bytes of blobs; 0: any
}

func (d *Drive) bounds(ctx context.Context) bounds {
	b := bounds{keep: func(total int64) int64 { return drive.EffectiveReserve(ctx, d.opts.Reserve, total) }}
	if d.opts.Quota > 0 {
		b.quota = drive.EffectiveQuota(ctx, d.opts.Quota)
	}
	return b
}

func (d *Drive) capacity(b bounds) (drive.Capacity, error) {
	if err := d.here("measure", ""); err != nil {
		return drive.Capacity{}, err
	}
	c, err := d.fs.StatFS(d.opts.Path)
	if err != nil {
		return drive.Capacity{}, fsapi.Errorf(fsapi.IO, "drive %s: measure: %w", d.info.Label(), err)
	}
	free := max(c.Avail-b.keep(c.Total), 0)
	out := drive.Capacity{Total: c.Total, Used: c.Total - c.Free, Avail: free, Free: free}
	if b.quota > 0 {
		used, err := d.used.Measure(context.Background())
		if err != nil {
			return drive.Capacity{}, err
		}
		out = d.withinQuota(c.Total, free, b.quota, used+usedByOthers(d))
	}
	out.Scratch = drive.ScratchBytes(d.opts.Reserve, c.Total)
	return out, nil
}

// Close implements drive.Drive. It waits for running calls.
func (d *Drive) Close() error {
	d.used.Close()
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return nil
	}
	d.closed = true
	if d.calls == 0 {
		close(d.idle)
	}
	d.mu.Unlock()
	<-d.idle
	d.mu.Lock()
	writers := slices.Collect(maps.Keys(d.writers))
	d.mu.Unlock()
	for _, w := range writers {
		w.Abort()
	}
	if !d.opts.ReadOnly && d.claimed.Verify(context.Background(), 0) == nil && d.mounted() == nil {
		d.detach()
	}
	d.handles.closeAll()
	err := d.unlock()
	if err != nil {
		return d.fail(err, "close", "")
	}
	return nil
}
