package meta

import (
	"context"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A remote volume lives in another metadata group's store. This store has no volume record for it, only its id, its
// name and a setting that the caller defines. The three always change in one transaction.

// AddRemoteVolume durably reserves a name and a new id, and stores the setting that record returns for the id. It
// returns fsapi.Exist if the name is taken.
func (s *Store) AddRemoteVolume(ctx context.Context, name string, record func(id fsapi.VolumeID) (setting string, value []byte, err error)) (id fsapi.VolumeID, err error) {
	if err := checkVolumeName(name); err != nil {
		return 0, err
	}
	err = s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) (err error) {
		if id, err = nextVolumeID(w); err != nil {
			return err
		}
		setting, value, err := record(id)
		if err != nil {
			return err
		}
		w.Put(namedKey(tabSetting, setting), value)
		return reserveVolumeName(w, name, id)
	})
	return id, err
}

// RenameRemoteVolume durably renames a remote volume and updates its setting. It returns fsapi.Exist if the name is taken.
func (s *Store) RenameRemoteVolume(ctx context.Context, id fsapi.VolumeID, from, to, setting string, value []byte) error {
	if err := checkVolumeName(to); err != nil {
		return err
	}
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		if from != to {
			if err := reserveVolumeName(w, to, id); err != nil {
				return err
			}
			w.Delete(namedKey(tabVolName, from))
		}
		w.Put(namedKey(tabSetting, setting), value)
		return nil
	})
}

// RemoveRemoteVolume durably frees a remote volume's name and deletes its setting. The id is never reused.
func (s *Store) RemoveRemoteVolume(ctx context.Context, name, setting string) error {
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		w.Delete(namedKey(tabVolName, name))
		w.Delete(namedKey(tabSetting, setting))
		return nil
	})
}

// MakeVolumeRemote durably marks a volume that has moved to another store as deleting, and stores its setting. The name
// and id stay reserved. ReclaimVolume deletes the local contents.
func (s *Store) MakeVolumeRemote(ctx context.Context, id fsapi.VolumeID, setting string, value []byte) error {
	return s.changeVolume(ctx, id, func(w kv.Tx, rec *volumeRecord) error {
		rec.Deleting = true
		w.Put(namedKey(tabSetting, setting), value)
		return nil
	})
}

// MakeVolumeLocal durably gives the name of a remote volume to the local volume id, and changes settings in the same
// transaction; a nil value deletes one. It is idempotent.
func (s *Store) MakeVolumeLocal(ctx context.Context, id fsapi.VolumeID, name string, settings map[string][]byte) error {
	return s.changeVolume(ctx, id, func(w kv.Tx, rec *volumeRecord) error {
		w.Delete(namedKey(tabVolName, rec.Name))
		w.Put(namedKey(tabVolName, name), putUint(nil, uint64(id)))
		rec.Name = name
		return changeSettings(w, settings)
	})
}
