package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/retrybudget"
)

// This file brings each drive up to the log, at its own pace. A drive's worker takes a blob from memory while it is
// there, and otherwise from another drive, so that a slow drive neither delays the others nor costs memory.

// notifyDrives asks every healthy drive for another pass, and publishes the status. REQUIRES logMu.
func (s *Shipper) notifyDrives() {
	s.version++
	s.startWorkers()
	s.publish()
}

// passDue reports whether a drive has something to do now. REQUIRES logMu.
func (s *Shipper) passDue(p *driveState) bool {
	switch {
	case s.ctx.Err() != nil || s.drives[p.d.Info().ID] != p:
		return false
	case p.err == nil:
		return p.tried < s.version
	}
	return p.tried < s.flushVersion || !time.Now().Before(p.retryAt)
}

// startWorkers starts a worker for each drive that needs one. REQUIRES logMu.
func (s *Shipper) startWorkers() {
	for _, p := range s.drives {
		if p.busySince.IsZero() && s.passDue(p) {
			p.busySince = time.Now()
			s.jobs.Go(func() { s.work(p) })
		}
	}
}

// work runs passes on a drive while any is due.
func (s *Shipper) work(p *driveState) {
	s.logMu <- struct{}{}
	defer unlock(s.logMu)
	for s.passDue(p) {
		j := catchUpPass{s: s, p: p, full: errors.Is(p.err, fsapi.NoSpace)}
		version := s.version
		err := j.run(drive.Essential(s.ctx))
		switch name := p.d.Info().Name; {
		case errors.Is(err, errLogChanged):
			continue
		case err != nil:
			if p.markFailed(err); !p.lagLogged && s.ctx.Err() == nil {
				p.lagLogged = true
				s.o.Log.Warn("the metadata's copy on a drive is behind; retrying", "drive", name, "err", err)
			}
		default:
			if p.err, p.backoff = nil, 0; p.lagLogged {
				p.lagLogged = false
				s.o.Log.Info("the metadata's copy on a drive has caught up", "drive", name)
			}
		}
		p.tried = version
		s.publish()
	}
	p.busySince = time.Time{}
	s.publish()
}

// catchUpPass brings one drive up to the log as of the pass's start. It stores the missing blobs, and only then, if there
// is a checkpoint, deletes expired ones. Its methods REQUIRE logMu, and release it during I/O.
type catchUpPass struct {
	s    *Shipper
	p    *driveState
	full bool // the last pass failed with fsapi.NoSpace
}

var (
	errLogChanged  = errors.New("the log has changed, so the pass starts again")
	errLost        = errors.New("no drive has a blob of the log")
	errUnreachable = errors.New("a part of the metadata is on a drive that cannot be read now")
)

// unlocked runs fn without logMu.
func (j *catchUpPass) unlocked(fn func() error) error {
	unlock(j.s.logMu)
	defer func() { j.s.logMu <- struct{}{} }()
	return fn()
}

func (j *catchUpPass) run(ctx context.Context) error {
	s, p := j.s, j.p
	target := s.lastShipped()
	if err := j.list(ctx); err != nil {
		return err
	}
	if err := s.loadUnwrittenPins(ctx); err != nil {
		return err
	}
	if err := j.outrankAbandoned(ctx); err != nil {
		return err
	}
	if j.full {
		if err := j.deleteNames(ctx, p.spareCopies(func(blobID) bool { return true })); err != nil {
			return err
		}
		if err := j.dropHistory(ctx); err != nil {
			return err
		}
	}
	if err := j.updatePins(ctx); err != nil {
		return err
	}
	for {
		if !p.listed || s.drives[p.d.Info().ID] != p {
			return errLogChanged
		}
		i := slices.IndexFunc(s.groups, func(g storedGroup) bool { return !p.has(g.blobID) })
		var err error
		switch {
		case s.base != nil && !p.has(*s.base) && !p.triedKept:
			err = j.storeKept(ctx)
			p.triedKept = err == nil
		case s.base != nil && !p.has(*s.base):
			err = j.storeBase(ctx, *s.base)
		case i >= 0 && s.groups[i].first <= target:
			err = j.storeGroup(ctx, s.groups[i])
		default:
			if err := j.deleteExpired(ctx); err != nil {
				return err
			}
			if err := j.putKeyring(ctx); err != nil {
				return err
			}
			j.storeSecondCopies(ctx)
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// list reads which blobs the drive has, unless that is known.
func (j *catchUpPass) list(ctx context.Context) error {
	s, p := j.s, j.p
	if p.listed {
		return nil
	}
	measure := false
	if in := p.d.Info(); s.o.Capacity != nil && in.Kind == "dir" { // measuring a bucket may list it
		_, known := s.o.Capacity(in.ID)
		measure = !known
	}
	found, base, epoch := map[blobID]storedBlob{}, s.base, s.epoch
	var measured drive.Capacity
	var pins []pin
	err := j.unlocked(func() (err error) {
		if measure {
			measured, _ = p.d.Capacity(ctx) // zero: not known
		}
		pins, _, err = listBlobs(ctx, p.d, func(o blobID, size int64, on drive.Drive) {
			switch first, listed := found[o]; {
			case !isSecondCopy(on):
				found[o] = storedBlob{size: size}
			case listed:
				found[o] = storedBlob{size: first.size, copies: bothCopies}
			default:
				found[o] = storedBlob{size: size, copies: onlySecond}
			}
		})
		return err
	})
	if err != nil {
		return err
	}
	if s.base != base || s.epoch != epoch { // the listing may lack the new checkpoint
		return errLogChanged
	}
	for o, b := range found {
		if was := p.blobs[o]; was.size == b.size && !was.damaged {
			was.copies = b.copies
			found[o] = was
		}
	}
	if s.inLog(p.suspect) {
		delete(found, p.suspect)
	}
	p.blobs, p.pins, p.listed, p.measured = found, pins, true, measured
	s.publish()
	return nil
}

// storeGroup stores a group, after the keyring: the group may refer to a volume with new keys.
func (j *catchUpPass) storeGroup(ctx context.Context, g storedGroup) (err error) {
	s, p := j.s, j.p
	if err := j.putKeyring(ctx); err != nil {
		return err
	}
	stored := storedBlob{size: g.size, copies: p.blobs[g.blobID].copies.withFirst()}
	if blob := s.cache[g.blobID]; blob != nil {
		p.put = &groupPut{alive: time.Now()}
		stored.copies, err = j.putGroup(ctx, g, blob)
		p.put = nil
	} else {
		err = j.fetch(ctx, g.blobID, func() error { return nil })
	}
	if err == nil {
		p.blobs[g.blobID] = stored
		s.publish()
	}
	return err
}

// storeBase copies the checkpoint from another drive. That can take hours, so the drive's older log is continued
// meanwhile.
func (j *catchUpPass) storeBase(ctx context.Context, base blobID) error {
	s, p := j.s, j.p
	stored := storedBlob{size: s.baseBytes, stamp: s.baseStamp, copies: p.blobs[base].copies.withFirst()}
	p.suspect, p.copyingBase = base, true
	defer func() { p.copyingBase = false }()
	s.publish()
	if upload := p.upload; upload != nil { // it was cancelled, but may still commit the blob
		_ = j.unlocked(func() error { <-upload; return nil })
	}
	continueLog := func() error {
		s.logMu <- struct{}{}
		defer unlock(s.logMu)
		return j.continueLog(ctx)
	}
	err := j.fetch(ctx, base, continueLog)
	if j.full && errors.Is(err, fsapi.NoSpace) && j.dropOutdatedLog(ctx, base) {
		err = j.fetch(ctx, base, continueLog)
	}
	if err != nil {
		return err
	}
	s.budget.downloads.budget.Forgive(p.d.Info().ID)
	p.triedKept = false
	if p.blobs[base], p.full = stored, false; p.suspect == base {
		p.suspect = blobID{}
	}
	s.publish()
	return nil
}

// continueLog stores the next group, if the drive's log leads up to it. It is for the pauses of a long copy.
func (j *catchUpPass) continueLog(ctx context.Context) error {
	s, p := j.s, j.p
	switch i := groupAfter(s.groups, p.seq); {
	case !p.hasUpTo(s.epoch, 0): // its keyring may be another history's, and stays as long as that
		return nil
	case i < len(s.groups) && p.hasUpTo(s.epoch, s.groups[i].first-1):
		return j.storeGroup(ctx, s.groups[i])
	}
	return j.putKeyring(ctx)
}

// sources returns the other drives that may have a blob, and second copies that are all that a drive has of it. The cheapest
// come first, and of those the healthy ones.
func (j *catchUpPass) sources(o blobID) (list []drive.Drive) {
	var unconfirmed []drive.Drive
	for _, from := range j.s.drives.sorted() {
		switch {
		case from.blobs[o].copies == onlySecond:
			unconfirmed = append(unconfirmed, from.holder(o))
		case from == j.p:
		case from.err == nil && from.has(o):
			list = append(list, from.d)
		case from.has(o) || !from.listed:
			unconfirmed = append(unconfirmed, from.d)
		}
	}
	list = append(list, unconfirmed...)
	slices.SortStableFunc(list, compareReadCost)
	return list
}

// fetch copies a blob from another drive on which it verifies. It resets the log if none has it, or if none that has it
// is reachable. pause is called without logMu between the pieces of a large blob.
func (j *catchUpPass) fetch(ctx context.Context, o blobID, pause func() error) error {
	s, sources, to := j.s, j.metered(j.sources(o)...), j.metered(j.p.d)[0]
	err := j.unlocked(func() error { return copyFromAny(ctx, sources, to, o, s.o.StoreKey, pause) })
	switch {
	case !errors.Is(err, errLost) && !errors.Is(err, errUnreachable) || errors.Is(err, retrybudget.ErrSpent) || ctx.Err() != nil:
		return err
	case !s.inLog(o) || !j.p.listed || s.drives[j.p.d.Info().ID] != j.p: // it was replaced meanwhile
	case errors.Is(err, errLost):
		s.resetLog("no drive has " + o.name() + " whole")
	case s.drives.contains(func(p *driveState) bool { return p != j.p && p.err == nil && (p.has(o) || !p.listed) }):
		return err
	default:
		s.resetLog("the drives that have " + o.name() + " are unreachable")
	}
	s.publish()
	return errLogChanged
}

// copyFromAny copies a blob from the first drive on which it verifies. It returns errLost if no drive has it, and
// errUnreachable if an unreadable drive may have it.
func copyFromAny(ctx context.Context, sources []drive.Drive, to drive.Drive, o blobID, key []byte, pause func() error) error {
	missing := errLost
	for _, from := range sources {
		readErr, err := copyBlob(ctx, from, to, o, key, pause, false)
		if readErr == nil {
			return err
		}
		if !errors.Is(readErr, fsapi.NotExist) && !errors.Is(readErr, fsapi.Corrupt) {
			missing = fmt.Errorf("%w: %w", errUnreachable, readErr)
		}
	}
	return missing
}

// copyBlob copies a blob, and verifies it on the way, so that the source is read once. readErr is an error of the
// source. A checkpoint is read back, since it replaces all that the drive had before; its second copy does not.
// rewrite is as for createBlob.
func copyBlob(ctx context.Context, from, to drive.Drive, o blobID, key []byte, pause func() error, rewrite bool) (readErr, err error) {
	r, readErr := openBlob(ctx, from, o, key)
	if readErr != nil {
		return readErr, nil
	}
	w, err := createBlob(ctx, to, o, r.size, rewrite)
	if err != nil {
		return nil, err
	}
	defer w.Abort()
	if _, err := w.Write(r.raw); err != nil {
		return nil, err
	}
	r.onRead = func(p []byte) error {
		if _, err = w.Write(p); err == nil {
			err = pause()
		}
		return err
	}
	if readErr = r.forEachBatch(ctx, func(kv.Batch) error { return nil }); err != nil {
		return nil, err
	} else if readErr != nil {
		return readErr, nil
	}
	err = w.Commit(ctx)
	existed := errors.Is(err, fsapi.Exist) && !rewrite // an abandoned upload may have ended since
	if !existed && (err != nil || o.kind != kindCheckpoint || isSecondCopy(to)) {
		return nil, err
	}
	if r, err = openBlob(ctx, to, o, key); err == nil {
		r.onRead = func([]byte) error { return pause() }
		err = r.forEachBatch(ctx, func(kv.Batch) error { return nil })
	}
	switch {
	case !errors.Is(err, fsapi.Corrupt):
	case existed:
		return copyBlob(ctx, from, to, o, key, pause, true)
	default: // this call wrote it, and after a restart it would count as a copy
		_ = to.Delete(ctx, o.name())
	}
	return nil, err
}

// mergedPerDelete is how many groups that were merged into others collect in a bucket, where each deletion takes three
// requests more.
const mergedPerDelete = 32

// deleteExpired applies the retention to the blobs that are not in the log.
func (j *catchUpPass) deleteExpired(ctx context.Context) error {
	s, p := j.s, j.p
	if s.base == nil {
		return nil
	}
	keep, history := s.retentionFor(p), maps.Clone(p.blobs)
	whole, writing := p.hasUpTo(s.epoch, s.lastShipped()), len(s.checkpointMu) > 0
	maps.DeleteFunc(history, func(o blobID, _ storedBlob) bool {
		current := o.epoch == s.epoch && o.last > s.base.last
		if o.kind == kindCheckpoint {
			return s.inLog(o) || current && writing
		}
		// A merged group stays until the drive has the one that replaces it.
		i := groupAfter(s.groups, o.last-1)
		return s.inLog(o) || current && (i < len(s.groups) && !p.has(s.groups[i].blobID) || i == len(s.groups) && !whole)
	})
	for o, b := range history {
		if o.kind != kindCheckpoint || b.stamp != 0 || o.last == 0 || keep.keepsNothing() {
			continue
		}
		var r *blobReader
		on := p.holder(o)
		err := j.unlocked(func() (err error) {
			r, err = openBlob(ctx, on, o, s.o.StoreKey)
			return err
		})
		if b.damaged = errors.Is(err, fsapi.Corrupt); err == nil {
			b.stamp = r.stamp
		} else if !b.damaged {
			return err
		}
		history[o], p.blobs[o] = b, b
	}
	expired, left := keep.expiredBlobs(history)
	due := p.sizeOf(expired)
	expired = j.withoutPinned(expired)
	left.bytes += due - p.sizeOf(expired)
	if isBucket(p.d) && !j.full && len(expired) < mergedPerDelete && !slices.ContainsFunc(expired, func(o blobID) bool {
		return o.kind != kindGroup || o.epoch != keep.base.epoch || o.last <= keep.base.last
	}) {
		expired = nil
	}
	needed := *cmp.Or(keep.kept, keep.base)
	superseded := p.spareCopies(func(o blobID) bool { return supersededBy(o, needed) && !s.inLog(o) })
	if err := j.deleteNames(ctx, append(superseded, p.forget(expired)...)); err != nil {
		return err
	}
	// A cut shows until the history is as long as it should be.
	left.cut = left.cut || p.history.cut && left.from > keep.from && left.from == p.history.from
	p.history = left
	return nil
}

func (j *catchUpPass) deleteBlobs(ctx context.Context, list []blobID) error {
	return j.deleteNames(ctx, j.p.forget(list))
}

// forget removes blobs from p.blobs, and returns the names of all their copies.
func (p *driveState) forget(list []blobID) (names []string) {
	for _, o := range list {
		if p.blobs[o].copies != onlyFirst {
			names = append(names, o.name()+ditto.Suffix)
		}
		if p.blobs[o].copies != onlySecond {
			names = append(names, o.name())
		}
		delete(p.blobs, o)
	}
	return names
}

func (j *catchUpPass) deleteNames(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	return j.unlocked(func() error { return drive.DeleteMany(ctx, j.p.d, names) })
}

// putKeyring updates the drive's two copies of the keyring.
func (j *catchUpPass) putKeyring(ctx context.Context) error {
	o, p, was, epoch := &j.s.o, j.p, j.p.keyring, j.s.epoch
	if o.Keyring == nil {
		return nil
	}
	var now []byte
	err := j.unlocked(func() (err error) {
		now, err = j.s.writeKeyring(ctx, p.d, was)
		return err
	})
	if err == nil && epoch == j.s.epoch { // a new epoch distrusts the copy
		p.keyring = string(now)
	}
	return err
}

// listBlobs calls fn for every checkpoint and group on a drive, with its size and the drive on which it opens: d, or
// afterwards its secondCopy. It returns the drive's pins, and whether it has mirror files.
func listBlobs(ctx context.Context, d drive.Drive, fn func(o blobID, size int64, on drive.Drive)) (pins []pin, mirrors bool, err error) {
	err = d.List(ctx, Prefix, "", func(b drive.Blob) error {
		if o, ok := parseName(b.Name); ok {
			fn(o, b.Size, d)
		} else if o, ok := parseName(strings.TrimSuffix(b.Name, ditto.Suffix)); ok {
			fn(o, b.Size, secondCopy{d})
		} else if p, ok := parsePin(b.Name); ok {
			pins = append(pins, p)
		}
		mirrors = mirrors || strings.HasPrefix(b.Name, prefixMirror)
		return nil
	})
	return pins, mirrors, err
}
