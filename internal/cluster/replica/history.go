package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A replica with State.WithHistory receives each snapshot of its source in a replication pass of its own, oldest first,
// and recreates it under the same name. So the copies share chunks as the originals do. The sync point (the snapshot
// that both ends keep) of such a pass is named after the snapshot's number, because a user may delete the snapshot and
// reuse its name meanwhile.

// Snapshot is a snapshot of the source that is copied. Name and Created identify it.
type Snapshot = api.ReplicationSnapshot

const copyInfix = "-snapshot-"

// historyPointName returns the name of the sync point for an existing snapshot of the source.
func historyPointName(replica string, id fsapi.SnapshotID) string {
	return fmt.Sprint("replica-", replica, copyInfix, uint32(id))
}

func isHistoryPointName(name, replica string) bool {
	return strings.HasPrefix(name, "replica-"+replica+copyInfix)
}

// IsTemporarySnapshot reports whether a snapshot exists only for a replica whose name has that prefix. It is not copied.
func IsTemporarySnapshot(name string, auto bool, replica string) bool {
	return auto && (strings.HasPrefix(name, "replica-"+replica) || strings.HasPrefix(name, unfinishedPrefix))
}

// nextSyncPoint returns the target of the next pass, under its sync point's name: the oldest snapshot in have that the
// replica lacks, or else a new one. It fills in m.Copy and m.DeletedSnapshots.
func (s *Origin) nextSyncPoint(ctx context.Context, r *Request, have []vfs.Snapshot, m *SyncPoint) (vfs.Snapshot, error) {
	if !r.WithHistory {
		return s.createSyncPoint(ctx, r.ReplicaName)
	}
	copies := make(map[string]time.Time, len(r.CopiedSnapshots))
	for _, c := range r.CopiedSnapshots {
		copies[c.Name] = c.Created
	}
	var next vfs.Snapshot
	for _, sn := range have {
		switch created, copied := copies[sn.Name]; {
		case sn.Deleting || IsTemporarySnapshot(sn.Name, sn.Auto, r.ReplicaName):
		case copied && created.Equal(sn.Created):
			delete(copies, sn.Name)
		case next.ID == 0:
			next = sn
		}
	}
	m.DeletedSnapshots = slices.AppendSeq(m.DeletedSnapshots, maps.Keys(copies))
	if next.ID == 0 {
		return s.createSyncPoint(ctx, r.ReplicaName)
	}
	m.Copy = &Snapshot{Name: next.Name, Created: next.Created, Until: next.Until, Auto: next.Auto, Newest: uint32(have[len(have)-1].ID)}
	next.Name = historyPointName(r.ReplicaName, next.ID)
	return next, nil
}

// findSyncPoint returns the snapshot of a sync point, or fsapi.NotExist.
func (s *Origin) findSyncPoint(ctx context.Context, name string, history bool) (meta.Snapshot, error) {
	_, number, _ := strings.Cut(name, copyInfix)
	if id, err := strconv.ParseUint(number, 10, 32); err == nil && history {
		return s.o.Meta.SnapshotByID(ctx, s.o.Volume, fsapi.SnapshotID(id))
	}
	return s.o.Meta.SnapshotByName(ctx, s.o.Volume, name)
}

// copiedSnapshots lists the source's snapshots that the replica has. REQUIRES workMu, and no pending rollback.
func (f *Follower) copiedSnapshots(ctx context.Context) (list []Snapshot, err error) {
	if !f.state.WithHistory {
		return nil, nil
	}
	all, err := f.o.Meta.Snapshots(ctx, f.state.Volume)
	for _, s := range all {
		needed := s.ID == f.state.InitialSnapshot || slices.ContainsFunc(f.state.SyncPoints, func(m LocalSyncPoint) bool { return m.Snapshot == s.ID })
		if !s.Deleting && !needed && !IsTemporarySnapshot(s.Name, s.Auto, f.state.Name) {
			list = append(list, Snapshot{Name: s.Name, Created: s.Created})
		}
	}
	return list, err
}

// snapshotIDGap is how far the numbers of copies are above those of the source. The inode numbers of a snapshot's
// files contain its number, and a client's old handle must not lead into another snapshot.
const snapshotIDGap = 1024

// importSnapshot recreates the snapshot that a complete pass has transferred. c is nil for a pass of the live tree.
// REQUIRES workMu.
func (f *Follower) importSnapshot(ctx context.Context, c *Snapshot) error {
	if c == nil {
		return nil
	}
	if err := f.dropSnapshots(ctx, c.Name); err != nil { // of an attempt whose end was not recorded
		return err
	}
	snap := meta.Snapshot{Name: c.Name, Created: c.Created, Auto: c.Auto}
	// A protected copy could not be deleted when the move is cancelled. The volume does not move before that time.
	if c.Until.Before(f.o.Meta.Ages().Earliest()) {
		snap.Until = c.Until
	}
	_, err := f.o.Meta.ImportSnapshot(ctx, f.state.Volume, snap, fsapi.SnapshotID(c.Newest)+snapshotIDGap)
	return err
}
