package csi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// record is what the file volume.json says: all of a volume that does not change.
type record struct {
	Name       string     `json:"name"` // that the caller gave
	Created    time.Time  `json:"created"`
	Disk       bool       `json:"disk,omitempty"`
	Source     string     `json:"source,omitempty"` // what it was copied from
	Parameters parameters `json:"parameters"`
}

// volume is one that is complete.
type volume struct {
	id id
	record
	size int64 // the quota, or that of the disk; 0: no bound
}

// volumes are those of a server. Each call can be repeated when it was broken off. Only one call at
// a time may concern a volume.
type volumes struct {
	server
	home string // the Strake volume that is made when it is missing
}

// find describes a volume: fsapi.NotExist.
func (s *volumes) find(ctx context.Context, i id) (volume, error) {
	v := volume{id: i}
	if err := s.read(ctx, i.volume, i.note(), &v.record); err != nil {
		return v, missing(err, "there is no volume %s", i)
	}
	var err error
	if v.size, err = s.sizeOf(ctx, i.volume, i.data(v.Disk), v.Disk); err != nil {
		return v, missing(err, "volume %s is being deleted", i)
	}
	return v, nil
}

// missing says more of an error that something is not there.
func missing(err error, format string, args ...any) error {
	if errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.NotExist, format, args...)
	}
	return err
}

// size is the size of a disk, or the quota of a directory.
func (s *volumes) sizeOf(ctx context.Context, volume, path string, disk bool) (int64, error) {
	if disk {
		m, err := s.c.Meta(ctx, volume, path)
		return m.Size, err
	}
	q, err := s.c.Quota(ctx, volume, path)
	return q.Bytes, err
}

// source is what a new volume is copied from.
type source struct {
	name string // for people
	path string
	disk bool
	size int64
}

// clean removes what is left of a volume that was not completed.
func (s *volumes) clean(ctx context.Context, i id) error {
	if err := s.giveUp(ctx, i.volume, i.moment()); err != nil {
		return err
	}
	return s.destroy(ctx, i.volume, i.growing())
}

// build makes a volume. It has nothing, or what the source has.
func (s *volumes) build(ctx context.Context, v *volume, from *source) error {
	if err := s.open(ctx, v.id.volume); err != nil {
		return err
	}
	grow := s.plant
	if from != nil {
		grow = func(ctx context.Context, v *volume) error { return s.graft(ctx, v, from) }
	}
	if err := grow(ctx, v); err != nil {
		return err
	}
	if v.Parameters.Policy != "" {
		if err := s.c.SetPolicy(ctx, v.id.volume, v.id.growing(), v.Parameters.Policy); err != nil {
			return err
		}
	}
	if !v.Disk {
		if err := s.setQuota(ctx, v.id.volume, v.id.growing(), v.size); err != nil {
			return err
		}
	}
	return s.appear(ctx, v)
}

// open makes the directories of the driver, and the Strake volume if it is the one for this.
func (s *volumes) open(ctx context.Context, volume string) error {
	private := uint32(0o700) // what is in them may be open to all
	ops := []api.BatchOp{{Op: "mkdir", Path: top, Mode: &private, Parents: true}}
	for _, dir := range []string{volumesDir, snapshotsDir, newDir} {
		ops = append(ops, api.BatchOp{Op: "mkdir", Path: dir, Parents: true})
	}
	err := s.c.Batch(ctx, volume, ops...)
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if volume != s.home {
		return fsapi.Errorf(fsapi.Invalid, "the server has no volume %s, which the storage class names: make it with `%s`, or correct the class", volume, shell.Command("strake volume create %s", volume))
	}
	_, err = client.Call[api.Volume](ctx, s.c, http.MethodPost, "/v1/admin/volumes", api.VolumeCreate{Name: volume})
	if err = present(err); err != nil {
		return err
	}
	return s.c.Batch(ctx, volume, ops...)
}

// plant begins a volume that has nothing.
func (s *volumes) plant(ctx context.Context, v *volume) error {
	at, p := v.id.growing(), &v.Parameters
	if v.Disk {
		mode := uint32(0o600)
		return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "put", Path: at, Mode: &mode}, api.BatchOp{Op: "setattr", Path: at, Size: &v.size})
	}
	mode := p.mode()
	return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "mkdir", Path: at, Parents: true}, api.BatchOp{Op: "setattr", Path: at, Mode: &mode, Uid: &p.UID, Gid: &p.GID})
}

// graft begins a volume that has what a source has.
func (s *volumes) graft(ctx context.Context, v *volume, from *source) error {
	if _, err := s.take(ctx, v.id.volume, v.id.moment()); err != nil {
		return err
	}
	if err := s.copy(ctx, v.id.volume, v.id.moment(), from.path, v.id.growing()); err != nil {
		return err
	}
	if !v.Disk || v.size == from.size {
		return nil
	}
	return s.c.Batch(ctx, v.id.volume, api.BatchOp{Op: "setattr", Path: v.id.growing(), Size: &v.size})
}

// appear gives a volume that is complete its name, if nothing has it.
func (s *volumes) appear(ctx context.Context, v *volume) error {
	b, err := json.MarshalIndent(v.record, "", "  ")
	if err != nil {
		return err
	}
	if v.Disk {
		if _, err := s.c.Meta(ctx, v.id.volume, v.id.disk()); !errors.Is(err, fsapi.NotExist) {
			return cmp.Or(err, fsapi.Errorf(fsapi.Exist, "Strake volume %s has a disk %s already, which is not of this driver", v.id.volume, v.id.name))
		}
	}
	private := uint32(0o700)
	return s.c.Batch(ctx, v.id.volume,
		api.BatchOp{Op: "mkdir", Path: v.id.home(), IfAbsent: true},
		api.BatchOp{Op: "put", Path: v.id.note(), Data: append(b, '\n')},
		api.BatchOp{Op: "mkdir", Path: disksDir, Mode: &private, Parents: true},
		api.BatchOp{Op: "rename", Path: v.id.growing(), To: v.id.data(v.Disk)},
	)
}

// delete deletes a volume, or what was begun of it. It is no error that there is none.
func (s *volumes) delete(ctx context.Context, i id) error {
	var r record
	err := s.read(ctx, i.volume, i.note(), &r)
	if errors.Is(err, fsapi.NotExist) {
		return s.clean(ctx, i)
	}
	if err != nil {
		return err
	}
	good := r.Parameters.OnDelete == forGood
	if r.Disk {
		if good {
			if err := absent(s.c.SetPolicy(ctx, i.volume, i.disk(), "trash=off")); err != nil {
				return err
			}
		}
		_, err := client.Call[api.Device](ctx, s.c, http.MethodPost, "/v1/admin/devices/remove", api.DeviceChange{Volume: i.volume, Name: i.name})
		if err := absent(err); err != nil {
			return err
		}
	}
	if good {
		return s.destroy(ctx, i.volume, i.home(), i.files())
	}
	return absent(s.c.Remove(ctx, i.volume, i.home(), true))
}

// grow makes a volume larger, if it is not.
func (s *volumes) grow(ctx context.Context, v *volume, size int64) error {
	if v.size >= size || v.size == 0 && !v.Disk {
		return nil
	}
	v.size = size
	if !v.Disk {
		return s.setQuota(ctx, v.id.volume, v.id.files(), size)
	}
	_, err := client.Call[api.Device](ctx, s.c, http.MethodPost, "/v1/admin/devices/resize", api.DeviceChange{Volume: v.id.volume, Name: v.id.name, Size: size})
	return err
}
