package checkpoint

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file tracks how much of the log each drive has. The log is a checkpoint of the metadata (the base) and groups:
// blobs of the batches committed since. catchup.go does the drives' I/O.

// driveStates holds the drives that receive the metadata.
type driveStates map[fsapi.DriveID]*driveState

// driveState tracks the metadata copy on one drive. Guarded by Shipper.logMu.
type driveState struct {
	d       drive.Drive
	blobs   map[blobID]storedBlob // as last listed and changed since; only its worker changes it
	pins    []pin                 // likewise
	listed  bool                  // blobs is current
	suspect blobID                // a checkpoint that may be on it without having been read back
	upload  <-chan struct{}       // closed when the upload of suspect has ended; nil: there is none
	keyring string                // the copy on it; "" while not known

	epoch    uint64      // in which seq counts; 0: it must be found out again
	seq      kv.Seq      // all batches up to it are there
	lagSince time.Time   // when the oldest batch came that it lacks; zero: it lacks none
	lacks    clock.Stamp // DriveStatus.Lacks
	history  historyState

	tried       uint64    // Shipper.version at the start of its last finished pass
	busySince   time.Time // when its worker started; zero: it has none
	put         *groupPut // nil: no new group is being written
	copyingBase bool
	triedKept   bool // storeKept has run since it last copied a base; the two take turns

	err       error // of the last pass
	lagLogged bool
	backoff   time.Duration
	retryAt   time.Time // no pass before, unless a Flush asks for one

	secondBackoff time.Duration
	secondRetry   time.Time // no second copy is written before

	unusedByPolicy bool           // see Options.UnusedByPolicy
	full           bool           // it ran out of space since its last checkpoint
	measured       drive.Capacity // at its last listing; zero: not known
}

// groupPut is the write of a new group to a drive.
type groupPut struct {
	alive  time.Time // when it began, or the drive last answered a probe
	probed time.Time // when the probe began that it has not answered; zero: there is none
}

// has reports whether the drive has the first copy of a blob.
func (p *driveState) has(o blobID) bool {
	b, ok := p.blobs[o]
	return ok && b.copies != onlySecond
}

// sizeOf returns the total bytes of some of the drive's blobs.
func (p *driveState) sizeOf(list []blobID) (bytes int64) {
	for _, o := range list {
		bytes += p.blobs[o].size
	}
	return bytes
}

func (p *driveState) markFailed(err error) {
	p.err, p.listed, p.epoch, p.keyring = err, false, 0, ""
	p.full = p.full || fsapi.KindOf(err) == fsapi.NoSpace
	p.backoff = min(max(2*p.backoff, minBackoff), maxBackoff)
	p.retryAt = time.Now().Add(p.backoff)
}

// refreshDrives updates s.drives after drives were added, removed or reopened. REQUIRES logMu.
func (s *Shipper) refreshDrives() {
	present := map[fsapi.DriveID]bool{}
	drives, unnamed := s.selector.selectDrives(s.ctx, s.drives)
	for _, d := range drives {
		id := d.Info().ID
		present[id] = true
		if p := s.drives[id]; p == nil || p.d != d { // new, or opened again
			s.drives[id] = &driveState{d: d}
		}
		s.drives[id].unusedByPolicy = unnamed[id]
	}
	maps.DeleteFunc(s.drives, func(id fsapi.DriveID, _ *driveState) bool { return !present[id] })
}

// sorted returns the drives in ID order.
func (all driveStates) sorted() []*driveState {
	return slices.SortedFunc(maps.Values(all), func(a, b *driveState) int { return cmp.Compare(a.d.Info().ID, b.d.Info().ID) })
}

func isBucket(d drive.Drive) bool { return d.Info().Kind == "bucket" }

// compareReadCost orders drives for reading: buckets, whose downloads may be billed, come last, after disks that sleep.
func compareReadCost(a, b drive.Drive) int {
	cost := func(d drive.Drive) int {
		switch {
		case isBucket(d):
			return 2
		case d.Info().Spindown:
			return 1
		}
		return 0
	}
	return cmp.Compare(cost(a), cost(b))
}

// groupAfter returns the index of the first of a log's groups with a batch after seq.
func groupAfter(groups []storedGroup, seq kv.Seq) int {
	return sort.Search(len(groups), func(i int) bool { return groups[i].last > seq })
}

// inLog reports whether a blob belongs to the current log. REQUIRES logMu.
func (s *Shipper) inLog(o blobID) bool {
	if o.kind == kindCheckpoint {
		return s.base != nil && *s.base == o
	}
	i := groupAfter(s.groups, o.last-1)
	return i < len(s.groups) && s.groups[i].blobID == o
}

// hasUpTo reports whether the drive can restore batch seq of an epoch.
func (p *driveState) hasUpTo(epoch uint64, seq kv.Seq) bool {
	return p.epoch != 0 && p.epoch == epoch && p.seq >= seq
}

// updateProgress advances a drive's seq and lagSince over the blobs that it has. REQUIRES logMu.
func (s *Shipper) updateProgress(p *driveState) {
	if p.listed && s.base != nil && p.has(*s.base) && !p.hasUpTo(s.epoch, s.base.last) {
		p.epoch, p.seq = s.epoch, s.base.last
	}
	for _, g := range s.groups[groupAfter(s.groups, p.seq):] {
		if !p.hasUpTo(s.epoch, g.first-1) {
			break
		}
		if g.since.After(p.lagSince) {
			p.lagSince = g.since
		}
		if !p.has(g.blobID) {
			break
		}
		p.seq = g.last
	}
	if p.hasUpTo(s.epoch, s.lastShipped()) {
		p.lagSince = time.Time{}
	} else if p.lagSince.IsZero() {
		p.lagSince = time.Now()
	}
}

// updateLacks follows updateProgress, and sets p.lacks. REQUIRES logMu.
func (s *Shipper) updateLacks(p *driveState) {
	switch i := groupAfter(s.groups, p.seq); {
	case s.base != nil && i < len(s.groups) && p.hasUpTo(s.epoch, s.groups[i].first): // it has a part of that group
		p.lacks = max(p.lacks, s.groups[i].oldest)
	case s.base != nil && i < len(s.groups) && p.hasUpTo(s.epoch, s.groups[i].first-1):
		p.lacks = s.groups[i].oldest
	case s.base != nil && p.hasUpTo(s.epoch, s.lastShipped()):
		p.lacks = s.pending.oldest
	case p.lacks != 0: // it waits for a checkpoint, and has gained nothing since
	case s.base == nil:
		p.lacks = s.pending.oldest
	case p.listed:
		p.lacks = s.baseStamp
	}
}

// cachedGroups bounds the sealed groups that stay in memory for slower drives, in multiples of Options.GroupBytes.
const cachedGroups = 4

// trimCache frees the sealed groups that no healthy drive needs, and the oldest beyond the limit. One that no drive has
// stays. REQUIRES logMu.
func (s *Shipper) trimCache() {
	room := cachedGroups * s.o.GroupBytes
	for _, o := range slices.Backward(slices.SortedFunc(maps.Keys(s.cache), compareByEnd)) {
		stored, needed := false, false
		for _, p := range s.drives {
			stored, needed = stored || p.has(o), needed || !p.has(o) && p.err == nil
		}
		if room -= int64(len(s.cache[o])); !s.inLog(o) || stored && (!needed || room < 0) {
			delete(s.cache, o)
		}
	}
}

// onlyInMemory reports whether the log has a group that no drive has stored yet. REQUIRES logMu.
func (s *Shipper) onlyInMemory() bool {
	for o := range s.cache {
		if s.inLog(o) && !s.drives.contains(func(p *driveState) bool { return p.has(o) }) {
			return true
		}
	}
	return false
}

// contains reports whether match is true of a drive.
func (all driveStates) contains(match func(*driveState) bool) bool {
	for _, p := range all {
		if match(p) {
			return true
		}
	}
	return false
}
