// Package bucket is a drive in an object store: a bucket, or what is below a
// prefix of one.
//
// It owns: the drive's identity object, how conditions of the store make a
// commit exclusive, and the count of bytes. It must not know providers, nor what
// is in the blobs.
//
// Layout: a blob is the object of its name. Names of blobs have no part that
// starts with a dot; .strake/drive holds the identity, .strake/owner the store it
// belongs to and .strake/usage the count of bytes, while the drive is closed.
// The first two have second copies: see package ditto.
//
// A bucket has no locks: two processes of one store may have it open, those of two
// stores or of two copies of one may not: one that is taken over is noticed before
// the next deletion, and soon by commits. Where the object store keeps conditions
// (object.Probe) no commit of one replaces a blob of the other; where it does not,
// commits of one process exclude each other only. A commit that ended without an
// answer may take place yet.
//
// Locks: Drive.mu guards commits in progress, usage.mu the stored count. They are
// not held together. DeleteMany starts goroutines and waits for them. Another lists
// the bucket to count its bytes, once after a crash, and now and then where another
// machine writes; a third probes a full bucket for room. Close ends them.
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

// Unbounded is what is said to be available on a drive without a quota, in bytes,
// however much is on it: 1 PiB, which is more than anybody wants to write at once,
// and a number that programs which ask for free space can bear.
const Unbounded = 1 << 50

// Options say which store, and how.
type Options struct {
	Store object.Store // owned by the Drive, once Open has succeeded
	// Expect is the id the bucket must have; zero: any.
	Expect fsapi.DriveID
	// Role is what it must be for; "": a drive.
	Role identity.Role
	// Owner is the store that it must belong to, and belongs to from now on if it
	// belongs to none; nil: any. TakeOver: whichever it belongs to.
	Owner    *identity.Owner
	TakeOver bool
	// Claiming is asked before Owner is written there; nil: nobody is.
	Claiming identity.ClaimHook
	// SoleServer reports whether no other server can be using a bucket that is too full to be claimed, so that this one
	// may delete there; nil: it may not.
	SoleServer func(context.Context, drive.Drive) bool
	// ReadOnly opens a place that another machine writes to: it must belong to
	// Owner already, nothing in it is changed, and what would fails with
	// fsapi.ReadOnly.
	ReadOnly bool
	// Name, Tier, Domain and Disk go into Info.
	Name, Tier, Domain, Disk string
	// Quota is bytes of blobs; 0: none, see Unbounded. Replace may exceed it, and
	// some writes, see drive.EffectiveQuota.
	Quota int64
	// UsedByOthers returns further bytes that count towards Quota. It may be nil.
	UsedByOthers func() int64
	// Has is what the store can do; nil: Open probes it.
	Has *object.Capabilities
	// Clock says how old what is known of the owner is; nil: the machine's.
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
	// claimed is nil where it does not matter whose the bucket is.
	claimed *identity.Ownership
	// buffers are of streams: *[]byte.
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

// Open opens the drive in a store that Init made one. fsapi.NotExist: there is
// none; fsapi.Stale: it is another one than expected; fsapi.Busy: it belongs to
// another store; fsapi.Invalid: it has another role; fsapi.Corrupt: its identity
// is damaged.
func Open(ctx context.Context, o Options) (*Drive, error) {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	where := o.Store.Info().URL
	records, _ := recordsOf(ctx, o.Store)
	if err := o.opening().RestoreIdentity(records, o.Expect); err != nil {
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

// claim admits the store, probes the bucket and marks it as that store's.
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

// Has is what the store was seen to do.
func (d *Drive) Has() object.Capabilities { return d.has }

// Requests counts what was asked of the provider since the store was opened.
func (d *Drive) Requests() object.Requests { return d.store.Requests() }

// KeepsDeleted is that of object.Versioned, for the blobs whose names start with prefix.
func (d *Drive) KeepsDeleted(ctx context.Context, prefix string) (bool, error) {
	if v, ok := d.store.(object.Versioned); ok {
		return v.KeepsDeleted(ctx, prefix)
	}
	return false, fsapi.NotSupported
}

// fail names drive and blob in an error of the store. io.EOF stays as it is.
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

// claimAge is how old what is known of the owner may be where a blob is added; of
// what removes or replaces one, nothing may be old. What another store does not
// know it leaves alone for longer.
const claimAge = 30 * time.Second

// ours refuses a change of a bucket that was taken over (D7).
func (d *Drive) ours(ctx context.Context, age time.Duration, verb, name string) error {
	return d.fail(d.claimed.Verify(ctx, age), verb, name)
}

// CheckOwner implements drive.OwnerChecker.
func (d *Drive) CheckOwner(ctx context.Context) error {
	return d.ours(ctx, 0, "read the drive's owner", "")
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := d.check(ctx, "read", name); err != nil {
		return 0, err
	}
	n, _, err := d.store.Get(ctx, name, off, p)
	return n, d.fail(d.confirmAbsent(ctx, name, err), "read", name)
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

// blob is an object as a blob. Some providers tell the time in full in listings
// only. One of which no time is known counts as new: what is old and on no record is
// deleted, and this may be about to be recorded.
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
		return err // nil where fn ended it so
	}
	if err == nil && empty && drive.IsUncached(ctx) { // a check would take all blobs for lost
		err = d.checkPresent(ctx)
	}
	return d.fail(err, "list", prefix)
}

// list is List with the errors of the store.
func (d *Drive) list(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	return d.store.List(ctx, prefix, after, func(o object.Object) error {
		if drive.CheckName(o.Key) != nil {
			return nil // the drive's own, or put there by somebody else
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
	if err := d.ours(ctx, 0, "replace", name); err != nil {
		return err
	}
	old, err := d.store.Stat(ctx, name)
	if err != nil && !fsapi.IsDamage(err) { // a damaged object may have no size
		return d.fail(err, "replace", name)
	}
	if err := d.usage.touch(ctx); err != nil {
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
	if d.opts.ReadOnly && d.opts.Quota > 0 { // without one what is said to be there is the same anyway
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
		saved = nil // the next start counts
	}
	return d.fail(errors.Join(saved, d.store.Close()), "close", "")
}
