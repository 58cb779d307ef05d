package admin

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/s3"
	"github.com/strakefs/strake/internal/store/volumes"
)

// This file decides what a volume inherits, when it gets its inheritRecord.

// begin records what a new volume inherits, and gives it the store's schedule. own is the policy that was asked for,
// and sent is own with the store's copies. What fails after the record is stored is retried, and named in the warning.
func (h *inheritance) begin(ctx context.Context, v *api.Volume, own, sent policy.Policy) (warning string, err error) {
	if h.admin.config.Group != 0 || h.isDefault(v.Name) || strings.HasPrefix(v.Name, route.NewBucketPrefix) { // see Buckets.Create
		return "", nil
	}
	has := rulesOf(cmp.Or(v.Policy, sent.String()), api.Schedule{})
	rec := inheritRecord{plainKey: {""}}
	if len(own.Copies) == 0 {
		rec[copiesKey] = []string{has[copiesKey]}
	}
	if has.keepsHistory() {
		rec[scheduleKey] = []string{""}
	}
	if !rest.FromServer(ctx) { // a token that makes a volume must be able to remove it
		rec[unprotectedKey] = []string{""}
	}
	ctx = rest.AsServer(context.WithoutCancel(ctx))
	if err := h.admin.meta.PutSettingJSON(ctx, h.setting(v.ID), rec); err != nil {
		return "", err
	}
	if err := volumes.IgnoreNotExist(h.update(ctx, v, has)); err != nil {
		h.done.Store(nil)
		chans.Wake(h.wake)
		return "Strake keeps trying, but " + behindText + v.Name + ": " + problem.OneLine(err), nil
	}
	if store, err := h.defaults(ctx); err == nil && store.schedule.Protected && rec[scheduleKey] != nil && rec[unprotectedKey] != nil {
		warning = "The volume has the store's snapshot schedule, but an administrator's device or token can delete its snapshots. " +
			shell.Inline("strake snapshot schedule set --inherit --volume %s", v.Name) + " protects them."
	}
	return warning, nil
}

// keepsHistory reports whether a volume wants deleted data to be kept. One without a trash, as for Time Machine, does not
// inherit the schedule, whose snapshots would keep that data after all.
func (r rules) keepsHistory() bool { return r["trash"] != "off" }

// firstRecord decides what a volume inherits that has no record: a new bucket, a site replica, or a volume of an earlier
// release. A new bucket inherits everything. For the others it is not recorded which values are their own, so a value is
// replaced only to add copies or a first schedule.
func (h *inheritance) firstRecord(ctx context.Context, v *api.Volume, has rules, store protection) (inheritRecord, error) {
	want, _ := store.forVolume(nil)
	rec, isNew := inheritRecord{}, strings.HasPrefix(v.Name, route.NewBucketPrefix)
	bucket := isNew || s3.IsOwnVolume(v.BucketSettings)
	for _, key := range append(policy.Keys(), scheduleKey) {
		if isNew || bucket && has[key] == want[key] {
			rec[key] = []string{has[key]}
		}
	}
	if isNew {
		return rec, nil
	}
	if !bucket {
		rec[plainKey] = []string{""}
	}
	_, err := h.admin.meta.Setting(ctx, explicitSetting(v.ID))
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return nil, err
	}
	local := h.admin.volumes.ByID(fsapi.VolumeID(v.ID))
	replica := local != nil && local.Local.Frozen() && v.Moving == nil
	copied := bucket || replica || h.admin.failover // such a volume began with the default volume's copies
	if explicit := err == nil; !explicit && (copied && want.covers(has) || singleReplica(v.Policy) != "" && h.losesNothing(has, want)) {
		rec[copiesKey] = []string{has[copiesKey]}
	}
	if has[scheduleKey] != "" {
		return rec, nil
	}
	if bucket || has.keepsHistory() && !replica { // a site replica gets its snapshots from the source
		rec[scheduleKey] = []string{""}
	}
	ended, err := h.hasScheduledSnapshots(ctx, v)
	if ended {
		delete(rec, scheduleKey) // its schedule was turned off, and a new one would expire the remaining snapshots
	}
	return rec, err
}

// losesNothing reports whether files survive with the copies of to all that they survive with those of from.
func (h *inheritance) losesNothing(from, to rules) bool {
	ds := stayingDrives(h.admin.drives)
	was, now := ds.possible(from.copies()), ds.possible(to.copies())
	return len(policy.Dropped(was, now)) == 0 && (!ds.inBucket(was) || ds.inBucket(now))
}

func (h *inheritance) hasScheduledSnapshots(ctx context.Context, v *api.Volume) (found bool, err error) {
	var list api.Snapshots
	if req := (api.VolumeReq{Volume: v.Name}); v.Group == 0 { // the first pass runs before the doors are open
		list, err = h.snapshots.listSnapshots(ctx, req)
	} else {
		list, err = client.Invoke(ctx, h.self, apiv1.ListSnapshots, req)
	}
	for _, s := range list.Snapshots {
		_, scheduled := policy.ParseSlotName(s.Name)
		found = found || scheduled && s.Auto
	}
	return found, err
}
