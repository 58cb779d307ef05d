package chaos

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/vfs"
)

// snapshot creates the named snapshot, or deletes it if it exists. No name is used twice.
func (b *backupSim) snapshot() error {
	name := b.args["name"]
	for b.ledger.snapshots[name].deleted {
		name += "+"
	}
	record := func(r snapshotRecord) {
		all := map[string]snapshotRecord{}
		maps.Copy(all, b.ledger.snapshots)
		all[name], b.ledger.snapshots = r, all
	}
	r, exists := b.ledger.snapshots[name]
	if r.deleted = exists; exists {
		record(r)
		return b.store.Local.DeleteSnapshot(b.ctx, fsapi.Root, name)
	}
	r.began = time.Now()
	record(r)
	if _, err := b.store.Local.CreateSnapshot(b.ctx, fsapi.Root, vfs.Snapshot{Name: name}); err != nil {
		return err
	}
	r.past = b.history.now()
	if err := b.syncMeta(); err != nil { // or a kill could take it back
		return err
	}
	r.created = time.Now()
	record(r)
	return nil
}

// flush runs 'strake flush'.
func (b *backupSim) flush() error {
	n := b.store
	if err := b.syncfs(); err != nil {
		return err
	}
	done, err := n.Upkeep.Uploads.ReleaseUploads(b.ctx)
	defer done()
	if err != nil {
		return err
	}
	if err := n.Volumes.Remote.Flush(b.ctx); err != nil {
		return err
	}
	n.Backups.PackJournal(b.ctx)
	limited, cancel := context.WithTimeout(b.ctx, 10*time.Second)
	defer cancel()
	_ = n.Upkeep.Points.Advance(limited) // nor does the command report this
	return n.Backups.Flush(b.ctx)
}

// flushCopies runs 'strake flush --copies'.
func (b *backupSim) flushCopies() error {
	began := time.Now()
	if err := inOrder(b.flush, b.awaitBacklog, b.flush); err != nil {
		return err
	}
	b.ledger.flushed, b.ledger.layouts = began, []policy.Copies{b.policy.Copies}
	return nil
}

func (b *backupSim) awaitBacklog() error {
	for deadline := time.Now().Add(6 * time.Hour); time.Now().Before(deadline); time.Sleep(time.Second) {
		backlog := admin.Backlog(b.ctx, b.store.Upkeep)
		empty := backlog.Segments+backlog.Paths == 0
		if b.store.Upkeep.Uploads.BacklogPolled(empty); empty {
			return nil
		}
	}
	return errors.New("the backlog does not end")
}

func (b *backupSim) setLine() error {
	b.setRate(b.args.number("rate"))
	return nil
}

// outage makes the drives of the named tier unreachable for a while.
func (b *backupSim) outage() error {
	return b.duringOutage(b.drivesOn(b.args["drive"]), func() error { return nil })
}

// duringOutage calls f at the start of an outage of some drives.
func (b *backupSim) duringOutage(away []*simDrive, f func() error) error {
	for _, d := range away {
		d.setFault(offline, nil)
	}
	if err := f(); err != nil {
		return err
	}
	time.Sleep(b.duration())
	for _, d := range away {
		d.setFault(healthy, nil)
	}
	for deadline := time.Now().Add(20 * time.Minute); slices.ContainsFunc(away, b.isReturning); time.Sleep(2 * time.Second) {
		if time.Now().After(deadline) {
			return errors.New("the store does not use a drive that has returned")
		}
	}
	return nil
}

func (b *backupSim) restartServer() error {
	b.observer.setStatus(nil)
	return inOrder(b.stop, b.open, b.serve)
}

// collect runs 'strake gc'.
func (b *backupSim) collect() error {
	if err := b.store.Local.FlushAll(); err != nil {
		return err
	}
	b.store.Local.ReclaimNow()
	if err := b.pack(); err != nil {
		return err
	}
	_, err := b.store.Upkeep.GC(b.ctx, upkeep.GCOptions{SkipDelay: b.skipDelay(), Defrag: b.skipDelay()})
	return b.unexcused(err)
}

// evictAll asks the store to evict every copy that a policy calls evictable. It may refuse.
func (b *backupSim) evictAll() error {
	list, err := b.liveSegments()
	for i := range list {
		for _, want := range list[i].Want {
			if !want.Evictable {
				continue
			}
			if err := b.store.Upkeep.Evict(b.ctx, list[i].ID, want.Tier); err != nil {
				b.logf("not evicted: %v", err)
			}
		}
	}
	return err
}

// newCheckpoint has the drives get a new full copy of the metadata.
func (b *backupSim) newCheckpoint() error {
	b.store.Backups.NewEpoch("the script asks for it")
	return b.unexcused(b.store.Backups.Flush(b.ctx))
}

// relayout adds the drives for other copies, and sets these.
func (b *backupSim) relayout() error {
	p, err := parseCopies(b.args["copies"])
	if err != nil || b.script.store["ack"] != "" && !hasBucket(b.args["copies"]) {
		return err
	}
	for _, d := range b.newDrivesFor(p.Copies) {
		if err := b.addDrive(d); err != nil {
			return err
		}
	}
	b.policy.Copies, b.ledger.layouts = p.Copies, append(slices.Clip(b.ledger.layouts), p.Copies)
	return b.store.Local.SetPolicy(b.ctx, fsapi.Root, fsapi.RootIno, b.policy)
}

func (b *backupSim) replaceFirstDrive() error { return b.swapFirstDrive(b.replaceDrive) }
func (b *backupSim) removeFirstDrive() error  { return b.swapFirstDrive(b.evacuateDrive) }

// replaceInOutage starts to replace the first disk in the middle of an outage of that disk and the bucket. Both return.
func (b *backupSim) replaceInOutage() error {
	old := b.drivesOn("hot")[0]
	by := b.newDrive(old.slot)
	return b.duringOutage(append(b.drivesOn("cold"), old), func() (err error) {
		time.Sleep(b.duration())
		if _, err := b.store.Upkeep.Sweep(b.ctx); err != nil { // so that overwritten data counts as dead
			return err
		}
		by.id, err = b.store.DriveManager.Replace(b.ctx, old.id, api.DriveReplace{Path: by.where, SameDisk: true}, 0)
		return err
	})
}

// swapFirstDrive moves the data of a drive of the named tier to a new one. As soon as the store lets the old one go, the
// operator throws it away.
func (b *backupSim) swapFirstDrive(move func(old, by *simDrive) error) error {
	list := b.drivesOn(b.args["drive"])
	if len(list) == 0 {
		return nil
	}
	old := list[0]
	if err := move(old, b.newDrive(old.slot)); err != nil {
		return err
	}
	old.wiped = true
	old.setFault(offline, nil)
	return nil
}
