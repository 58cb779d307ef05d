package drives

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// This file handles a start at which the drives are newer than the metadata, or in use.

// ErrReopen says that the metadata in the data directory was replaced: the store is to be opened again.
var ErrReopen = errors.New("the metadata was restored from the drives")

// surveyTimeout is how long a start waits for a drive to report its age. A slower one is compared
// when it opens.
const surveyTimeout = 2 * time.Second

// surveyAll surveys all drives concurrently. Those of another store, preserved ones, and those that
// restored metadata may claim anyway, are left out. The caller closes the drives.
func (g *Guard) surveyAll(ctx context.Context, recs []meta.DriveRecord) []rollback.DriveState {
	timeout := surveyTimeout
	if r := g.ledger.Run(); r.Conflict != 0 || r.Accepted || r.AsOf != 0 || r.ID != "" && r.Dir != g.self.Dir {
		timeout = OpenTimeout
	}
	seen := make([]rollback.DriveState, len(recs))
	var all sync.WaitGroup
	for i, rec := range recs {
		restored, _ := g.m.claims.takesAny(ctx, rec.ID) // in doubt the drive is surveyed
		if WantedState(rec) == drive.Retired || g.Preserved(rec.ID) || restored {
			continue
		}
		all.Go(func() {
			s, owner, err := g.survey(ctx, rec, timeout)
			if err == nil && s.Age != rollback.Older && !g.ledger.Run().Accepted {
				if s.InUse = rec.Kind == KindDir && g.locked(rec, s.Mark); !s.InUse {
					s.InUse, err = g.inUse(ctx, rec, s.Drive, owner, s.Mark)
				}
				if err != nil {
					_ = s.Drive.Close() // nothing was written
					s.Drive, s.Age = nil, rollback.Current
				}
			}
			if !errors.Is(err, errNotOurs) {
				seen[i] = s
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(seen, func(s rollback.DriveState) bool { return s.ID == 0 })
}

// locked reports whether a server holds the lock of a directory. The lock alone is no proof: a tool
// may hold it, or a server may have leaked it when the drive hung.
func (g *Guard) locked(rec meta.DriveRecord, m rollback.Mark) bool {
	runs, known := g.self.Runs(m.Process)
	return !m.Closed && (runs || !known) && dir.Locked(g.n.FS, rec.Where)
}

// begin compares the metadata with the drives before any drive is claimed. For a server there are three
// outcomes: it may write, it is held read-only (g.hold), or its metadata was rolled forward and it must reopen
// the store (ErrReopen). An offline tool does not roll forward, and is held instead: anything that it wrote to
// the drives would look like the newest metadata at the next start.
func (g *Guard) begin(ctx context.Context, recs []meta.DriveRecord, tool bool) error {
	n, run := g.n, g.ledger.Run()
	seen := g.surveyAll(ctx, recs)
	defer func() {
		for _, d := range rollback.Drives(seen) {
			_ = d.Close() // nothing was written
		}
	}()
	if err := ctx.Err(); err != nil {
		return err
	}
	switch {
	case run.Accepted && tool:
		return nil
	case run.Accepted:
		return g.claimAll(ctx, seen)
	}
	asOf := cmp.Or(run.AsOf, g.o.OpenedAt)
	plan := (&rollback.Survey{
		Ledger: g.ledger, Dir: g.self.Dir, AsOf: asOf, Drives: seen, Unknown: g.hasUnknown, LostDurable: g.lostDurable,
		Newest: func(ctx context.Context, drives []drive.Drive) (clock.Stamp, error) {
			return checkpoint.NewestStamp(ctx, drives, n.Keys.StoreKey())
		},
	}).Plan(ctx)
	switch {
	case tool && plan.Hold == nil:
		return nil
	case tool && plan.RollForward != 0:
		plan.Hold.Err = errors.New("only the server does that, at its next start")
	case plan.RollForward != 0:
		n.Log.Warn("the drives have newer metadata than the data directory, as after a restore from a backup: rolling forward",
			"here", asOf.Time(), "drives", plan.RollForward.Time())
		err := g.o.RollForward(ctx, rollback.Drives(seen), asOf, func(rec meta.DriveRecord) string { return g.pathAfter(rec, recs) })
		if errors.Is(err, ErrReopen) || ctx.Err() != nil {
			return err
		}
		plan.Hold.Err = err
	}
	if g.hold = plan.Hold; g.hold != nil {
		n.Log.Error("this server is read-only: "+g.hold.Cause(), "todo", g.hold.Advice())
		return g.ledger.ChangeRun(ctx, func(r *rollback.Run) { r.AsOf = asOf })
	}
	if at := asOf.Time(); plan.Uncertain {
		g.uncertain.Store(&at)
	}
	g.serving, g.crashed = true, run.ID != "" && !run.Clean
	return g.ledger.Begin(ctx, g.self.Dir)
}

// pathAfter returns the path of a drive after a restore. here are the records before it. A drive
// inside the data directory keeps its current path, and so does one that was moved during a hold.
func (g *Guard) pathAfter(rec meta.DriveRecord, here []meta.DriveRecord) string {
	for _, h := range here {
		if h.ID == rec.ID && (g.ledger.Record(h.ID).Moved || isMainDrivePath(rec.Where) && h.Where == g.n.Dir.MainDrive()) {
			return h.Where
		}
	}
	return rec.Where
}

// hasUnknown implements rollback.Survey.Unknown.
func (g *Guard) hasUnknown(ctx context.Context, d drive.Drive, after time.Time) (found bool, err error) {
	look := func(b drive.Blob) error {
		id, err := blob.ParseSegmentName(b.Name)
		if err != nil {
			id, _, err = blob.ParseShardName(b.Name)
		}
		if err != nil || blob.SegmentTime(id).Before(after) {
			return nil
		}
		if _, err = g.o.Meta.Segment(ctx, id); errors.Is(err, fsapi.NotExist) {
			found, err = true, io.EOF
		}
		return err
	}
	if err = d.List(ctx, blob.SegmentPrefix, "", look); err == nil && !found {
		err = d.List(ctx, blob.ShardPrefix, "", look)
	}
	return found, err
}

// Await runs while the store is held. When a drive that it waits for is back, the server restarts.
func (g *Guard) Await(ctx context.Context) error {
	for g.hold.Reason == rollback.Waiting {
		if clock.Sleep(ctx, g.n.Clock, time.Second) != nil {
			return nil
		}
		for _, d := range g.hold.Drives {
			if _, err := g.t.Set.Drive(d.ID); err == nil && g.readable(ctx, d.ID) {
				g.restart("a drive that may have newer metadata is back", d.ID)
				return nil
			}
		}
	}
	return nil
}

// readable reports whether the next start would see a drive.
func (g *Guard) readable(ctx context.Context, id fsapi.DriveID) bool {
	rec, _ := g.t.Record(id)
	s, _, err := g.survey(ctx, rec, OpenTimeout)
	return err == nil && s.Drive.Close() == nil
}

// SetHeld handles 'drive set' while the store is held. It accepts either --take-over, or a new path
// or new keys, and then restarts the server.
func (g *Guard) SetHeld(ctx context.Context, id fsapi.DriveID, req api.DriveSet) error {
	switch {
	case req == api.DriveSet{Name: req.Name, TakeOver: true}:
		return g.accept(ctx, id)
	case req == api.DriveSet{Name: req.Name, Path: req.Path, Keys: req.Keys} && (req.Path != nil || req.Keys != nil):
		return g.move(ctx, id, req)
	}
	return g.Refusal()
}

// move records where a drive is now. The drive is only read here: the restart compares it with the
// metadata, like any other. It is not opened before that, so that Await starts no restart that the
// caller does not know of.
func (g *Guard) move(ctx context.Context, id fsapi.DriveID, req api.DriveSet) error {
	old, _ := g.t.Record(id)
	rec := old
	assign(&rec.Where, req.Path)
	if err := g.m.checkChange(old, &rec); err != nil {
		return err
	}
	if req.Keys != nil { // not tried by writing: a held store writes to no drive
		if rec.Keys = ""; *req.Keys != (api.BucketKeys{}) {
			if err := checkKeys(rec.Where, *req.Keys); err != nil {
				return err
			}
			rec.Keys = SealKeys(g.n.Keys.StoreKey(), *req.Keys)
		}
	}
	s, _, err := g.survey(ctx, rec, OpenTimeout)
	if errors.Is(err, errNotOurs) {
		return fsapi.Errorf(fsapi.Invalid, "%s does not belong to this store: give the path of drive %s", rec.Where, rec.Name)
	}
	if err != nil {
		return err
	}
	_ = s.Drive.Close() // nothing was written
	if err := g.o.Meta.PutDrive(ctx, rec); err != nil {
		return err
	}
	if req.Path == nil {
		g.restart("a drive has new keys", id)
		return nil
	}
	if err := g.ledger.Move(ctx, id); err != nil {
		return err
	}
	g.restart("a drive has a new path", id)
	return nil
}

// accept makes this metadata authoritative. The server restarts, and then claims all reachable
// drives.
func (g *Guard) accept(ctx context.Context, id fsapi.DriveID) error {
	for _, rec := range g.t.OnNode("") {
		locked, _ := within(ctx, g.n.Clock, surveyTimeout, func() (bool, error) { return dir.Locked(g.n.FS, rec.Where), nil }, func(bool) {})
		if locked {
			return fsapi.Errorf(fsapi.Busy, "drive %s in %s is in use by another process: stop that server first", rec.Name, rec.Where)
		}
	}
	if err := g.ledger.ChangeRun(ctx, func(r *rollback.Run) { r.Accepted = true }); err != nil {
		return err
	}
	g.restart("its metadata was accepted", id)
	return nil
}

// Refusal is the error of a change while the store is held, or follows another server.
func (g *Guard) Refusal() error {
	if g.hold == nil {
		return fsapi.Errorf(fsapi.ReadOnly, "this server follows %s read-only: ask the one that writes", g.n.Config.Engine.URL)
	}
	return fsapi.Errorf(fsapi.ReadOnly, "this server is read-only: %s. %s", g.hold.Cause(), g.hold.Advice())
}

// claimAll allows the reachable drives to be claimed, whichever copy had them. An unreachable one
// is compared when it returns.
func (g *Guard) claimAll(ctx context.Context, seen []rollback.DriveState) error {
	n := g.n
	if err := MergeKeyring(ctx, n, rollback.Drives(seen), datadir.OwnMetadata); err != nil {
		n.Log.Warn("the keyring of the data directory replaces a newer one on the drives", "err", err)
	}
	for _, d := range seen {
		if d.Drive == nil {
			continue
		}
		if err := g.m.claims.put(ctx, d.ID, claimRecord{Any: true}); err != nil {
			return err
		}
	}
	if err := g.o.Meta.RecordRewind(ctx, meta.Rewind{Hold: true}); err != nil { // the newer history keeps its data and keys
		return err
	}
	g.serving, g.accepted = true, true
	return g.ledger.Begin(ctx, g.self.Dir)
}

// MayShip reports whether an offline tool may copy the metadata to the drives: all of them were
// compared with this metadata, and none is newer.
func (g *Guard) MayShip(ctx context.Context) (bool, error) {
	recs, err := g.o.Meta.Drives(ctx)
	if err != nil || !g.embedded() || g.ReadOnly() || g.ledger.Run().Accepted {
		return false, err
	}
	for _, rec := range recs {
		if WantedState(rec) != drive.Retired && g.t.OpenError(rec.ID) != nil {
			return false, nil
		}
	}
	restored, err := g.m.claims.restored(ctx) // if so, the server begins a new epoch
	return err == nil && !restored, err
}
