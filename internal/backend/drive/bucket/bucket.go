// Package bucket implements drive.Drive on an object store, which is a bucket or a prefix within one.
//
// It owns: the drive's identity records, exclusive commits, and the count of used bytes. It must not know
// providers or the contents of blobs.
//
// Layout: each blob is the object of the same name. No component of a blob's name starts with a dot, which
// leaves .strake/ for the drive's records: .strake/drive is its identity, .strake/owner names the Strake store
// that owns it, and .strake/usage caches the used bytes while the drive is closed. The first two are stored
// twice: see package ditto.
//
// A bucket cannot be locked. Two processes of one Strake store may have it open, but two stores, or two clones
// of a store, must not. The drive therefore rereads the owner record before every deletion or replacement, and
// periodically before commits. If the object store enforces conditions (object.Probe), a commit never
// overwrites another process's blob; otherwise commits are exclusive only within a process. A commit that got
// no response may still take effect.
//
// Locks: Drive.mu guards the commits in progress, and usage.mu the stored count. They are not held together.
//
// Goroutines: DeleteMany starts some and waits for them. One counts the used bytes by listing the bucket, after
// a crash and periodically if another machine writes to it. Another probes a full bucket for free space. Close
// stops both.
package bucket

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Unbounded is the free space, in bytes, that a drive without a quota always reports. 1 PiB exceeds any single
// write, and is small enough for programs that calculate with free space.
const Unbounded = 1 << 50

// Options configure Open.
type Options struct {
	Store object.Store // owned by the Drive, once Open has succeeded
	// Expect is the id the bucket must have; zero: any.
	Expect fsapi.DriveID
	// Role is the role that the bucket's identity must have; "": an ordinary drive.
	Role identity.Role
	// Owner is the Strake store that must own the bucket, and claims it if it has no owner. nil skips the
	// check. With TakeOver, the bucket is claimed even from another owner.
	Owner    *identity.Owner
	TakeOver bool
	// Claiming, if not nil, is called before Owner is recorded in the bucket, and can veto the claim.
	Claiming identity.ClaimHook
	// SoleServer is called for a bucket that is too full to be claimed. It reports whether no other server can
	// be using the bucket, which makes deletions safe without a claim. nil counts as false.
	SoleServer func(context.Context, drive.Drive) bool
	// ReadOnly opens a bucket that another machine writes to. Owner must already own it. Calls that would
	// modify it return fsapi.ReadOnly.
	ReadOnly bool
	// Name, Tier, Domain and Disk go into Info.
	Name, Tier, Domain, Disk string
	// Quota limits the total size of the blobs in bytes; 0: no limit (see Unbounded). Replace may exceed it,
	// and so may the writes that drive.EffectiveQuota describes.
	Quota int64
	// UsedByOthers returns further bytes that count towards Quota. It may be nil.
	UsedByOthers func() int64
	// Has gives the object store's capabilities. If it is nil, Open probes them.
	Has *object.Capabilities
	// Clock times the owner checks, recounts and probes; nil: clock.Real.
	Clock clock.Clock
}

// Drive is an object store that is open as a drive. Safe for concurrent use.
type Drive struct {
	opts   Options
	store  object.Store
	info   drive.Info
	has    object.Capabilities // not valid while late is pending
	usage  usage
	damage ditto.Log
	cap    providerCap
	late   lateClaim
	// claimed detects a takeover. It is nil if the drive is read-only or Options.Owner is nil.
	claimed *identity.Ownership
	// buffers pools the *[]byte buffers of streams.
	buffers sync.Pool

	mu      sync.Mutex
	commits map[string]chan struct{} // running, by blob; closed at the end; guarded by mu
	closed  bool                     // guarded by mu
}

var (
	_ drive.Drive         = (*Drive)(nil)
	_ drive.BatchDeleter  = (*Drive)(nil)
	_ drive.OwnerChecker  = (*Drive)(nil)
	_ drive.RecordChecker = (*Drive)(nil)
	_ drive.Streamer      = (*Drive)(nil)
)

// Open opens a drive that Init has created. It returns fsapi.NotExist if there is none, fsapi.Stale if its ID
// differs from Expect, fsapi.Busy if another Strake store owns it, fsapi.Invalid if it has another role, and
// fsapi.Corrupt if its identity is damaged.
func Open(ctx context.Context, o Options) (*Drive, error) {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	where := o.Store.Info().URL
	records, _ := recordsOf(ctx, o.Store)
	has := func(prefix string) (found bool) {
		_ = o.Store.List(ctx, prefix, "", func(object.Object) error { found = true; return io.EOF }) // ReadIdentity reports an outage
		return found
	}
	if err := o.openRequest().RestoreIdentity(records, o.Expect, func() bool { return identity.HoldsData(has) }); err != nil {
		return nil, err
	}
	id, err := ReadIdentity(ctx, o.Store)
	if err != nil {
		return nil, err
	}
	if o.Expect != 0 && o.Expect != id.ID {
		return nil, fsapi.Errorf(fsapi.Stale, "%s holds drive %s, not %s: it is another bucket or prefix", where, id.ID, o.Expect)
	}
	if err := id.CheckRole(o.Role, where); err != nil {
		return nil, err
	}
	d := &Drive{
		opts: o, store: o.Store,
		info:    drive.Info{ID: id.ID, Name: o.Name, Kind: "bucket", Where: where, Tier: o.Tier, Domain: o.Domain, Disk: o.Disk},
		commits: map[string]chan struct{}{},
	}
	if err := d.claimOrDefer(ctx); err != nil {
		return nil, err
	}
	if !o.ReadOnly {
		d.claimed = identity.NewOwnership(o.Owner, where, o.Clock.Now, d.readOwner)
	}
	d.usage.store, d.usage.at = o.Store, o.Clock.Now()
	d.usage.Usage = drive.NewUsage(o.Clock, func(ctx context.Context, after string, fn func(drive.Blob) error) error {
		return d.list(ctx, "", after, fn)
	})
	if err := d.usage.load(ctx); err != nil {
		return nil, d.fail(err, "read the count of bytes of", usageKey)
	}
	return d, nil
}

// claim checks that o.Owner may use the bucket, probes its capabilities, and records the owner.
func (d *Drive) claim(ctx context.Context, o Options) error {
	mark, err := admit(ctx, o)
	if err != nil || o.ReadOnly {
		return err
	}
	if o.Has != nil {
		d.has = *o.Has
	} else if d.has, err = object.Probe(ctx, o.Store); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "open drive %s: %w", d.info.ID, err)
	}
	if mark == nil {
		return nil
	}
	return mark(d)
}

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.info }

// Has returns the object store's capabilities.
func (d *Drive) Has() object.Capabilities { return d.has }

// Requests returns the object store's request counts.
func (d *Drive) Requests() object.Requests { return d.store.Requests() }

// KeepsDeleted implements object.Versioned for the blobs whose names start with prefix.
func (d *Drive) KeepsDeleted(ctx context.Context, prefix string) (bool, error) {
	if v, ok := d.store.(object.Versioned); ok {
		return v.KeepsDeleted(ctx, prefix)
	}
	return false, fsapi.NotSupported
}

// Expiry implements object.Expiring.
func (d *Drive) Expiry(ctx context.Context) (object.Expiry, error) {
	if e, ok := d.store.(object.Expiring); ok {
		return e.Expiry(ctx)
	}
	return object.NoExpiry, fsapi.NotSupported
}

// fail adds the drive and the blob to an error of the object store. A bare io.EOF passes through.
func (d *Drive) fail(err error, verb, name string) error {
	if err == nil || err == io.EOF { //nolint:errorlint // ReadAt returns it bare
		return err
	}
	switch kind := fsapi.KindOf(err); kind {
	case fsapi.NotExist:
		return fsapi.Errorf(kind, "drive %s: %s: no such blob", d.info.Label(), drive.DescribeCall(verb, name))
	default:
		return fsapi.Errorf(kind, "drive %s: %s: %w", d.info.Label(), drive.DescribeCall(verb, name), err)
	}
}

// check refuses bad names and ended contexts, and calls after Close.
func (d *Drive) check(ctx context.Context, verb, name string) error {
	if err := drive.CheckName(name); err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "drive "+d.info.Label()+": "+verb)
	}
	return d.checkOpen(ctx, verb, name)
}

// checkWrite is check for a call that changes something.
func (d *Drive) checkWrite(ctx context.Context, verb, name string) error {
	if d.opts.ReadOnly {
		return fsapi.Errorf(fsapi.ReadOnly, "drive %s: %s: it is open read-only here", d.info.Label(), drive.DescribeCall(verb, name))
	}
	return d.check(ctx, verb, name)
}

func (d *Drive) checkOpen(ctx context.Context, verb, name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return fsapi.Errorf(fsapi.Closed, "drive %s: %s: the drive is closed", d.info.Label(), drive.DescribeCall(verb, name))
	}
	return d.fail(cmp.Or(ctx.Err(), d.claimed.TakeoverError()), verb, name)
}

// ownerCheckInterval is how old the last owner check may be when a blob is committed. A late commit is
// harmless, because a new owner ignores unknown blobs for longer than that. Deletions and replacements always
// check again.
const ownerCheckInterval = 30 * time.Second

// verifyOwner returns an error if the bucket was taken over (D7). It reuses a check that is younger than age.
func (d *Drive) verifyOwner(ctx context.Context, age time.Duration, verb, name string) error {
	return d.fail(d.claimed.Verify(ctx, age), verb, name)
}

// CheckOwner implements drive.OwnerChecker.
func (d *Drive) CheckOwner(ctx context.Context) error {
	return d.verifyOwner(ctx, 0, "read the drive's owner", "")
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := d.check(ctx, "read", name); err != nil {
		return 0, err
	}
	n, _, err := d.store.Get(ctx, name, off, p)
	if err = d.confirmAbsent(ctx, name, err); fsapi.FailureOf(err) == fsapi.FailureAbsent && !isPolled(name) {
		n, _, err = d.store.Get(ctx, name, off, p) // a versioned Ceph bucket can miss an object that is being replaced
	}
	return n, d.fail(err, "read", name)
}

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if err := d.check(ctx, "stat", name); err != nil {
		return drive.Blob{}, err
	}
	o, err := d.store.Stat(ctx, name)
	if err != nil {
		return drive.Blob{}, d.fail(d.confirmAbsent(ctx, name, err), "stat", name)
	}
	return d.blob(o), nil
}

// blob converts an object to a drive.Blob. It truncates the time to seconds, because some providers report
// fractions only in listings. An object without a time counts as new: old unreferenced blobs are deleted, and
// this one may be about to be referenced.
func (d *Drive) blob(o object.Object) drive.Blob {
	if o.Modified.IsZero() {
		o.Modified = d.opts.Clock.Now()
	}
	return drive.Blob{Name: o.Key, Size: o.Size, Created: o.Modified.UTC().Truncate(1e9), MD5: o.MD5}
}

// List implements drive.Drive.
func (d *Drive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	if err := d.checkOpen(ctx, "list", prefix); err != nil {
		return err
	}
	var stopped error
	empty := true
	err := d.list(ctx, prefix, after, func(b drive.Blob) error {
		stopped, empty = fn(b), false
		return stopped
	})
	if stopped != nil {
		return err // nil if fn returned io.EOF
	}
	if err == nil && empty && drive.IsUncached(ctx) { // an outage must not make a check report all blobs as lost
		err = d.checkPresent(ctx)
	}
	return d.fail(err, "list", prefix)
}

// list calls fn for the objects that are blobs, and returns the object store's error unwrapped.
func (d *Drive) list(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	return d.store.List(ctx, prefix, after, func(o object.Object) error {
		if drive.CheckName(o.Key) != nil {
			return nil // a record of the drive, or another program's object
		}
		return fn(d.blob(o))
	})
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	if err := d.checkWrite(ctx, "replace", name); err != nil {
		return err
	}
	if len(data) > drive.MaxReplace {
		return fsapi.Errorf(fsapi.TooBig, "drive %s: replace %s: %d bytes, want at most %d", d.info.Label(), name, len(data), drive.MaxReplace)
	}
	if err := d.ensureClaimed(ctx); err != nil {
		return d.fail(err, "replace", name)
	}
	if err := d.verifyOwner(ctx, 0, "replace", name); err != nil {
		return err
	}
	old, err := d.store.Stat(ctx, name)
	if err != nil && !fsapi.IsDamage(err) { // a damaged object may have no size
		return d.fail(err, "replace", name)
	}
	if err := d.usage.invalidateSaved(ctx); err != nil {
		return d.fail(err, "replace", name)
	}
	if _, err := object.PutBytes(ctx, d.store, name, data, object.Condition{}); err != nil {
		return d.fail(d.noteUpload(err, int64(len(data))), "replace", name)
	}
	d.usage.Add(name, int64(len(data))-old.Size)
	return nil
}

// Capacity implements drive.Drive. While a large bucket is being counted, Used is too low.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := d.checkOpen(ctx, "measure", ""); err != nil {
		return drive.Capacity{}, err
	}
	if d.opts.ReadOnly && d.opts.Quota > 0 { // without a quota, free space does not depend on the count
		d.usage.recount(d.opts.Clock.Now())
	}
	used, err := d.measure(ctx)
	if err != nil {
		return drive.Capacity{}, d.fail(err, "measure", "")
	}
	if d.isFull() && !drive.IsReclaiming(ctx) { // a compaction may need less room than the upload that was refused
		return drive.Capacity{Total: max(used, 1), Used: used}, nil
	}
	if d.opts.Quota <= 0 {
		return drive.Capacity{Total: used + Unbounded, Used: used, Avail: Unbounded}, nil
	}
	return drive.Capacity{Total: max(d.opts.Quota, used), Used: used, Avail: max(drive.EffectiveQuota(ctx, d.opts.Quota)-used, 0)}, nil
}

// measure returns the bytes that count towards the quota; without one, those of this drive.
func (d *Drive) measure(ctx context.Context) (int64, error) {
	used, err := d.usage.Measure(ctx)
	if d.opts.Quota > 0 && d.opts.UsedByOthers != nil {
		used += d.opts.UsedByOthers()
	}
	return used, err
}

// StoredBytes is drive.Usage.Bytes for the blobs of this drive.
func (d *Drive) StoredBytes() (bytes int64, known bool) { return d.usage.Bytes() }

// Close implements drive.Drive. It waits for running calls.
func (d *Drive) Close() error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return nil
	}
	d.closed = true
	d.mu.Unlock()
	d.usage.Close()
	d.cap.close()
	var saved error
	if !d.opts.ReadOnly && !d.late.pending.Load() && d.claimed.Verify(context.Background(), 0) == nil {
		saved = d.usage.save(context.Background())
	}
	if fsapi.FailureOf(saved) == fsapi.FailureFull {
		saved = nil // the next start recounts the bytes
	}
	return d.fail(errors.Join(saved, d.store.Close()), "close", "")
}
