// Package dir implements drive.Drive on a directory of a local disk or a NAS mount.
//
// It owns: the layout of the directory, the drive's identity file, how blobs are written, and the open file
// descriptors. It must not know the content of blobs.
//
// # Layout
//
// A blob's name is its path below the root. No component of a name starts with a dot, which leaves .strake free:
//
//	.strake/drive        the drive's identity, with a second copy (see package ditto)
//	.strake/owner        the store that owns the drive, with a second copy
//	.strake/attachment   the dirty mark, which reveals an unclean shutdown
//	.strake/lock         locked while the drive is open for writing
//	.strake/probe        known bytes for probes, only where the identity is too small to have a block of its own
//	.strake/tmp/         uncommitted blobs; emptied by Open
//
// # Durability
//
// A blob is written to a temporary file, synced, and linked to its name. It stays hidden from readers until its
// directory has been synced too.
//
// # Life cycle
//
// After an error, a probe reads the drive's identity past the caches. If that fails too, the error is an outage, and the drive is
// released: it holds no descriptor and no lock, so that its disk can be unmounted and mounted again. The first call that finds the
// same identity and owner there opens it anew, and treats it as after a crash. A read counts as damage only if it fails again on a
// newly opened file, between two probes that succeed.
//
// # Fencing
//
// On a NAS without locks, another store or a copy of this one can take over an open drive. Every deletion and
// replacement therefore rereads the owner record first, and commits do so every few seconds.
//
// # Concurrency
//
// The lock order is writer.mu, Drive.measureMu, Drive.sessionMu, Drive.recordsMu, Drive.mu. Drive.mu is never held during I/O.
// attachment.mu is held while the mark is written, and no other lock is acquired under it. A writer has at most one background
// write, for which Commit, Abort and Close wait.
package dir

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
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
	probeFile  = "probe"
	tempDir    = "tmp"
)

// WriteMode selects how blobs are written.
type WriteMode int

// The write modes.
const (
	// WriteDirect bypasses the page cache with O_DIRECT, so that throughput and CPU cost do not depend on the
	// host's free memory. It falls back to WriteBuffered if the file system refuses O_DIRECT.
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
	LeastBuffer      = 256 << 10 // bytes; for hosts with little memory
)

// Options configures Open. Only Path is required.
type Options struct {
	FS   osfs.FS // nil: osfs.OS
	Path string
	// Expect is the ID that the drive must have. Zero accepts any.
	Expect fsapi.DriveID
	// Role is the role that the identity record must have. Empty means an ordinary drive.
	Role identity.Role
	// Owner is the store that must own the drive, and that claims it if it has no owner. Nil skips the check.
	// With TakeOver, the store claims the drive even from another owner.
	Owner    *identity.Owner
	TakeOver bool
	// Claiming, if not nil, is called before the owner record is written.
	Claiming identity.ClaimHook
	// ReadOnly opens a drive that another process writes to. Owner must already own it. Nothing is modified,
	// and calls that would do so return fsapi.ReadOnly.
	ReadOnly bool
	// Name, Tier, Domain, Disk and Spindown are reported by Info.
	Name, Tier, Domain, Disk string
	Spindown                 bool
	// Reserve is the number of bytes that new blobs must leave free on the file system. Zero means
	// DefaultReserve, and a negative value none. Replace may use the reserve.
	Reserve int64
	// Quota limits the total size of blobs in bytes. Zero means no limit. Replace may exceed it.
	Quota int64
	Write WriteMode
	// OpenFiles limits the cache of read descriptors, not counting those in use. Zero means DefaultOpenFiles. All drives
	// together cache at most a quarter of osfs.OpenFileLimit.
	OpenFiles int
	// Buffer is the size in bytes of each of a writer's two copy buffers, rounded up to osfs.DirectAlign. Zero
	// means DefaultBuffer. Up to 8 idle buffers are pooled.
	Buffer int
	// Clock dates the dirty mark. Nil means the real clock, which matches the file system's times of blobs.
	Clock clock.Clock
	// OnReopen, if not nil, is called when the drive has been opened anew after an outage. UncleanSince then says which writes the
	// disk may have lost. It must not wait for a call of the drive.
	OnReopen func(*Drive)
}

func (o *Options) setDefaults() {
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
	opts        Options
	fs          osfs.FS
	info        drive.Info
	identity    Identity
	knownTraits atomic.Pointer[device.Traits] // see traits
	direct      atomic.Bool
	beside      atomic.Bool // see besidePrefix
	ownPrefix   string      // besidePrefix, and a random part
	links       atomic.Bool // false once the file system has refused a hard link
	temps       atomic.Uint64
	buffers     chan []byte         // free buffers of opts.Buffer bytes
	ownership   *identity.Ownership // nil if ownership is not checked

	sessionMu sync.Mutex              // held while a session begins or ends
	session   atomic.Pointer[session] // nil while the drive is released

	hasProbeFile   atomic.Bool
	turnedReadOnly atomic.Bool // see Released

	recordsMu sync.Mutex // held while a record or the probe file is repaired
	damage    ditto.Log

	priority commitPriority
	attached attachment
	used     *drive.Usage // bytes of committed and uncommitted blobs; measured only with a quota

	measureMu sync.Mutex // serializes the refills of space budgets

	mu sync.Mutex
	// All below is guarded by mu.
	closed   bool
	calls    int                // number of running calls
	idle     chan struct{}      // closed when the last call ends after Close
	changes  map[string]*change // running changes, by blob name
	unsynced map[string]bool    // names that could be neither synced nor removed; hidden until the next session
	synced   map[string]bool    // directories whose names are durable
	writers  map[*writer]struct{}
}

var (
	_ drive.Drive         = (*Drive)(nil)
	_ drive.BatchDeleter  = (*Drive)(nil)
	_ drive.OwnerChecker  = (*Drive)(nil)
	_ drive.RecordChecker = (*Drive)(nil)
)

// Open opens a drive that Init has created. It returns fsapi.NotExist if the directory holds no drive,
// fsapi.Stale if it holds another than o.Expect, fsapi.Busy if another process has it open, fsapi.NoDevice if a
// branch of its union mount is missing, and fsapi.Corrupt if its identity is damaged. On a read-only disk, the drive
// opens released, and serves reads.
func Open(o Options) (*Drive, error) {
	o.setDefaults()
	var traits *device.Traits
	if !o.ReadOnly { // first, or the records on a missing branch would be repaired on another
		traits = new(device.TraitsOf(o.Path))
		if err := checkUnion(traits, false); err != nil {
			return nil, err
		}
	}
	if err := o.restoreOnTakeOver(); err != nil {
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
		opts: o, fs: o.FS, identity: id,
		info: drive.Info{
			ID: id.ID, Name: o.Name, Kind: "dir", Where: o.Path, Tier: o.Tier, Domain: o.Domain, Disk: o.Disk, Spindown: o.Spindown,
		},

		buffers: make(chan []byte, 8), idle: make(chan struct{}),
		ownPrefix: besidePrefix + rand.Text()[:8],
		changes:   map[string]*change{}, unsynced: map[string]bool{}, synced: map[string]bool{}, writers: map[*writer]struct{}{},
	}
	d.links.Store(true)
	d.knownTraits.Store(traits)
	d.used = drive.NewUsage(o.Clock, d.listCounted)
	if err := d.open(); err != nil {
		return nil, err
	}
	if err := d.countUsed(); err != nil {
		d.release(d.session.Load())
		return nil, err
	}
	return d, nil
}

func (d *Drive) open() error {
	if d.opts.ReadOnly {
		d.session.Store(d.newSession(nil))
		d.hasProbeFile.Store(osfs.Exists(d.fs, d.private(probeFile)))
		return d.claim()
	}
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	admit := func() error {
		if err := d.claim(); err != nil {
			return err
		}
		d.ownership = identity.NewOwnership(d.opts.Owner, d.opts.Path, d.opts.Clock.Now,
			func(context.Context) (identity.Owner, error) { return d.readOwner() })
		return d.loadMark()
	}
	err := d.beginSession(admit)
	if errors.Is(err, syscall.EROFS) { // as if the disk had turned read-only while it was open: see resume
		d.turnedReadOnly.Store(true)
		d.hasProbeFile.Store(osfs.Exists(d.fs, d.private(probeFile)))
		return admit()
	}
	return err
}

// enter registers a call, so that Close waits for the matching leave. It fails if ctx is done, or if the drive
// is closed, absent or known to have been taken over. With write, it also fails unless the drive can be written.
func (d *Drive) enter(ctx context.Context, write bool, verb, name string) error {
	if write && d.opts.ReadOnly {
		return fsapi.Errorf(fsapi.ReadOnly, "drive %s: %s: it is open read-only here", d.info.Label(), drive.DescribeCall(verb, name))
	}
	if err := cmp.Or(ctx.Err(), d.ownership.TakeoverError()); err != nil {
		return d.describe(err, verb, name)
	}
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return fsapi.Errorf(fsapi.Closed, "drive %s: %s: the drive is closed", d.info.Label(), drive.DescribeCall(verb, name))
	}
	d.calls++
	d.mu.Unlock()
	err := d.resume(ctx, write)
	if err != nil {
		d.leave()
	}
	return d.describe(err, verb, name)
}

// The values of the parameter write of enter.
const reading, writing = false, true

func (d *Drive) leave() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls--
	if d.closed && d.calls == 0 {
		close(d.idle)
	}
}

// enterBlob validates a blob's name and calls enter.
func (d *Drive) enterBlob(ctx context.Context, write bool, verb, name string) error {
	if err := drive.CheckName(name); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "drive "+d.info.Label()+": "+verb)
	}
	return d.enter(ctx, write, verb, name)
}

// commitOwnerAge is the maximum age of the ownership check on which a commit relies. A late commit only adds a
// blob that the new owner does not know, and that it leaves alone for longer than this. Deletions and
// replacements destroy data, and always check afresh.
const commitOwnerAge = 5 * time.Second

// verifyOwner fails if the drive has been taken over (D7). It may reuse a check that is younger than age.
func (d *Drive) verifyOwner(ctx context.Context, age time.Duration, verb, name string) error {
	err := d.ownership.Verify(ctx, age)
	if err == nil {
		return nil
	}
	return d.wrapError(cmp.Or(d.checkMounted(), err), verb, name)
}

// CheckOwner implements drive.OwnerChecker.
func (d *Drive) CheckOwner(ctx context.Context) error {
	return d.verifyOwner(ctx, 0, "read the drive's owner", "")
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.info }

// Direct reports whether blobs are written with O_DIRECT.
func (d *Drive) Direct() bool { return d.direct.Load() }

// readOwner reads the owner record after checking the drive's identity. A replacement disk at the same path has
// the same owner, so without that check its blobs could be deleted as if they were this drive's.
func (d *Drive) readOwner() (identity.Owner, error) {
	if err := d.checkIdentity(d.fs); err != nil {
		return identity.Owner{}, err
	}
	return parseOwner(recordsOf(d.fs, d.opts.Path).Owner.LoadFirst(), d.opts.Path)
}

func (d *Drive) file(name string) string { return path.Join(d.opts.Path, name) }

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := d.enter(ctx, reading, "measure", ""); err != nil {
		return drive.Capacity{}, err
	}
	defer d.leave()
	return d.capacity(d.limits(ctx))
}

// spaceLimits holds the reserve and quota for one call. Its context may relax the configured values.
type spaceLimits struct {
	reserve func(total int64) int64 // bytes to leave free on a file system of the given size
	quota   int64                   // bytes; 0 means no limit
}

func (d *Drive) limits(ctx context.Context) spaceLimits {
	b := spaceLimits{reserve: func(total int64) int64 { return drive.EffectiveReserve(ctx, d.opts.Reserve, total) }}
	if d.opts.Quota > 0 {
		b.quota = drive.EffectiveQuota(ctx, d.opts.Quota)
	}
	return b
}

func (d *Drive) capacity(b spaceLimits) (drive.Capacity, error) {
	if err := d.checkMounted(); err != nil {
		return drive.Capacity{}, d.describe(err, "measure", "")
	}
	c, err := d.fs.StatFS(d.opts.Path)
	if err != nil {
		return drive.Capacity{}, d.wrapError(missingDirAsIO(err), "measure", "")
	}
	free := max(c.Avail-b.reserve(c.Total), 0)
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
	// After an outage the mark stays dirty, so that the next Open has the last writes verified.
	s := d.session.Load()
	if !d.opts.ReadOnly && s != nil && !d.releaseIfStale(s) &&
		d.ownership.Verify(context.Background(), 0) == nil && d.checkMounted() == nil {
		d.markClean()
	}
	if d.release(s); s != nil {
		<-s.closed
	}
	return nil
}
