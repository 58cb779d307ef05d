package recovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// A volume without late files stays as it is. Any other goes back to the complete point as a whole, so that its files match each
// other, and its later whole files go to lost+found. It goes back only in part if it uses ack=remote, whose fsyncs after the
// point must stay where they are (D2), or if files have come under retention since. Only its late files go back if no file of the
// point has changed since, so that states cannot mix, or if the point lacks some of its data. Unless it goes back as a whole, its
// later snapshots with late files are deleted.

// withPoint takes the late files back, given the state at c.point. It changes that engine.
func (c *completion) withPoint(ctx context.Context, earlier kv.Engine, lacking map[fsapi.VolumeID]bool) error {
	var late []meta.LateFile
	var remote bool // some policy has had ack=remote since the point
	err := earlier.View(ctx, func(then kv.Reader) (err error) {
		if remote, err = meta.HasRemoteAck(then); err == nil {
			err = c.incomplete.Relocate(ctx, then)
		}
		if err != nil {
			return err
		}
		err = c.after(ctx, positionOf(c.point), func(b kv.Batch, _ bool) error {
			remote = remote || slices.ContainsFunc(b.Ops, meta.SetsRemoteAck)
			return c.incomplete.Unpack(ctx, b)
		})
		if err == nil {
			late, err = c.incomplete.LateFiles(ctx, then)
		}
		return err
	})
	if err != nil {
		return err
	}
	if files := mayBePromised(late, remote); len(files) > 0 {
		if err := c.revertPromised(ctx, files, earlier, positionOf(c.point)); err != nil {
			return err
		}
		if earlier, err = c.load(ctx, positionOf(c.point)); earlier == nil {
			return cmp.Or(err, fsapi.Errorf(fsapi.IO, "the last complete state cannot be read a second time: try again"))
		}
	}
	if err := earlier.View(ctx, func(then kv.Reader) error { return c.revertOthers(ctx, then, lacking) }); err != nil {
		return err
	}
	return c.release(ctx, late)
}

// mayBePromised returns the late files with ack=remote, and with formerly also those that may have had it.
func mayBePromised(late []meta.LateFile, formerly bool) (files []*meta.LateFile) {
	for i := range late {
		if f := &late[i]; f.RemoteAck || formerly && isNamed(f) {
			files = append(files, f)
		}
	}
	return files
}

// revertOthers takes back to the point what is still late after revertPromised.
func (c *completion) revertOthers(ctx context.Context, then kv.Reader, lacking map[fsapi.VolumeID]bool) error {
	late, err := c.incomplete.LateFiles(ctx, then)
	if err != nil {
		return err
	}
	whole, inPart, err := c.volumesToRevert(ctx, late, then, lacking)
	if err != nil {
		return err
	}
	c.report.stamp = datadir.Timestamp(cmp.Or(c.point.Time, c.end.Stamp.Time()))
	if err := c.revertVolumes(ctx, whole, then); err != nil {
		return err
	}
	if err := c.revertInPart(ctx, inPart, then); err != nil {
		return err
	}
	for i := range late {
		f := &late[i]
		if f.RemoteAck {
			// revertPromised has dealt with it.
			continue
		}
		if whole[f.VolumeID] != "" {
			// It went back with its volume.
			continue
		}
		if inPart[f.VolumeID] != "" && c.isDeleted(ctx, f) {
			continue
		}
		if err := c.revertFile(ctx, f, then); err != nil {
			return err
		}
	}
	return c.keepOriginals(ctx, then)
}

// keepOriginals copies the files of the point that are still deleted to lost+found, if a later file has lost content. That may
// have been their copy, as after a move to another volume.
func (c *completion) keepOriginals(ctx context.Context, then kv.Reader) error {
	if c.report.dropped.Count+c.report.reverted.Count == 0 {
		return nil
	}
	m, revert := c.incomplete.Store, &meta.PartialRevert{}
	return meta.Carry{From: then, To: m}.ChangedFiles(ctx, func(v meta.Volume, f *meta.RemainingFile) error {
		if revert.Volume != v.ID {
			revert = c.newPartialRevert(v.ID, v.Name)
		}
		if isReplica(ctx, m, v.ID) {
			return nil
		}
		return revert.KeepDeleted(ctx, &c.incomplete, then, f)
	})
}

// withoutPoint takes back only the files with ack=remote. The other late ones stay, and are reported as lost: this is a first upload,
// and they may have been complete at no time.
func (c *completion) withoutPoint(ctx context.Context) error {
	late, err := c.incomplete.LateFiles(ctx, nil)
	if err != nil {
		return err
	}
	var remote bool
	err = c.engine.View(ctx, func(now kv.Reader) (err error) {
		remote, err = meta.HasRemoteAck(now)
		return err
	})
	if err == nil {
		err = c.revertPromised(ctx, mayBePromised(late, remote), nil, checkpoint.Position{})
	}
	if err != nil {
		return err
	}
	return c.release(ctx, late)
}

func (c *completion) release(ctx context.Context, late []meta.LateFile) error {
	for i := range late {
		if first := i == 0 || late[i-1].VolumeID != late[i].VolumeID; first && c.changed() {
			if err := c.incomplete.Release(ctx, late[i].VolumeID); err != nil {
				return err
			}
		}
	}
	return nil
}

// volumeSet has the names of some volumes.
type volumeSet map[fsapi.VolumeID]string

// volumesToRevert returns the volumes that go back as a whole, and those that go back in part.
func (c *completion) volumesToRevert(ctx context.Context, late []meta.LateFile, then kv.Reader, lacking map[fsapi.VolumeID]bool) (whole, inPart volumeSet, err error) {
	m, candidates := c.incomplete.Store, volumeSet{}
	for i := range late {
		f := &late[i]
		if lacking[f.VolumeID] {
			continue
		}
		visible := isNamed(f) && !f.RemoteAck
		if visible || isReplica(ctx, m, f.VolumeID) {
			candidates[f.VolumeID] = f.Volume
		}
	}
	if len(candidates) == 0 {
		return nil, nil, nil
	}
	changed := map[fsapi.VolumeID]bool{}
	err = meta.Carry{From: then, To: m}.ChangedFiles(ctx, func(v meta.Volume, _ *meta.RemainingFile) error {
		changed[v.ID] = true
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	whole, inPart = volumeSet{}, volumeSet{}
	for id, name := range candidates {
		remote, err := m.AcksRemote(ctx, id)
		if err != nil {
			return nil, nil, err
		}
		retained, err := c.incomplete.HasLaterRetention(ctx, id, then)
		if err != nil {
			return nil, nil, err
		}
		switch {
		case isReplica(ctx, m, id) && meta.HasVolume(then, id):
			// Its files must be those of a snapshot of its source.
			whole[id] = name
		case !changed[id]:
			// Its files of the point are as they were, so the late ones are reverted one by one.
		case remote || retained:
			// Going back as a whole would take away files that were promised to stay.
			inPart[id] = name
		default:
			whole[id] = name
		}
	}
	return whole, inPart, nil
}

func isNamed(f *meta.LateFile) bool { return !f.Trashed && f.Snapshot == "" }

func isReplica(ctx context.Context, m *meta.Store, id fsapi.VolumeID) bool {
	_, err := m.Setting(ctx, fmt.Sprint(replicaPrefix, id))
	return err == nil
}

// revertVolumes takes volumes back to a state, and copies their later whole files to lost+found.
func (c *completion) revertVolumes(ctx context.Context, volumes volumeSet, then kv.Reader) (err error) {
	if len(volumes) == 0 {
		return nil
	}
	now, err := c.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		if err := c.revertVolume(ctx, id, volumes[id], now, then); err != nil {
			return err
		}
		c.report.volumes = append(c.report.volumes, volumes[id])
	}
	m := c.incomplete.Store
	newest := meta.Carry{From: now, To: m}
	if err := carryBucketAccess(ctx, newest, time.Time{}); err != nil {
		return err
	}
	copies := &lateFiles{meta: m, dir: c.report.laterDir()}
	return newest.ChangedFiles(ctx, func(v meta.Volume, f *meta.RemainingFile) error {
		if volumes[v.ID] == "" || isReplica(ctx, m, v.ID) {
			return nil
		}
		whole, err := c.incomplete.IsWhole(ctx, now, f)
		if err == nil && whole {
			err = newest.Content(ctx, f)
		}
		if err != nil {
			return err
		}
		if whole && copies.restore(ctx, now, f) == nil { // it may fail for a name that is too deep, and an undo has it
			c.report.rescued++
		} else {
			c.report.dropped.add(pathOf(f), v.Name)
		}
		return ctx.Err()
	})
}

// revertInPart takes volumes back to a state, except for their files with ack=remote or retention.
func (c *completion) revertInPart(ctx context.Context, volumes volumeSet, then kv.Reader) (err error) {
	now, err := c.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, now.Close()) }()
	for _, id := range slices.Sorted(maps.Keys(volumes)) {
		if err := c.newPartialRevert(id, volumes[id]).Run(ctx, &c.incomplete, now, then); err != nil {
			return err
		}
		c.report.volumes = append(c.report.volumes, volumes[id]+" (except for files with ack=remote, retention or S3 versions)")
	}
	return nil
}

func (c *completion) newPartialRevert(id fsapi.VolumeID, volume string) *meta.PartialRevert {
	return &meta.PartialRevert{
		Volume: id, LaterDir: c.report.laterDir(), EarlierDir: c.report.earlierDir(), IsVersioned: isVersionedBucket, IsVersion: isVersion,
		OnDisplaced: func(path string) { c.report.displaced.add(path, volume) },
		OnLater: func(path string, rescued bool) {
			if rescued {
				c.report.rescued++
			} else {
				c.report.dropped.add(path, volume)
			}
		},
	}
}

// isVersionedBucket reports whether a directory is an S3 bucket with versions.
func isVersionedBucket(tx *meta.Tx, dir *meta.Inode) (bool, error) {
	text, err := tx.Xattr(dir.Ino, vfs.BucketXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return false, nil
	}
	var settings struct {
		Versioning string `json:"versioning"`
	}
	return json.Unmarshal(text, &settings) == nil && settings.Versioning != "", err
}

// isVersion reports whether an entry of such a bucket is an object or its history, which must stay together. A file that a mount
// has written is neither. A directory with an Rdev holds the history of a deleted one.
func isVersion(tx *meta.Tx, in *meta.Inode) (bool, error) {
	if reserved := strings.HasPrefix(in.Name, vfs.S3Prefix); reserved || in.Type == fsapi.TypeDirectory {
		return reserved || in.Rdev != 0, nil
	}
	text, err := tx.Xattr(in.Ino, vfs.ObjectXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return false, nil
	}
	record := objectmeta.Parse(text)
	return record.Describes(&in.Attr), err
}

// isDeleted reports whether a late file is certainly gone.
func (c *completion) isDeleted(ctx context.Context, f *meta.LateFile) bool {
	err := c.incomplete.Store.View(ctx, f.VolumeID, func(tx *meta.Tx) error {
		_, err := tx.Inode(f.Ino)
		return err
	})
	return isNamed(f) && errors.Is(err, fsapi.Stale)
}

// revertVolume takes one volume back, and reports its later snapshots.
func (c *completion) revertVolume(ctx context.Context, id fsapi.VolumeID, name string, now, then kv.Reader) error {
	had, err := c.incomplete.Store.Snapshots(ctx, id)
	if err != nil {
		return err
	}
	if err := c.incomplete.RevertVolume(ctx, id, now, then); err != nil {
		return err
	}
	has, err := c.incomplete.Store.Snapshots(ctx, id)
	for _, snap := range had {
		if !snap.Deleting && !slices.ContainsFunc(has, func(o meta.Snapshot) bool { return o.ID == snap.ID }) {
			c.report.snapshots.add(snap.Name, name)
		}
	}
	return err
}

// revertFile gives one late file the content that it had in a state, or removes it if it had none. It stays, and is reported as
// lost, if it is under retention or that content is missing too.
func (c *completion) revertFile(ctx context.Context, f *meta.LateFile, then kv.Reader) error {
	err := meta.ErrNoEarlierFile
	if isNamed(f) {
		err = c.incomplete.RevertFile(ctx, f, then)
	}
	if err == nil {
		c.report.reverted.addAffected(f.AffectedFile)
	} else if errors.Is(err, meta.ErrNoEarlierFile) {
		if err = c.incomplete.RemoveFile(ctx, f); err == nil && f.Snapshot != "" {
			c.report.snapshots.add(f.Snapshot, f.Volume)
		} else if err == nil {
			c.report.dropped.addAffected(f.AffectedFile)
		}
	}
	if errors.Is(err, fsapi.Immutable) || errors.Is(err, fsapi.Lost) {
		return nil
	}
	return err
}

// revertPromised gives each late file that has or had ack=remote its last whole state. The search begins at the newest checkpoint,
// or at an earlier state, which may be nil, if the log is gapless from there.
func (c *completion) revertPromised(ctx context.Context, files []*meta.LateFile, earlier kv.Engine, at checkpoint.Position) (err error) {
	if len(files) == 0 {
		return nil
	}
	checkpointed := checkpoint.Position{Epoch: c.end.Epoch, Seq: c.end.CheckpointSeq}
	if earlier != nil {
		reached := at.Seq
		err := c.after(ctx, at, func(b kv.Batch, gapless bool) error {
			if gapless {
				reached = b.Seq
			}
			return nil
		})
		if err != nil {
			return err
		}
		if at.Epoch == checkpointed.Epoch && reached >= checkpointed.Seq {
			_, err := c.revertToLastWhole(ctx, files, earlier, at)
			return err
		}
	}
	// A drive on a slow line skips parts of the log, and the last fsync may be in any that it has.
	between := slices.DeleteFunc(checkpoint.Starts(ctx, c.logs), func(p checkpoint.Position) bool {
		return !precedes(at, p) || !precedes(p, checkpointed)
	})
	for _, from := range slices.Concat([]checkpoint.Position{checkpointed}, between, []checkpoint.Position{at}) {
		if from.Epoch == 0 || len(files) == 0 {
			continue
		}
		if earlier, err = c.load(ctx, from); err == nil && earlier != nil {
			files, err = c.revertToLastWhole(ctx, files, earlier, from)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func precedes(a, b checkpoint.Position) bool {
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Seq, b.Seq)) < 0
}

// revertToLastWhole replays the log into the state at a position, and returns the files that were never whole.
func (c *completion) revertToLastWhole(ctx context.Context, files []*meta.LateFile, state kv.Engine, at checkpoint.Position) (never []*meta.LateFile, err error) {
	search, err := c.incomplete.SearchWhole(ctx, state, files)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, search.Close()) }()
	err = c.after(ctx, at, func(b kv.Batch, gapless bool) error {
		if !gapless {
			return checkpoint.ErrStop
		}
		return search.Apply(ctx, b)
	})
	for i := 0; err == nil && i < len(files); i++ {
		found := false
		err = search.Last(ctx, files[i], func(then kv.Reader) error {
			found = true
			return c.revertFile(ctx, files[i], then)
		})
		if !found {
			never = append(never, files[i])
		}
	}
	return never, err
}
