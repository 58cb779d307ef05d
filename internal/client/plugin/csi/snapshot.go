package csi

import (
	"context"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// snapshotRecord is the stored content of snapshot.json.
type snapshotRecord struct {
	Name    string    `json:"name"` // from the create request
	Created time.Time `json:"created"`
	Volume  string    `json:"volume"` // ID of the source volume
	Disk    bool      `json:"disk,omitempty"`
	Size    int64     `json:"size"` // of the source volume in bytes; 0 if it had no quota
}

// snapshot is a CSI snapshot. It is created in two steps: cut fixes the point in time and writes the record,
// and complete clones the data.
type snapshot struct {
	id id
	snapshotRecord
	ready bool // the data has been cloned (ready_to_use)
}

// Paths of a snapshot. Its data is a directory, or a file for a block volume.
func (i id) snapshotDir() string        { return snapshotsDir + "/" + i.name }
func (i id) snapshotRecordPath() string { return i.snapshotDir() + "/snapshot.json" }
func (i id) snapshotDataPath() string   { return i.snapshotDir() + "/data" }

// cutTempSnapshot returns the name of the temporary Strake snapshot from which a CSI snapshot is cloned.
func (i id) cutTempSnapshot() string { return "csi-snapshot-" + i.name }

// findSnapshot looks up a snapshot by its external ID. It returns fsapi.NotExist if there is none.
func (s *volumes) findSnapshot(ctx context.Context, text string) (snapshot, error) {
	i, err := parseID(text)
	if err != nil {
		return snapshot{}, err
	}
	return s.snapshot(ctx, i)
}

func (s *volumes) snapshot(ctx context.Context, i id) (snapshot, error) {
	snap := snapshot{id: i}
	if err := s.readJSON(ctx, i.volume, i.snapshotRecordPath(), &snap.snapshotRecord); err != nil {
		return snap, rewordNotExist(err, "there is no snapshot %s", i)
	}
	_, err := s.c.Meta(ctx, i.volume, i.snapshotDataPath())
	snap.ready = err == nil
	return snap, ignoreNotExist(err)
}

// cut takes the temporary Strake snapshot and writes the record. The result is not yet ready to use.
func (s *volumes) cut(ctx context.Context, i id, name string, source *volume) (snapshot, error) {
	taken, err := s.ensureTempSnapshot(ctx, i.volume, i.cutTempSnapshot())
	if err != nil {
		return snapshot{}, err
	}
	r := snapshotRecord{Name: name, Created: taken.Created.UTC(), Volume: source.id.String(), Disk: source.Disk, Size: source.size}
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return snapshot{}, err
	}
	err = s.c.Batch(ctx, i.volume,
		api.BatchOp{Op: "mkdir", Path: i.snapshotDir(), IfAbsent: true},
		api.BatchOp{Op: "put", Path: i.snapshotRecordPath(), Data: append(b, '\n')},
	)
	return snapshot{id: i, snapshotRecord: r}, err
}

// complete clones the snapshot's data and deletes the temporary snapshot. It is idempotent and may take long.
func (s *volumes) complete(ctx context.Context, snap *snapshot) error {
	source, err := parseID(snap.Volume)
	if err != nil {
		return err
	}
	err = s.cloneFromSnapshot(ctx, snap.id.volume, snap.id.cutTempSnapshot(), source.dataPath(snap.Disk), snap.id.snapshotDataPath())
	snap.ready = err == nil
	return err
}

// deleteSnapshot permanently deletes a complete or partial snapshot. It succeeds if there is none.
func (s *volumes) deleteSnapshot(ctx context.Context, i id) error {
	if err := s.deleteTempSnapshot(ctx, i.volume, i.cutTempSnapshot()); err != nil {
		return err
	}
	return s.purge(ctx, i.volume, i.snapshotDir(), i.snapshotDataPath())
}
