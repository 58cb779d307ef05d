package replica

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A replica with State.History gets the snapshots of its source as moments, the oldest first, and takes a snapshot of
// the same name after each. So the copies share chunks as the originals do. Such a moment is named by the snapshot's
// number, because a user may delete a snapshot and reuse its name during the round.

// Snapshot is a snapshot of the source that is copied. Name and Created identify it.
type Snapshot struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
	Until   time.Time `json:"until,omitzero"`
	Auto    bool      `json:"auto,omitempty"`
	Newest  uint32    `json:"newest,omitempty"` // the highest number of a snapshot at the source
}

const copyInfix = "-snapshot-"

// copyMoment names the moment that is a snapshot of the source.
func copyMoment(as string, id fsapi.SnapshotID) string {
	return fmt.Sprint("replica-", as, copyInfix, uint32(id))
}

func isCopyMoment(name, as string) bool { return strings.HasPrefix(name, "replica-"+as+copyInfix) }

// Temporary reports whether a snapshot exists only for a replica whose name begins with as. It is not copied.
func Temporary(name string, auto bool, as string) bool {
	return auto && (strings.HasPrefix(name, "replica-"+as) || strings.HasPrefix(name, unfinished))
}

// nextMoment returns the snapshot for a round under the name of its moment: the oldest of have that the replica lacks,
// or else a new one. It fills in m.Copy and m.Deleted.
func (s *Origin) nextMoment(ctx context.Context, r *Request, have []vfs.Snapshot, m *Moment) (vfs.Snapshot, error) {
	if !r.History {
		return s.take(ctx, r.As)
	}
	copies := make(map[string]time.Time, len(r.Copies))
	for _, c := range r.Copies {
		copies[c.Name] = c.Created
	}
	var next vfs.Snapshot
	for _, sn := range have {
		switch created, copied := copies[sn.Name]; {
		case sn.Deleting || Temporary(sn.Name, sn.Auto, r.As):
		case copied && created.Equal(sn.Created):
			delete(copies, sn.Name)
		case next.ID == 0:
			next = sn
		}
	}
	for name := range copies {
		m.Deleted = append(m.Deleted, name)
	}
	if next.ID == 0 {
		return s.take(ctx, r.As)
	}
	m.Copy = &Snapshot{Name: next.Name, Created: next.Created, Until: next.Until, Auto: next.Auto, Newest: uint32(have[len(have)-1].ID)}
	next.Name = copyMoment(r.As, next.ID)
	return next, nil
}

// moment finds the snapshot of a moment: fsapi.NotExist.
func (s *Origin) moment(ctx context.Context, name string, history bool) (meta.Snapshot, error) {
	_, number, _ := strings.Cut(name, copyInfix)
	if id, err := strconv.ParseUint(number, 10, 32); err == nil && history {
		return s.o.Meta.SnapshotByID(ctx, s.o.Volume, fsapi.SnapshotID(id))
	}
	return s.o.Meta.SnapshotByName(ctx, s.o.Volume, name)
}

// copies lists the snapshots that the replica has of its source. REQUIRES work, and that State.Back is nil.
func (f *Follower) copies(ctx context.Context) (list []Snapshot, err error) {
	if !f.state.History {
		return nil, nil
	}
	all, err := f.o.Meta.Snapshots(ctx, f.state.Volume)
	for _, s := range all {
		needed := s.ID == f.state.Start || slices.ContainsFunc(f.state.Moments, func(m Whole) bool { return m.Snapshot == s.ID })
		if !s.Deleting && !needed && !Temporary(s.Name, s.Auto, f.state.As) {
			list = append(list, Snapshot{Name: s.Name, Created: s.Created})
		}
	}
	return list, err
}

// snapshotsApart is how far the numbers of copies are above those of the source. The inode numbers of a snapshot's
// files contain its number, and a client's old handle must not lead into another snapshot.
const snapshotsApart = 1024

// keepCopy takes the snapshot that a whole round has brought; c is nil if it brought the present. REQUIRES work.
func (f *Follower) keepCopy(ctx context.Context, c *Snapshot) error {
	if c == nil {
		return nil
	}
	if err := f.dropSnapshot(ctx, c.Name); err != nil { // of an attempt whose end was not recorded
		return err
	}
	snap := meta.Snapshot{Name: c.Name, Created: c.Created, Auto: c.Auto}
	// A protected copy could not be deleted when the move is cancelled. The volume does not move before that time.
	if c.Until.Before(f.o.Meta.RetentionNow()) {
		snap.Until = c.Until
	}
	_, err := f.o.Meta.ImportSnapshot(ctx, f.state.Volume, snap, fsapi.SnapshotID(c.Newest)+snapshotsApart)
	return err
}
