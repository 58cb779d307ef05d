package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Metadata flushes the metadata and the journal, and collects garbage.
type Metadata struct {
	inherited *inheritance
	engine    kv.Engine
	meta      *meta.Store
	drives    *drives.Table
	upkeep    *upkeep.Upkeep
	budget    *local.Budget
	volumes   *volumes.Table
	backups   *backup.Manager
	routes    *route.Table
	failover  bool
}

// flushWithMounts is flush after the barrier of this process's mounts (D33). When all else is saved, it returns
// fsapi.Lost for files that lack writes.
func (h *Metadata) flushWithMounts(ctx context.Context, req apiv1.FlushRequest) (api.Empty, error) {
	if req.AcceptLoss { // first, so that a loss which this flush finds is reported
		for _, v := range h.volumes.All() {
			v.Local.AcceptLosses()
		}
	}
	h.drives.ProbeSoon() // the mounts may wait for a drive that has returned
	mountErr := localmount.SyncAll(ctx)
	if err := h.flushGroup(ctx); err != nil { // one mount's failure must not keep the rest from being saved
		return api.Empty{}, err
	}
	groupsErr := h.routes.Flush(ctx, req)
	errs := []error{groupsErr, mountErr}
	for _, v := range h.volumes.All() {
		if err := v.Local.CheckIntact(ctx); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", v.Name(), err))
		}
	}
	return api.Empty{}, joinFlushErrors(errs)
}

// joinFlushErrors is errors.Join, but its kind is fsapi.Lost only if that of all errors is. Callers take that kind to mean
// that everything else is saved.
func joinFlushErrors(errs []error) error {
	all := errors.Join(errs...)
	for _, err := range errs {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			err = joinFlushErrors(joined.Unwrap())
		}
		if kind := fsapi.KindOf(err); err != nil && kind != fsapi.Lost {
			return fsapi.Errorf(kind, "%s", all.Error())
		}
	}
	return all
}

// flush writes back all volumes and copies the metadata to the drives, in all groups. Callers that also need all
// pending copies written then poll wal.
func (h *Metadata) flush(ctx context.Context) error {
	if err := h.flushGroup(ctx); err != nil {
		return err
	}
	if err := h.routes.Flush(ctx, apiv1.FlushRequest{}); !errors.Is(err, fsapi.Lost) { // an earlier loss must not prevent a recovery kit
		return err
	}
	return nil
}

// pointTimeout bounds how long a flush waits for other upkeep in order to move the complete points.
const pointTimeout = 10 * time.Second

// flushGroup is flush for this metadata group.
func (h *Metadata) flushGroup(ctx context.Context) error {
	h.inherited.propagate(ctx, "") // wal reports a failure
	h.drives.ProbeSoon()           // a bucket may have returned during its backoff
	for _, v := range h.volumes.All() {
		if err := v.Local.Syncfs(ctx); err != nil {
			return err
		}
	}
	done, err := h.upkeep.Uploads.ReleaseUploads(ctx)
	defer done()
	if err != nil {
		return err
	}
	if err := h.volumes.Remote.Flush(ctx); err != nil { // Syncfs follows only the policy of the root
		return err
	}
	h.backups.PackJournal(ctx)
	limited, cancel := context.WithTimeout(ctx, pointTimeout)
	defer cancel()
	_ = h.upkeep.Points.Advance(limited) // nothing is less durable without it, and status tells the point's time
	return h.backups.FlushAny(ctx)
}

func (h *Metadata) wal(ctx context.Context, _ api.Empty) (api.Wal, error) {
	journal, err := h.meta.JournalBytes(ctx)
	backlog := h.routes.AddBacklog(ctx, Backlog(ctx, h.upkeep))
	if failed := h.inherited.failure.Load(); failed != nil {
		backlog = route.SumBacklogs(backlog, api.Backlog{Paths: 1, PathError: behindText + (*failed).Error()})
	}
	h.upkeep.Uploads.BacklogPolled(backlog.Segments+backlog.Paths == 0)
	return api.Wal{
		LastSeq: uint64(h.engine.LastSeq()), DurableSeq: uint64(h.engine.DurableSeq()), BackupSeq: h.backups.Seq(),
		JournalBytes: journal, DirtyBytes: h.budget.Used(), Backlog: backlog,
	}, err
}

// GC runs one pass of upkeep. Data that cannot be packed because the drives are full does not stop it:
// packing is tried again once space has been freed.
func (h *Metadata) GC(ctx context.Context, req api.GC) (api.GCReport, error) {
	out := api.GCReport{SkipReasons: []string{}}
	if req.SkipDelay && h.failover {
		return out, errNotNow
	}
	ahead, err := h.aheadOfJournal(ctx, req)
	if err != nil {
		return out, err
	}
	if err := h.volumes.ReclaimDeleted(ctx); err != nil {
		out.SkipReasons = append(out.SkipReasons, fmt.Sprintf("deleted volumes could not be released yet: %v", err))
	}
	packed, stuck := h.pack(ctx)
	if ctx.Err() != nil {
		return out, stuck
	}
	r, err := h.upkeep.GC(ctx, upkeep.GCOptions{SkipDelay: req.SkipDelay, DeleteUnreadable: req.Unreadable, Defrag: req.SkipDelay, AheadOfJournal: ahead})
	if meta.IsQueued(err) {
		return out, fsapi.Errorf(fsapi.NoSpace, "%s were freed, but %w", units.FormatSize(r.Collect.Bytes), err)
	}
	if stuck != nil && r.Collect.Deleted > 0 && ctx.Err() == nil {
		packed, stuck = h.pack(ctx)
	}
	if stuck != nil {
		out.SkipReasons = append(out.SkipReasons, fmt.Sprintf("what was written last could not be moved to the drives yet: %v", stuck))
	}
	out.Packed, out.Swept, out.Compacted = int64(packed.Frames), int64(r.Swept), int64(r.Compact.Segments)
	out.Condemned, out.Deleted = int64(r.Collect.Condemned), int64(r.Collect.Deleted)
	out.FreedBytes, out.Orphans = r.Collect.Bytes+r.Orphans.Bytes, int64(r.Orphans.Deleted)
	out.Unreadable = int64(r.Orphans.Unreadable)
	if q, err := h.quarantine(ctx); err == nil {
		out.QuarantinedBytes = q.Bytes
	}
	for _, d := range append(packed.Bad, r.Skipped()...) {
		out.SkipReasons = append(out.SkipReasons, d.String())
	}
	if len(r.Collect.Lagging) > 0 {
		out.SkipReasons = append(out.SkipReasons,
			"dead data stays on drives whose copy of the metadata is behind, until they catch up: 'strake status' names them")
	}
	if r.Collect.ForPoint > 0 {
		out.SkipReasons = append(out.SkipReasons, fmt.Sprintf(
			"%d dead segments belong to the last complete state of a tier, and stay until it has the newer data: see 'strake pending'", r.Collect.ForPoint))
	}
	if packed.Waiting > 0 {
		out.SkipReasons = append(out.SkipReasons, fmt.Sprintf("%d frames or more stay in the journal for now: %v", packed.Waiting, packed.WaitCause))
	}
	if r.Compact.Waiting > 0 {
		out.SkipReasons = append(out.SkipReasons, fmt.Sprintf("%d segments are compacted later: %v", r.Compact.Waiting, r.Compact.WaitCause))
	}
	return out, err
}

// pack moves everything written so far from the journal to segments, except removed files.
func (h *Metadata) pack(ctx context.Context) (upkeep.PackReport, error) {
	var errs []error
	for _, v := range h.volumes.All() {
		errs = append(errs, v.Local.FlushAll())
		v.Local.ReclaimNow()
	}
	r, err := h.upkeep.Pack(ctx)
	return r, errors.Join(append(errs, err)...)
}

// errNotNow rejects --now in a cluster with failover. Skipping the GC delay is safe only if no other leader can
// have writes in flight (see package upkeep).
var errNotNow = fsapi.Errorf(fsapi.NotSupported, "--now is not available in a cluster with failover: "+
	"writes of an earlier leader may still be in flight. Without --now, it is done once they are certain to have ended")

func backupFailed(err error) api.MetaBackupEvent {
	return api.MetaBackupEvent{End: true, Error: err.Error()}
}
