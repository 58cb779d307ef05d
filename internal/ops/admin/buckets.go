package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Buckets implements s3.BucketVolumes. A directory cannot be in another metadata group than its volume, so in a cluster
// with several groups a new S3 bucket is a volume, which inherits from the default one. Safe for concurrent use.
type Buckets struct {
	*inheritance
	settings *config.Live
	clock    clock.Clock
	log      *slog.Logger
}

const (
	// deletedPrefix begins the name of a deleted bucket's volume. The time in Unix milliseconds, a hyphen and the bucket's name follow.
	deletedPrefix = tokens.DeletedBucketPrefix
	// maxBucketVolumes limits the average number of volumes per group. Beyond it, new buckets are directories.
	// Any user may create buckets, and each volume takes space in the keyring.
	maxBucketVolumes = 1000
	reapInterval     = 10 * time.Minute
	// inheritInterval is how often Run polls for changes of the default volume that bypass the commands, such as
	// a policy set through an extended attribute. inheritRetry replaces it while a volume may be out of date.
	inheritInterval, inheritRetry = 30 * time.Second, 5 * time.Second
)

// Create implements s3.BucketVolumes. The volume gets its name last, so that no client sees it half made.
func (h *Buckets) Create(ctx context.Context, name string, setUp func(vfs.FS) error) (made bool, err error) {
	if spread, err := h.usesVolumes(ctx); !spread || name == iam.HomeBucket || name == h.admin.config.Volume.Name {
		return false, err
	}
	req, err := h.newVolume(ctx)
	if req == nil {
		return false, err
	}
	ctx = context.WithoutCancel(ctx)
	before, _ := h.defaults(ctx) // update reports an error
	req.Name = route.NewBucketPrefix + name
	if err := h.delete(ctx, req.Name); err != nil { // left over from a failed attempt
		return false, err
	}
	v, err := h.admin.createVolume(ctx, *req)
	if route.Refused(err) { // the group may lack a drive that the storage policy needs
		req.Group = new(uint32)
		v, err = h.admin.createVolume(ctx, *req)
	}
	if err != nil {
		return false, err
	}
	if err := h.update(ctx, &v, rulesOf(req.Policy, api.Schedule{})); err != nil {
		return false, err
	}
	fs, _, err := h.admin.volumes.Volume(req.Name)
	if err == nil {
		err = setUp(fs)
	}
	if err == nil {
		err = h.rename(ctx, req.Name, name)
	}
	if now, _ := h.defaults(ctx); now != before { // a concurrent pass skips volumes that are still being created
		h.done.Store(nil)
		chans.Wake(h.wake)
	}
	return err == nil, err
}

// usesVolumes reports whether new buckets should be volumes instead of directories.
func (h *Buckets) usesVolumes(ctx context.Context) (bool, error) {
	mode := h.settings.Now().S3.NewBuckets
	here, _, err := h.admin.routes.Groups(ctx)
	if err != nil || len(here) == 0 || mode == "directories" || h.admin.volumes.Count()+len(h.admin.routes.RoutedNames()) >= maxBucketVolumes*(len(here)+1) {
		return false, err
	}
	recs, err := h.groups.AllRecords(ctx)
	spreads := func(r group.Record) bool { return r.SpreadsBuckets && slices.Contains(here, r.Number) }
	return err == nil && (mode == "volumes" || slices.ContainsFunc(recs, spreads)), err
}

// newVolume returns a request for a volume with the settings that a top-level directory of the default volume
// would inherit. req is nil if the default volume has quotas, a default ACL or a site replica, none of which can
// extend to another volume.
func (h *Buckets) newVolume(ctx context.Context) (req *api.VolumeCreate, err error) {
	def, err := h.admin.volumes.Get("")
	if err != nil {
		return nil, err
	}
	quotas, err := def.Local.Quotas(ctx)
	if err != nil || len(quotas.Owners) > 0 || slices.ContainsFunc(quotas.Dirs, func(q local.DirQuota) bool { return q.Dir == fsapi.RootIno }) {
		return nil, err
	}
	if standbys, err := replica.Standbys(ctx, h.admin.meta, def.ID); err != nil || len(standbys) > 0 {
		return nil, err
	}
	if _, err := def.Local.Getxattr(ctx, fsapi.Root, fsapi.RootIno, "system.posix_acl_default"); !errors.Is(err, fsapi.NoAttr) {
		return nil, err
	}
	v, err := h.admin.showVolume(ctx, api.Named{Name: def.Name()})
	if err != nil {
		return nil, err
	}
	_, effective, err := def.Local.EffectivePolicy(ctx, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	// A bucket is encrypted whenever its directory in the default volume would be.
	if c, err := fsapi.ParseCipher(h.admin.config.Volume.Cipher); err == nil && c != fsapi.CipherNone {
		v.Cipher = c.String()
	}
	return &api.VolumeCreate{Cipher: v.Cipher, Policy: effective.String(), Normalization: v.Normalization}, nil
}

// Hide implements s3.BucketVolumes. It renames the volume, which invalidates its links and tokens. The volume
// stays until its trash and snapshots have expired, so that a deleted bucket can be restored like a deleted
// directory.
func (h *Buckets) Hide(ctx context.Context, name string) (undo func() error, err error) {
	ctx = context.WithoutCancel(ctx)
	hidden := fmt.Sprintf("%s%d-%s", deletedPrefix, h.clock.Now().UnixMilli(), name)
	return func() error { return h.rename(ctx, hidden, name) }, h.rename(ctx, name, hidden)
}

func (h *Buckets) rename(ctx context.Context, from, to string) error {
	_, err := h.admin.changeVolume(ctx, api.VolumeSet{Name: from, Rename: &to})
	return err
}

// delete deletes a volume if it exists, and refuses one that has files.
func (h *Buckets) delete(ctx context.Context, volume string) error {
	v, err := h.admin.showVolume(ctx, api.Named{Name: volume})
	if err != nil {
		return volumes.IgnoreNotExist(err)
	}
	if v.Error != "" || v.Inodes > 1 {
		return fsapi.Errorf(fsapi.Busy, "volume %s is in the way, and may have files: see 'strake volume list'", volume)
	}
	_, err = client.Invoke(ctx, h.self, apiv1.DeleteVolume, api.VolumeDelete{Name: volume, Confirm: volume})
	return volumes.IgnoreNotExist(err)
}

// Run passes changes of the default volume on to the others, and deletes the volumes of deleted and half-made buckets
// when they hold nothing any more, until ctx ends.
func (h *Buckets) Run(ctx context.Context) error {
	for reap := h.clock.After(reapInterval); h.admin.config.Group == 0; {
		pause := inheritInterval
		if h.sync(ctx) != nil || h.done.Load() == nil && !h.admin.routes.Empty() { // Problems reports an error
			pause = inheritRetry
		}
		select {
		case <-ctx.Done():
			return nil
		case <-h.wake:
		case <-clock.Aligned(h.clock).After(pause):
		case <-reap:
			if err := h.Reap(ctx, h.admin.meta.Ages()); err != nil && ctx.Err() == nil {
				h.log.Warn("cannot delete the volume of a deleted bucket; retrying", "err", err)
			}
			reap = h.clock.After(reapInterval)
			if !h.admin.routes.Empty() {
				h.done.Store(nil) // a group may have been restored from a backup
			}
		}
	}
	return nil
}

// Problems reports the volumes that a change of the default volume has not reached (D15).
func (h *Buckets) Problems() []problem.Problem {
	err := h.failure.Load()
	if err == nil {
		return nil
	}
	return []problem.Problem{problem.New("bucket_policy_pending", problem.Warning, "", "%s%s", behindText, problem.OneLine(*err)).
		WithAdvice("Strake keeps trying. 'strake volume list' shows the policy of each volume, and its group.")}
}

// Reap deletes the volumes that have expired at the time now.
func (h *Buckets) Reap(ctx context.Context, now age.Reading) (err error) {
	for _, e := range h.admin.volumes.Entries() {
		if !strings.HasPrefix(e.Name, deletedPrefix) && !strings.HasPrefix(e.Name, route.NewBucketPrefix) {
			continue
		}
		expired, failed := h.expired(ctx, e.Name, now)
		if expired && failed == nil {
			failed = h.delete(ctx, e.Name)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// expired reports whether a volume has no files, no trash, and only snapshots that its schedule would have dropped since
// the bucket was deleted.
func (h *Buckets) expired(ctx context.Context, volume string, now age.Reading) (bool, error) {
	v, err := h.admin.showVolume(ctx, api.Named{Name: volume})
	if err != nil || v.Error != "" || v.Inodes > 1 {
		return false, err
	}
	trash, err := client.Invoke(ctx, h.self, apiv1.ListTrash, api.TrashList{Volume: volume, Limit: 1})
	if err != nil || len(trash.Entries) > 0 {
		return false, err
	}
	snaps, err := client.Invoke(ctx, h.self, apiv1.ListSnapshots, api.VolumeReq{Volume: volume})
	if err != nil || slices.ContainsFunc(snaps.Snapshots, func(s api.Snapshot) bool { return !s.Auto }) {
		return false, err
	}
	since, keep := v.Created, reapInterval
	if rest, deleted := strings.CutPrefix(volume, deletedPrefix); deleted {
		stamp, _, _ := strings.Cut(rest, "-")
		ms, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil {
			return false, nil // a user has named it so
		}
		all, err := client.Invoke(ctx, h.self, apiv1.ListSchedules, api.Empty{})
		i := slices.IndexFunc(all.Schedules, func(s api.Schedule) bool { return s.Volume == volume })
		if err != nil || i < 0 && len(snaps.Snapshots) > 0 { // without a schedule, snapshots do not expire
			return false, err
		}
		if since = time.UnixMilli(ms); i >= 0 {
			const day = 24 * time.Hour
			s := &all.Schedules[i]
			keep += max(time.Duration(s.Hourly)*time.Hour, time.Duration(s.Daily)*day, time.Duration(s.Weekly)*7*day, time.Duration(s.Monthly)*31*day)
		}
	}
	return now.Since(since) > keep, nil
}
