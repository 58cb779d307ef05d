package chaos

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/teststore"
)

// This file recovers from what each failure would have left at an instant.

// lastMoments is the most that "only the last moments are lost" may mean.
const lastMoments = 2 * time.Minute

// losesOnlyMoments reports whether status says that only the newest metadata would be lost.
func losesOnlyMoments(f *api.SurvivalFailure) bool {
	v := f.Verdict
	return v.Answer == "only the last moments are lost" && v.CompleteAt == nil && !strings.Contains(v.Why, "no complete state")
}

func describe(f *api.SurvivalFailure) string {
	text := fmt.Sprintf("without %s %s, status says '%s'", f.Kind, f.Name, f.Verdict.Answer)
	if at := f.Verdict.CompleteAt; at != nil {
		return text + ", complete at " + clockTime(*at)
	}
	return text
}

// expect returns what status, the ack class and the last flush have promised for a failure.
func (b *backupSim) expect(in *instant, f *api.SurvivalFailure) (want expectation) {
	if at := f.Verdict.CompleteAt; at != nil {
		want.writtenBefore, want.readable = *at, true
	}
	switch {
	case in.stale:
	case in.unsynced && !f.LosesDataDir: // status assumes that the server goes on, but the copy is that of a power cut
	case f.Verdict.Outcome == api.OutcomeSafe:
		want.syncedBefore, want.readable = endOfTime(), true
	case losesOnlyMoments(f) && in.time.Sub(in.ledger.started) > lastMoments: // a stopped server copies nothing
		want.syncedBefore, want.readable = in.time.Add(-lastMoments), true
	}
	all := func(holds func(policy.Copies) bool) bool {
		return !slices.ContainsFunc(in.ledger.layouts, func(c policy.Copies) bool { return !holds(c) })
	}
	// A tier that takes the place of another is in its first upload, and status says that it has no complete state.
	kept := slices.ContainsFunc(fsapi.Tiers(), func(tier string) bool {
		return all(func(c policy.Copies) bool {
			return survives(slices.DeleteFunc(slices.Clone(c), func(w policy.Copy) bool { return w.Tier != tier }), f.Drives)
		})
	})
	if flushed := in.ledger.flushed; flushed.After(want.writtenBefore) && kept {
		want.writtenBefore, want.readable = flushed, true
	}
	remote := b.policy.Ack == policy.AckRemote
	// What fsync has acknowledged has the redundancy of the first tier, whatever status says.
	mirrored := f.Kind == api.LossDisk && all(func(c policy.Copies) bool { return c[0].FaultTolerance() > 0 })
	if mirrored || remote && !hasBucket(strings.Join(f.Drives, " ")) {
		want.syncedBefore = endOfTime()
	}
	want.together = !remote // there each file gets its own last state, and no fsync is missing
	return want
}

// checkInstant recovers from two of the failures that status has named: of a drive, and of the machine or the house. More
// instants find more than more failures of each.
func (b *backupSim) checkInstant(in *instant) error {
	tried := map[bool]bool{}
	for _, i := range newRand(in.seed).Perm(len(in.status.Failures)) {
		f := &in.status.Failures[i]
		want, ofDisk := b.expect(in, f), f.Kind == api.LossDisk
		if tried[ofDisk] || want.promise == (promise{}) && !survives(in.ledger.layouts[0], f.Drives) {
			continue
		}
		tried[ofDisk] = true
		what := fmt.Sprintf("instant %d at %s, %s", slices.Index(b.observer.instants, in)+1, clockTime(in.time), describe(f))
		b.logf("RECOVERY from %s", what)
		if err := b.checkFailure(in, f, want); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

func (b *backupSim) checkFailure(in *instant, f *api.SurvivalFailure, want expectation) error {
	s, err := b.aftermath(in, f)
	if err != nil || len(s.ownedDrives()) == 0 {
		return err
	}
	if f.LosesDataDir && s.oneIn(extractOneIn) {
		got, err := s.extract()
		if err == nil {
			err = got.check(in.past, want)
		} else if want.promise == (promise{}) {
			err = nil
		}
		if err != nil {
			return fmt.Errorf("extract: %w", err)
		}
	}
	if f.LosesDataDir {
		if err := s.recoverFromDrives(); err != nil {
			if want.promise == (promise{}) {
				b.logf("nothing was promised, and the recovery fails: %v", err)
				return nil
			}
			return fmt.Errorf("recover: %w", err)
		}
	}
	err = s.checkServed(in, want)
	if err == nil || f.LosesDataDir || want.promise == (promise{}) || f.Verdict.Outcome == api.OutcomeSafe && !in.stale && !in.unsynced {
		return err
	}
	// The metadata has survived, and is newer than the data that is left.
	b.logf("the operator goes back, since %v", err)
	if err := s.recoverFromDrives(); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	return s.checkServed(in, want)
}

// aftermath returns a machine with what a failure leaves of an instant. Its lines are fast.
func (b *backupSim) aftermath(in *instant, f *api.SurvivalFailure) (*sim, error) {
	s := newSim(b.ctx, b.script, b.schedule, b.log.With("in", "recovery"))
	s.rng, s.options = newRand(in.seed), b.options
	s.options.Config.Read.OutageWait = 0 // the lost drives never return
	s.disks = disks{cloneDisk(in.disks.system), cloneDisk(in.disks.drives)}
	if f.LosesDataDir {
		if err := s.removeDataDir(); err != nil {
			return nil, err
		}
	}
	for _, old := range b.drives {
		d := &simDrive{slot: old.slot, name: old.name, where: old.where, id: old.id}
		s.drives = append(s.drives, d)
		s.driveAt.Store(d.where, d)
		// A drive that is newer than a stale status would have been lost with the others of its kind.
		unnamed := in.stale && f.Kind != api.LossDisk && (d.tier() == "hot" || d.tier() == "warm" && f.Kind == api.LossSite)
		if d.wiped = unnamed || slices.Contains(f.Drives, d.name) || !slices.Contains(in.drives, old); d.wiped {
			d.setFault(offline, nil)
		}
		if old.bucket == nil {
			continue
		}
		d.bucket = objmem.New(objmem.Options{Name: d.name})
		s.driveAt.Store(d.bucket.Traits().URL, d)
		if !d.wiped {
			if err := in.buckets[old].writeTo(s.ctx, d.bucket); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

// ownedDrives returns the drives that are left, except those that the store has not claimed yet, or has given up.
func (s *sim) ownedDrives() []*simDrive {
	return slices.DeleteFunc(s.liveDrives(), func(d *simDrive) bool {
		const owner = ".strake/owner"
		return !s.partExists(part{d, owner})
	})
}

// recoverFromDrives runs 'strake fsck --rebuild' on a new data directory, with the drives that are left.
func (s *sim) recoverFromDrives() error {
	if err := s.removeDataDir(); err != nil {
		return err
	}
	o := s.launch()
	req := recovery.RebuildRequest{ServerGone: true, Machine: o.Machine, Notify: func(text string) { s.log.Info(text) }}
	for _, d := range s.ownedDrives() {
		req.From = append(req.From, d.where)
	}
	return recovery.Rebuild(s.ctx, teststore.Opener(o), o.Config, req, s.logEvent)
}

// checkServed starts a server, and checks its files and snapshots.
func (s *sim) checkServed(in *instant, want expectation) error {
	if err := s.open(); err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithCancel(s.ctx)
		cancel()
		_ = s.store.Close(ctx) // it lacks drives, and is thrown away
	}()
	fs := s.store.Local
	if err := readVolume(s.ctx, fs).check(in.past, want); err != nil {
		s.explain(err)
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(in.ledger.snapshots)) {
		r := in.ledger.snapshots[name]
		promised := !r.created.IsZero() && r.created.Before(want.writtenBefore) && !r.deleted
		if _, err := fs.Snapshot(s.ctx, name); err != nil {
			if promised {
				return fmt.Errorf("snapshot %s: %w", name, err)
			}
			continue
		}
		got := readTree(s.ctx, fs, path.Join("/", vfs.VirtualName, "snapshots", name))
		if !promised { // it may lack data, but must have none that is wrong
			maps.DeleteFunc(got, func(_ string, f foundFile) bool { return f.err != nil })
		}
		p, whole := r.past, expectation{together: true}
		if p == nil {
			p = in.past
		}
		if promised {
			whole.writtenBefore, whole.readable = r.began, true
		}
		if err := got.check(p, whole); err != nil {
			return fmt.Errorf("snapshot %s: %w", name, err)
		}
	}
	return nil
}
