package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The keyring has space for the keys of a few thousand volumes. The keys of a deleted volume stay, because a
// metadata backup may bring it back. They are dropped only when the space is needed and backup.keep has passed
// (D4).

// deletedSetting, followed by a volume number, holds the deletion time of a volume whose keys are kept.
const deletedSetting = "volume.deleted."

// CreateRecord records a new volume under a number that has no keys yet. Restored metadata hands out numbers
// again, and the volume would inherit the cipher of a forgotten one, which may be none.
func (vs *Table) CreateRecord(ctx context.Context, v meta.Volume) (meta.Volume, error) {
	for {
		// The root directory belongs to the user of this process, who could not write to it otherwise.
		rec, err := vs.o.Meta.CreateVolumeFor(ctx, v, uint32(os.Geteuid()), uint32(os.Getegid()))
		if err != nil {
			return rec, err
		}
		if _, _, err := vs.o.Keys.Current(rec.ID); errors.Is(err, fsapi.NotExist) {
			return rec, nil
		}
		if err := vs.o.Meta.DeleteVolume(context.WithoutCancel(ctx), rec.ID); err != nil {
			return meta.Volume{}, err
		}
	}
}

// chooseHash returns the hash of a new volume. An empty name means the configured one.
func (o *Options) chooseHash(name string) (chunkid.Hash, error) {
	name = cmp.Or(name, o.Config.Volume.Hash)
	hash, err := chunkid.Parse(name)
	if err != nil {
		return 0, err
	}
	if err = o.Keys.CheckHash(hash); err != nil && name == chunkid.Auto {
		return chunkid.SHA256, nil
	}
	return hash, err
}

// finishCreate creates the keys of a volume that has none. A crash during Create can only leave an empty
// volume without keys; for any other the keyring is the wrong one.
func (vs *Table) finishCreate(ctx context.Context, rec meta.Volume, cipher string, hash chunkid.Hash) error {
	_, _, err := vs.o.Keys.Current(rec.ID)
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	var u fsapi.Usage
	err = vs.o.Meta.View(ctx, rec.ID, func(tx *meta.Tx) (err error) {
		u, err = tx.Usage(fsapi.RootIno)
		return err
	})
	if err != nil {
		return err
	}
	if u.Inodes > 1 {
		return fsapi.Errorf(fsapi.Corrupt,
			"the keyring has no keys of volume %s, which holds %d inodes: put the right keyring file back (each drive has a copy at meta/keyring)",
			rec.Name, u.Inodes)
	}
	c := fsapi.CipherNone
	if rec.Encrypted {
		if c, err = vs.o.chooseCipher(cipher); err != nil {
			return err
		}
		if c == fsapi.CipherNone {
			c = fastestCipher()
		}
	}
	if err := vs.o.Keys.AddVolume(rec.ID, c, hash); err != nil {
		return noKeysError{err}
	}
	return nil
}

// noKeysError is the reason why an empty volume got no keys.
type noKeysError struct{ error }

// Unwrap returns the reason.
func (k noKeysError) Unwrap() error { return k.error }

// noteDeleted records that only backups need the keys of a volume.
func (vs *Table) noteDeleted(ctx context.Context, id fsapi.VolumeID) error {
	return vs.o.Meta.PutSetting(ctx, fmt.Sprint(deletedSetting, id), vs.o.Clock.Now().UTC().AppendFormat(nil, time.RFC3339))
}

// EnsureKeySpace makes space in the keyring for another volume, or returns fsapi.NoSpace.
func (vs *Table) EnsureKeySpace(ctx context.Context) error {
	vs.pruning.Lock()
	defer vs.pruning.Unlock()
	if !vs.o.Keys.Full() {
		return nil
	}
	ids, err := vs.expiredVolumes(ctx)
	if err != nil {
		return err
	}
	notes := map[string][]byte{}
	for _, id := range ids {
		notes[fmt.Sprint(deletedSetting, id)] = nil
	}
	ids = slices.DeleteFunc(ids, func(id fsapi.VolumeID) bool {
		_, _, err := vs.o.Keys.Current(id)
		return err != nil // it never had keys, or a crash followed their removal
	})
	if len(ids) > 0 {
		if err := vs.o.Keys.RemoveVolume(ids...); err != nil {
			return err
		}
		vs.o.Log.Info("dropped the keys of deleted volumes, to make room for new ones", "volumes", len(ids))
	}
	if err := vs.o.Meta.ChangeSettings(ctx, notes); err != nil || !vs.o.Keys.Full() {
		return err
	}
	return fsapi.Errorf(fsapi.NoSpace,
		"the keyring is full with the keys of %d volumes: make the volume in another group, or delete some. A deleted volume counts until backup.keep (%v) has passed, and while a rollback can be undone",
		len(vs.o.Keys.Volumes()), vs.o.Config.Backup.Keep)
}

// expiredVolumes returns the volumes that were deleted more than backup.keep ago, and have no records or
// segments left.
func (vs *Table) expiredVolumes(ctx context.Context) ([]fsapi.VolumeID, error) {
	ids := map[fsapi.VolumeID]bool{}
	err := vs.o.Meta.Settings(ctx, deletedSetting, func(name string, value []byte) bool {
		id, err := strconv.ParseUint(strings.TrimPrefix(name, deletedSetting), 10, 32)
		at, terr := time.Parse(time.RFC3339, string(value))
		if err == nil && terr == nil && vs.o.Meta.Ages().Since(at) >= vs.o.Config.Backup.Keep {
			ids[fsapi.VolumeID(id)] = true
		}
		return true
	})
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	if t, err := vs.o.Meta.Timeline(ctx); err != nil || t.Hold.Active() { // an undo may bring the volumes back
		return nil, err
	}
	recs, err := vs.o.Meta.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	for i := range recs {
		delete(ids, recs[i].ID)
	}
	err = vs.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		delete(ids, s.Volume)
		return len(ids) > 0
	})
	if err == nil && len(ids) > 0 && vs.o.Backups.Started() {
		// The backups must no longer contain the volumes. An unreachable drive keeps the keyring that matches its copy.
		err = vs.o.Backups.FlushAny(ctx)
	}
	return slices.Collect(maps.Keys(ids)), err
}
