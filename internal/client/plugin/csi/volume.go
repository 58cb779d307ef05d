package csi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// volumeRecord is the stored content of volume.json: the immutable attributes of a volume.
type volumeRecord struct {
	Name       string     `json:"name"` // from the create request
	Created    time.Time  `json:"created"`
	Disk       bool       `json:"disk,omitempty"`
	Source     string     `json:"source,omitempty"` // see sourceName
	Parameters parameters `json:"parameters"`
}

// volume is a CSI volume.
type volume struct {
	id id
	volumeRecord
	size int64 // quota or disk size in bytes; 0 means no quota
}

// volumes manages CSI volumes and snapshots on a server. Every operation can be retried after an interruption.
// The caller must serialize the changes to each volume.
type volumes struct {
	server
	defaultVolume string // Options.Volume
}

// find looks up a volume. It returns fsapi.NotExist if the volume is missing or partly deleted.
func (s *volumes) find(ctx context.Context, i id) (volume, error) {
	v := volume{id: i}
	if err := s.readJSON(ctx, i.volume, i.recordPath(), &v.volumeRecord); err != nil {
		return v, rewordNotExist(err, "there is no volume %s", i)
	}
	var err error
	if v.size, err = s.sizeOf(ctx, i.volume, i.dataPath(v.Disk), v.Disk); err != nil {
		return v, rewordNotExist(err, "volume %s is being deleted", i)
	}
	return v, nil
}

// rewordNotExist replaces the message of an fsapi.NotExist error, and returns other errors unchanged.
func rewordNotExist(err error, format string, args ...any) error {
	if errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.NotExist, format, args...)
	}
	return err
}

// sizeOf returns the size of a disk or the quota of a directory, in bytes.
func (s *volumes) sizeOf(ctx context.Context, volume, path string, disk bool) (int64, error) {
	if disk {
		m, err := s.c.Meta(ctx, volume, path)
		return m.Size, err
	}
	q, err := s.c.Quota(ctx, volume, path)
	return q.Bytes, err
}

// contentSource is the snapshot or volume from which a new volume is cloned.
type contentSource struct {
	name string // for error messages
	path string
	disk bool
	size int64
}

// removePartial removes the leftovers of interrupted provisioning. It never touches a committed volume.
func (s *volumes) removePartial(ctx context.Context, i id) error {
	if err := s.deleteTempSnapshot(ctx, i.volume, i.cloneTempSnapshot()); err != nil {
		return err
	}
	if err := s.purge(ctx, i.volume, i.partialClonePath()); err != nil {
		return err
	}
	return s.purge(ctx, i.volume, i.pendingPath())
}

// provision builds a volume under newDir and then commits it. The volume is empty if from is nil.
func (s *volumes) provision(ctx context.Context, v *volume, from *contentSource) error {
	if err := s.ensureLayout(ctx, v.id.volume); err != nil {
		return err
	}
	var err error
	if from == nil {
		err = s.createEmpty(ctx, v)
	} else {
		err = s.createClone(ctx, v, from)
	}
	if err != nil {
		return err
	}
	if err := s.applyClass(ctx, v, from != nil); err != nil {
		return err
	}
	return s.commit(ctx, v)
}

// applyClass gives a pending volume the storage policy and the quota of its request. They replace those that a clone has from its
// source, which may be of another class.
func (s *volumes) applyClass(ctx context.Context, v *volume, isClone bool) error {
	at, policy := v.id.pendingPath(), v.Parameters.Policy
	if isClone {
		policy = "all=inherit " + policy
	}
	if policy != "" {
		if err := s.c.SetPolicy(ctx, v.id.volume, at, policy); err != nil {
			return err
		}
	}
	if v.Disk || v.size == 0 && !isClone {
		return nil
	}
	_, err := client.Invoke(ctx, s.c, apiv1.SetQuota, api.QuotaSet{Volume: v.id.volume, Path: at, Bytes: v.size})
	return err
}

// ensureLayout creates the driver's directories. It creates a missing Strake volume only if that is the
// driver's default volume.
func (s *volumes) ensureLayout(ctx context.Context, volume string) error {
	private := uint32(0o700) // the volumes below may be world-writable
	ops := []api.BatchOp{{Op: "mkdir", Path: rootDir, Mode: &private, Parents: true}}
	for _, dir := range []string{volumesDir, snapshotsDir, newDir} {
		ops = append(ops, api.BatchOp{Op: "mkdir", Path: dir, Parents: true})
	}
	err := s.c.Batch(ctx, volume, ops...)
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if volume != s.defaultVolume {
		return fsapi.Errorf(fsapi.Invalid, "the server has no volume %s, which the storage class names: make it with `%s`, "+
			"or correct the class", volume, shell.Command("strake volume create %s", volume))
	}
	_, err = client.Invoke(ctx, s.c, apiv1.CreateVolume, api.VolumeCreate{Name: volume})
	if err = ignoreExist(err); err != nil {
		return err
	}
	return s.c.Batch(ctx, volume, ops...)
}

// createEmpty creates an empty directory or a sparse disk at the volume's pending path.
func (s *volumes) createEmpty(ctx context.Context, v *volume) error {
	at, p := v.id.pendingPath(), &v.Parameters
	if v.Disk {
		mode := uint32(0o600)
		return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "put", Path: at, Mode: &mode},
			api.BatchOp{Op: "setattr", Path: at, Size: &v.size})
	}
	mode := p.mode()
	return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "mkdir", Path: at, Parents: true},
		api.BatchOp{Op: "setattr", Path: at, Mode: &mode, Uid: &p.UID, Gid: &p.GID})
}

// createClone clones from to the volume's pending path, and extends a disk to the requested size.
func (s *volumes) createClone(ctx context.Context, v *volume, from *contentSource) error {
	if _, err := s.ensureTempSnapshot(ctx, v.id.volume, v.id.cloneTempSnapshot()); err != nil {
		return err
	}
	if err := s.cloneFromSnapshot(ctx, v.id.volume, v.id.cloneTempSnapshot(), from.path, v.id.pendingPath()); err != nil {
		return err
	}
	if !v.Disk || v.size == from.size {
		return nil
	}
	return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "setattr", Path: v.id.pendingPath(), Size: &v.size})
}

// commit writes the record and renames the content into place, in one transaction. It fails if the name is
// taken.
func (s *volumes) commit(ctx context.Context, v *volume) error {
	b, err := json.MarshalIndent(v.volumeRecord, "", "  ")
	if err != nil {
		return err
	}
	if v.Disk {
		if _, err := s.c.Meta(ctx, v.id.volume, v.id.diskPath()); !errors.Is(err, fsapi.NotExist) {
			return cmp.Or(err, fsapi.Errorf(fsapi.Exist, "Strake volume %s has a disk %s already, which this driver did not create",
				v.id.volume, v.id.name))
		}
	}
	private := uint32(0o700)
	return s.c.Batch(ctx, v.id.volume,
		api.BatchOp{Op: "mkdir", Path: v.id.volumeDir(), IfAbsent: true},
		api.BatchOp{Op: "put", Path: v.id.recordPath(), Data: append(b, '\n')},
		api.BatchOp{Op: "mkdir", Path: disksDir, Mode: &private, Parents: true},
		api.BatchOp{Op: "rename", Path: v.id.pendingPath(), To: v.id.dataPath(v.Disk)},
	)
}

// delete deletes a complete or partial volume, to the trash or permanently as its onDelete parameter says. A
// disk is removed before its record, so that a retry still finds it. It succeeds if the volume does not exist.
func (s *volumes) delete(ctx context.Context, i id) error {
	var r volumeRecord
	err := s.readJSON(ctx, i.volume, i.recordPath(), &r)
	if errors.Is(err, fsapi.NotExist) {
		return s.removePartial(ctx, i)
	}
	if err != nil {
		return err
	}
	permanent := r.Parameters.OnDelete == onDeletePurge
	if !permanent {
		if err := ignoreNotExist(s.shareTrashPolicy(ctx, i, r.Disk)); err != nil {
			return err
		}
	}
	if r.Disk {
		if permanent {
			if err := ignoreNotExist(s.c.SetPolicy(ctx, i.volume, i.diskPath(), "trash=off")); err != nil {
				return err
			}
		}
		_, err := client.Invoke(ctx, s.c, apiv1.RemoveDevice, api.DeviceChange{Volume: i.volume, Name: i.name})
		if err := ignoreNotExist(err); err != nil {
			return err
		}
	}
	if permanent {
		return s.purge(ctx, i.volume, i.volumeDir(), i.filesPath())
	}
	return ignoreNotExist(s.c.Remove(ctx, i.volume, i.volumeDir(), true))
}

// shareTrashPolicy gives a volume's directory the trash period that is set on its content. The record then stays in
// the trash as long as the content, which is no volume without it.
func (s *volumes) shareTrashPolicy(ctx context.Context, i id, disk bool) error {
	shown, err := client.Invoke(ctx, s.c, apiv1.ShowPolicy, api.PathReq{Volume: i.volume, Path: i.dataPath(disk)})
	if err != nil {
		return err
	}
	for pair := range strings.FieldsSeq(shown.Explicit) {
		if strings.HasPrefix(pair, "trash=") {
			return s.c.SetPolicy(ctx, i.volume, i.volumeDir(), pair)
		}
	}
	return nil
}

// expand grows a volume to size bytes. It never shrinks a volume, or sets a quota on one that has none.
func (s *volumes) expand(ctx context.Context, v *volume, size int64) error {
	if v.size >= size || v.size == 0 && !v.Disk {
		return nil
	}
	v.size = size
	if !v.Disk {
		return s.setQuota(ctx, v.id.volume, v.id.filesPath(), size)
	}
	_, err := client.Invoke(ctx, s.c, apiv1.ResizeDevice, api.DeviceChange{Volume: v.id.volume, Name: v.id.name, Size: size})
	return err
}
