package drives

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/store/datadir"
)

// This file has the checks that a recovery runs before it takes over the drives of a store.

// Probe finds out whether a server still uses a drive or backup place (D17). Safe for concurrent use.
type Probe struct {
	Node *datadir.Node
	Role identity.Role // of the places
	// Quick does not wait for a server that is idle on a bucket, and so may miss it.
	Quick bool
	// Locked says that the caller holds the lock of its data directory, and perhaps those of the drives.
	Locked bool
	// Waiting is called before each wait, with an upper bound of its length.
	Waiting func(limit time.Duration)
	// needsRoom fails for a full bucket, in which a running server can neither answer nor correct an old mark.
	needsRoom bool
}

// IsShared reports whether other machines may reach a place.
func IsShared(where string) bool { return IsURL(where) || device.Shared(where) }

// lockHolder describes this process, which must hold the lock of n's data directory.
func lockHolder(n *datadir.Node) rollback.Process {
	return rollback.Self(osfs.FileID(filepath.Join(n.Dir.Path, "lock")))
}

// InUse reports whether a server has the place at where open. keys may be nil.
//
// For a local directory its lock decides. On a NAS or in a bucket, InUse may have to knock, and watch whether a server
// responds by advancing the mark. That takes up to 25 seconds plus BucketIdlePoll or PresencePoll. Up to release
// 0.24.0, an idle leader does not respond, nor does the server of a shared engine in a bucket.
func (p Probe) InUse(ctx context.Context, where string, keys *api.BucketKeys) (bool, error) {
	t, err := p.open(ctx, where, keys)
	if err != nil {
		return false, err
	}
	defer func() { _ = t.Close() }() // a knock is complete when it returns
	if !p.Locked && !IsURL(where) && dir.Locked(p.Node.FS, where) {
		return true, nil
	}
	if !IsShared(where) {
		return false, nil
	}
	m, err := t.ownersMark(ctx)
	if err != nil {
		return false, err
	}
	if m.Lineage == engineName(p.Node) { // the engine fences that server
		return false, nil
	}
	if p.needsRoom && t.inBucket {
		err := t.probeRoom()
		if refusesWrites(err) && lockHolder(p.Node).SameDataDir(m.Process) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
	return p.writerRuns(ctx, t, m)
}

// probeTarget is a place that is open for reading, and for knocking.
type probeTarget struct {
	drive.Drive
	inBucket  bool
	knock     func(text string) error
	owner     func() (identity.Owner, error) // only in a bucket
	probeRoom func() error                   // likewise
}

// ownersMark returns the mark in which the owner of the place answers knocks.
func (t probeTarget) ownersMark(ctx context.Context) (rollback.Mark, error) {
	if !t.inBucket {
		return rollback.ReadMark(ctx, t)
	}
	m, err := rollback.ReadPresence(ctx, t)
	if err != nil {
		return m, err
	}
	if m.Generation != 0 {
		owner, err := t.owner()
		if err != nil && !fsapi.IsDamage(err) {
			return m, err
		}
		if m.Incarnation == owner.Incarnation.String() { // else the drive was claimed since
			return m, nil
		}
	}
	return rollback.ReadMark(ctx, t)
}

func (p Probe) open(ctx context.Context, where string, keys *api.BucketKeys) (probeTarget, error) {
	n := p.Node
	if !IsURL(where) {
		d, err := dir.Open(dir.Options{FS: n.FS, Path: where, Role: p.Role, ReadOnly: true, Name: where})
		return probeTarget{Drive: d, knock: func(text string) error {
			return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(n.FS, filepath.Join(where, rollback.KnockName), []byte(text), 0o600), "write to "+where)
		}}, err
	}
	store, err := OpenBucketOn(ctx, n.Machine, where, keys, provider.Options{})
	if err != nil {
		return probeTarget{}, err
	}
	d, err := bucket.Open(ctx, bucket.Options{Store: store, Role: p.Role, ReadOnly: true, Name: where, Clock: n.Clock})
	if err != nil {
		return probeTarget{}, errors.Join(err, store.Close())
	}
	owner := func() (identity.Owner, error) { return bucket.ReadOwner(ctx, store) }
	probeRoom := func() error { return object.ProbeFreeSpace(ctx, store, 0) }
	return probeTarget{Drive: d, inBucket: true, owner: owner, probeRoom: probeRoom, knock: func(text string) error {
		_, err := object.PutBytes(ctx, store, rollback.KnockName, []byte(text), object.Condition{})
		return err
	}}, nil
}

// writerRuns reports whether the server that wrote m, the mark of a shared place, still uses it.
func (p Probe) writerRuns(ctx context.Context, t probeTarget, m rollback.Mark) (bool, error) {
	self := rollback.Self("")
	if p.Locked {
		self = lockHolder(p.Node)
	}
	runs, known := self.Runs(m.Process)
	// A voter may run on without the lead, so it is asked. For an idle one of group 0, it is quicker to stop the process.
	mayHaveResigned := m.Process.Voter && (m.IdlePoll == 0 || p.Node.Config.Group != 0)
	switch {
	case m.Closed || m.Generation == 0 || known && !runs:
		return false, nil
	case runs && t.inBucket && !mayHaveResigned: // a directory may have been copied with its mark
		return true, nil
	}
	// This text spares the later steps of a recovery the wait. To a server that does run, it is one more knock.
	unanswered := fmt.Sprintf("unanswered %d %d", m.Generation, m.Time.UnixNano())
	if last, err := rollback.ReadKnock(ctx, t); err == nil && last == unanswered {
		return false, nil
	}
	if p.Quick {
		m.IdlePoll = 0
	}
	poll := dirPoll
	if t.inBucket {
		poll = bucketPoll
	}
	if err := t.knock(rand.Text()); err != nil {
		return false, err
	}
	p.Waiting(poll*5/2 + m.IdlePoll)
	if answered, err := self.Answered(ctx, p.Node.Clock, t, m, poll); answered || err != nil {
		return answered, err
	}
	_ = t.knock(unanswered) // without it, the next step waits again
	return false, nil
}

// probe returns the Probe of an open store for the place at where.
func (g *Guard) probe(where string) Probe {
	return Probe{Node: g.n, Locked: true, Waiting: func(limit time.Duration) {
		g.n.Log.Info("waiting to see whether another copy of this store still uses a place", "where", where, "limit", limit)
	}}
}

// refusesWrites reports whether err says that a place takes no writes. It must open all the same: to be read,
// or to be cleared.
func refusesWrites(err error) bool {
	failure := fsapi.FailureOf(err)
	return failure == fsapi.FailureFull || failure == fsapi.FailureRefused || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// leaveToLiving keeps recovered metadata from claiming a shared drive that the original store still uses (D17): the
// command may not have reached it. The drive is then preserved, so that no restart of that store passes for its death.
// d is the drive, open read-only. restored is the result of claims.takesAny.
func (g *Guard) leaveToLiving(ctx context.Context, rec meta.DriveRecord, d drive.Drive, restored bool) error {
	r := g.ledger.Record(rec.ID)
	firstClaimSinceRecovery := restored || r.Fork.Stamp != 0
	takenOverOnPurpose := r.Dismissed && r.Fork.Stamp == 0 || g.accepted && restored
	if !firstClaimSinceRecovery || takenOverOnPurpose || rec.Kind == KindNode || !IsShared(rec.Where) { // a node guards its own drives
		return nil
	}
	used, err := g.usedByOriginal(ctx, rec)
	if err != nil {
		return err
	}
	if g.ledger.Record(rec.ID) != r { // as by --take-over, and the answer may be this server's own
		return fsapi.Errorf(fsapi.Stale, "drive %s was claimed while %s was opened", rec.Name, rec.Where)
	}
	if !used {
		return nil
	}
	head, err := checkpoint.Head(ctx, d, g.n.Keys.StoreKey())
	if err != nil {
		return err
	}
	if head.Stamp == 0 { // it has no copy of the metadata
		head.Stamp = clock.NewHLC(g.n.Clock, 0).Next()
	}
	if err := g.ledger.Preserve(ctx, rec.ID, head); err != nil {
		return err
	}
	g.n.Log.Warn("the store from which this metadata was recovered still runs, and keeps its drive", "drive", rec.Name)
	return refusePreserved(rec)
}

// leaveUntrackedToLiving is leaveToLiving for a drive without generations, which could not be reconciled after it was
// preserved. The restored metadata gives up its right to the drive instead, so that only --take-over claims it.
func (g *Guard) leaveUntrackedToLiving(ctx context.Context, rec meta.DriveRecord, found identity.Owner) error {
	used, err := g.usedByOriginal(ctx, rec)
	if err != nil {
		return err
	}
	c := g.m.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	switch unclaimed, err := c.takesAny(ctx, rec.ID); {
	case err != nil:
		return err
	case !unclaimed:
		return fsapi.Errorf(fsapi.Stale, "drive %s was claimed while %s was opened", rec.Name, rec.Where)
	case !used:
		return nil
	}
	if err := c.put(ctx, rec.ID, claimRecord{}); err != nil {
		return err
	}
	return refuseCopy(rec, found)
}

// usedByOriginal is Probe.InUse for a drive of recovered metadata.
//
// A full bucket takes neither the knock nor the answer. Its error makes the drive open for reading, with a deferred claim.
// That claim comes here again once there is room, but within the timeout of a write. So the drive is reopened to be asked.
func (g *Guard) usedByOriginal(ctx context.Context, rec meta.DriveRecord) (bool, error) {
	if g.isUnasked(rec.ID) && g.t.Get(rec.ID).Watch != nil {
		select {
		case g.askAgain <- rec.ID:
		default: // the next write tries again
		}
		return false, fsapi.Errorf(fsapi.NoSpace, "drive %s was too full to ask whether the old server still runs", rec.Name)
	}
	keys, err := g.t.StoredKeys(rec)
	if err != nil {
		return false, err
	}
	probe := g.probe(rec.Where)
	probe.needsRoom = true
	used, err := probe.InUse(ctx, rec.Where, keys)
	switch {
	case rec.Kind != KindBucket && refusesWrites(err): // its lock decides
		return false, nil
	case fsapi.FailureOf(err) == fsapi.FailureFull:
		g.n.Log.Warn("a bucket is too full to ask whether the old server still runs, and is only read until it has room",
			"drive", rec.Name, "if_it_is_gone", "strake drive set "+shell.Quote(rec.Name)+" --take-over")
		g.unasked.Store(rec.ID, struct{}{})
	case err == nil:
		g.unasked.Delete(rec.ID)
	}
	return used, err
}

// isUnasked reports whether the original store may still use a drive: see usedByOriginal.
func (g *Guard) isUnasked(id fsapi.DriveID) bool {
	_, unasked := g.unasked.Load(id)
	return unasked
}

// reopenToAsk serves usedByOriginal until ctx ends.
func (g *Guard) reopenToAsk(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-g.askAgain:
			if g.isUnasked(id) && g.t.Get(id).Watch != nil {
				g.reopen(ctx, id)
			}
		}
	}
}

// Unserved reports whether metadata was restored from the drives, and no server has changed it since.
func Unserved(ctx context.Context, m *meta.Store) (bool, error) {
	return (&claims{meta: m}).restored(ctx)
}

// UnreadableWithout returns the live bytes that cannot be read without some drives. It reads every segment record.
func UnreadableWithout(ctx context.Context, m *meta.Store, gone func(fsapi.DriveID) bool) (bytes int64, err error) {
	err = m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if !tolerance.Readable(s.Copies, gone) {
			bytes += s.LiveBytes
		}
		return true
	})
	return bytes, err
}
