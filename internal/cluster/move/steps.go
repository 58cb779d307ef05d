package move

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	pollInterval  = 300 * time.Millisecond // between checks of the replica's progress
	retryInterval = 3 * time.Second        // after a failure
	maxSwitchLag  = 10                     // seconds that a replica may be behind when the switch begins
	// switchTimeout is how long a switch may take before it is rolled back. Doors wait longer than that.
	switchTimeout = 20 * time.Second
)

// run takes steps until the move has ended. The stored state selects the step, and a failed step is retried:
//
//	MoveCopying     copy, until the replica has nearly caught up, and has all its copies
//	MoveSwitching   switchOver; a failure before the route changes leads back to MoveCopying
//	MoveLeaving     deleteSource
//	MoveCancelling  deleteTarget
func (m *move) run(ctx context.Context) {
	for ctx.Err() == nil && m.mover.get(m.record().ID) == m {
		pause, err := m.next(ctx)
		if ctx.Err() != nil {
			return
		}
		m.mover.mu.Lock()
		was := m.lastErr
		m.lastErr = err
		m.mover.mu.Unlock()
		if err != nil {
			pause = retryInterval
			if was == nil || was.Error() != err.Error() {
				rec := m.record()
				m.mover.o.Log.Warn("a step of a volume move failed; retrying", "volume", rec.Source, "to", rec.To, "state", rec.State, "err", err)
			}
		}
		if pause == 0 {
			continue
		}
		select {
		case <-ctx.Done():
		case <-m.wakeup:
		case <-m.mover.o.Clock.After(pause):
		}
	}
}

// next takes one step, and returns how long to wait after it.
func (m *move) next(ctx context.Context) (pause time.Duration, err error) {
	m.step.Lock()
	defer m.step.Unlock()
	if rec := m.record(); m.mover.get(rec.ID) != m {
		return 0, nil
	} else if rec.State == api.MoveSwitching {
		return 0, m.switchOver(ctx, &rec)
	} else if rec.State == api.MoveLeaving {
		return 0, m.deleteSource(ctx, &rec)
	} else if rec.State == api.MoveCancelling {
		return 0, m.deleteTarget(ctx, &rec)
	}
	caughtUp, err := m.copy(ctx)
	if err != nil || !caughtUp {
		return pollInterval, err
	}
	return 0, m.change(ctx, func(r *record) { r.State = api.MoveSwitching })
}

// thaw makes the source writable again if it is frozen for this move.
func (m *move) thaw(ctx context.Context, rec *record) error {
	from, _ := m.mover.sides(rec)
	own, err := from.localState(ctx, true)
	if err != nil || own.FrozenFor != rec.replicaName() {
		return err
	}
	if err := m.renewFence(ctx, rec); err != nil {
		return err
	}
	return do(ctx, from, apiv1.ReplicationFreeze, api.ReplicationFreeze{Volume: from.volume, ReplicaName: rec.replicaName(), Unfreeze: true, Fence: rec.Fence})
}

// copy makes sure that the replica exists and follows. caughtUp reports whether the switch can begin.
func (m *move) copy(ctx context.Context) (caughtUp bool, err error) {
	rec := m.record()
	from, to := m.mover.sides(&rec)
	if err := m.thaw(ctx, &rec); err != nil { // a switch may have been interrupted
		return false, err
	}
	r, err := to.replica(ctx)
	if err != nil {
		return false, err
	}
	if r == nil {
		if err := to.follow(ctx, from, rec.From, rec.replicaName(), rec.History); err != nil {
			return false, err
		}
		return false, to.copySettings(ctx, from, true)
	}
	m.mover.mu.Lock()
	m.done, m.total = r.BytesDone, r.BytesTotal
	m.mover.mu.Unlock()
	switch {
	case r.State == api.ReplicaPromoting: // finish the promotion; the next step follows again
		return false, do(ctx, to, apiv1.PromoteReplica, api.ReplicaPromote{Volume: rec.Target, Force: true})
	case rec.History && !r.WithHistory: // a leader of an earlier release left the trash out
		if err := to.delete(ctx); err != nil {
			return false, err
		}
		return false, from.forget(ctx, rec.replicaName())
	case r.Error != "":
		return false, fsapi.Errorf(fsapi.NoDevice, "%s", r.Error)
	case r.LagSeconds == nil || *r.LagSeconds > maxSwitchLag:
		return false, nil
	}
	if err := m.mover.checkSource(ctx, &rec); err != nil {
		return false, err
	}
	if err := to.copySettings(ctx, from, true); err != nil {
		return false, err
	}
	return true, to.requireCopiesOf(ctx, from)
}

// switchOver routes the volume to the target. Doors wait meanwhile.
func (m *move) switchOver(ctx context.Context, rec *record) error {
	if m.mover.o.Routes.Arrived(rec.route()) { // a crash came after Repoint
		return m.change(ctx, func(r *record) { r.State = api.MoveLeaving })
	}
	defer m.hold()()
	if !m.decided {
		if err := m.handOver(ctx, rec); err != nil {
			return errors.Join(err, m.rollBack(ctx, rec))
		}
		m.decided = true
	}
	// After an error the new route may or may not be durable, so the source stays frozen until a retry succeeds.
	if err := m.mover.o.Routes.Repoint(context.WithoutCancel(ctx), rec.route()); err != nil {
		return err
	}
	m.mover.o.Log.Info("a volume has moved to another group", "volume", m.mover.o.Volumes.NameOf(rec.ID), "from", rec.From, "to", rec.To)
	return m.change(ctx, func(r *record) { r.State = api.MoveLeaving })
}

// handOver freezes the source, and gives the target its last changes, settings and sessions.
func (m *move) handOver(ctx context.Context, rec *record) error {
	if err := m.renewFence(ctx, rec); err != nil {
		return err
	}
	from, to := m.mover.sides(rec)
	ctx, cancel := context.WithTimeout(ctx, switchTimeout)
	defer cancel()
	// Both sides get the new fencing token first.
	if err := do(ctx, from, apiv1.ReplicationUsers, api.ReplicationUsers{Volume: from.volume, To: rec.To, Fence: rec.Fence}); err != nil {
		return err
	}
	if err := do(ctx, to, apiv1.ReplicationDismiss, api.ReplicationUsers{Volume: to.volume, Fence: rec.Fence}); err != nil {
		return err
	}
	if err := to.promote(ctx, from, rec.replicaName()); err != nil {
		return err
	}
	if rec.History && !rec.WithoutHistory {
		if err := to.requireSnapshots(ctx, from); err != nil {
			return err
		}
	}
	if err := to.copySettings(ctx, from, false); err != nil {
		return err
	}
	return to.copySessions(ctx, from, rec.To)
}

// rollBack returns to the source after a failed switch.
func (m *move) rollBack(ctx context.Context, rec *record) error {
	if err := ctx.Err(); err != nil {
		return err // the next leader continues
	}
	// The record changes first: after a crash, copy then thaws the volume.
	if err := m.change(ctx, func(r *record) { r.State = api.MoveCopying }); err != nil {
		return err
	}
	return m.thaw(ctx, rec)
}

// deleteSource deletes the source after the route has changed, and ends the move.
func (m *move) deleteSource(ctx context.Context, rec *record) error {
	o := &m.mover.o
	from, to := m.mover.sides(rec)
	if rec.To == 0 {
		to.volume = o.Volumes.NameOf(rec.ID)
	}
	if rec.From != 0 { // in group 0, the new route has replaced the source, and its sessions must end at once
		if err := m.awaitLastCopies(ctx, to); err != nil {
			return err
		}
		if err := m.awaitWebhooks(ctx, rec); err != nil {
			return err
		}
		defer o.Routes.Hold(rec.From)()
		// A change that reached the source despite the freeze must not be lost.
		if err := to.verifyUnlessDeleted(ctx, from, rec.replicaName()); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "the old place in group %d, %s, is kept: %w", rec.From, rec.Source, err)
		}
		if err := from.delete(ctx); err != nil { // before releaseSource: verify needs that snapshot
			return err
		}
	} else if v := o.Volumes.ByID(rec.ID); v != nil {
		if err := o.Volumes.CloseMoved(ctx, v); err != nil {
			return err
		}
	}
	if err := to.releaseSource(ctx); err != nil {
		return err
	}
	return m.end(ctx)
}

// awaitLastCopies returns an error until the changes that arrived during the switch have their copies, too.
func (m *move) awaitLastCopies(ctx context.Context, to side) error {
	if m.copied {
		return nil
	}
	if _, err := to.localState(ctx, true); err != nil {
		return volumes.IgnoreNotExist(err) // see verifyUnlessDeleted
	}
	err := to.requireCopies(ctx, nil)
	m.copied = err == nil
	return err
}

// awaitWebhooks returns an error until the webhooks of the volume's S3 bucket have received all events of the
// source. Once the source is deleted, a new leader could not map its changes to the bucket.
func (m *move) awaitWebhooks(ctx context.Context, rec *record) error {
	o := &m.mover.o
	c := o.Settings.Now()
	if len(c.Webhooks) == 0 || c.S3.Listen == "off" || c.S3.Listen == "" {
		return nil
	}
	fs, err := o.Volumes.Numbered(rec.ID)
	if err != nil {
		return volumes.IgnoreNotExist(err)
	}
	settings, err := fs.Getxattr(ctx, fsapi.Root, fsapi.RootIno, vfs.BucketXattr)
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	for _, w := range c.Webhooks {
		if !s3.UsesWebhook(settings, w.Name) {
			continue
		}
		if m.lastBatch == 0 {
			if m.lastBatch, err = o.Routes.Feeds.Feed(rec.From, true).Last(ctx); err != nil {
				return err
			}
		}
		next, err := s3.WebhookCursor(ctx, o.Meta, w.Name, rec.From)
		if err != nil {
			return err
		}
		if next <= m.lastBatch {
			return fsapi.Errorf(fsapi.Busy, "webhook %s has not received the last events from group %d yet", w.Name, rec.From)
		}
	}
	return nil
}

// deleteTarget deletes the target of a cancelled move.
func (m *move) deleteTarget(ctx context.Context, rec *record) error {
	from, to := m.mover.sides(rec)
	if err := m.thaw(ctx, rec); err != nil {
		return err
	}
	if rec.To != 0 {
		defer m.mover.o.Routes.Hold(rec.To)()
	}
	if err := to.delete(ctx); err != nil {
		return err
	}
	if err := m.thaw(ctx, rec); err != nil { // a promotion may have been under way there
		return err
	}
	if err := from.forget(ctx, rec.replicaName()); err != nil {
		return err
	}
	return m.end(ctx)
}

// renewFence gives the move a fence token above all earlier ones. Only the current leader can store one. REQUIRES step.
func (m *move) renewFence(ctx context.Context, rec *record) error {
	o := &m.mover.o
	m.mover.fenceMu.Lock()
	defer m.mover.fenceMu.Unlock()
	last, err := volumes.ReadFence(ctx, o.Meta, volumes.FenceSetting)
	if err != nil {
		return err
	}
	rec.Fence = max(last+1, uint64(max(o.Clock.Now().UnixMilli(), 0))) // the setting may come from an old backup
	if err := o.Meta.PutSetting(ctx, volumes.FenceSetting, fmt.Append(nil, rec.Fence)); err != nil {
		return err
	}
	return m.change(ctx, func(r *record) { r.Fence = rec.Fence })
}
