package drives

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
)

// A drive that returns after a recovery with newer metadata is preserved: it is opened read-only and
// without a claim, so that its metadata, keyring and segments stay as they are (D17, D22). Unlike a
// hold, this leaves the store writable: the operator chose its history, and copies files into it.

// Unadopted is the value of an upkeep.UnadoptedSetting, stored as JSON.
type Unadopted struct {
	Dismissed bool `json:"dismissed,omitempty"` // the drive's other history was given up
	Pending   bool `json:"pending,omitempty"`   // a recovery has yet to finish adopting the drive's segments
}

// Preserved reports whether a drive is left unchanged because it has newer metadata than the store
// was recovered from. It does no I/O.
func (g *Guard) Preserved(id fsapi.DriveID) bool { return g.ledger.Record(id).Preserved() }

// PreservesOpen reports whether any open drive is preserved.
func (g *Guard) PreservesOpen() bool {
	return slices.ContainsFunc(g.t.Set.All(), func(d drive.Drive) bool { return g.Preserved(d.Info().ID) })
}

// OtherHistoryNeeds implements upkeep.Options.MustKeep. The metadata on an open preserved drive may refer to
// any segment created before its last batch. Such a segment must be kept, unless the preserved drives alone
// hold a readable copy of it. It does no I/O.
func (g *Guard) OtherHistoryNeeds(s *fsapi.Segment) bool {
	shared := slices.ContainsFunc(g.t.Set.All(), func(d drive.Drive) bool {
		r := g.ledger.Record(d.Info().ID)
		return r.Preserved() && !blob.SegmentTime(s.ID).After(r.Newer.Stamp.Time())
	})
	claimed := func(id fsapi.DriveID) bool { return !g.Preserved(id) }
	return shared && !slices.ContainsFunc(fsapi.SurvivingCopies(s.Copies, claimed), func(c fsapi.Placement) bool { return c.Readable() })
}

// PreservedEpoch implements checkpoint.Options.AbandonedEpoch.
func (g *Guard) PreservedEpoch() uint64 { return g.ledger.PreservedEpoch() }

// Claimed returns the open drives that are not preserved.
func (g *Guard) Claimed() []drive.Drive {
	return slices.DeleteFunc(slices.Clone(g.t.Set.All()), func(d drive.Drive) bool { return g.Preserved(d.Info().ID) })
}

// compareHistory preserves a drive that is about to be claimed, if a recovery has missed metadata on
// it, and then returns refusePreserved. d is the drive, open read-only. known is as for rollback.Record.Age.
func (g *Guard) compareHistory(ctx context.Context, rec meta.DriveRecord, d drive.Drive, owner identity.Owner, m rollback.Mark, known bool) error {
	last, r, key := g.ledger.Recovery(), g.ledger.Record(rec.ID), g.n.Keys.StoreKey()
	lostVoters := g.o.Voter != nil && r.Fork.Stamp != 0 // 'cluster recover' keeps the lost leader's claims
	restored, err := g.m.claims.takesAny(ctx, rec.ID)
	if err != nil || g.o.Shared || owner.Store != g.n.Owner().Store || known && !lostVoters && !restored {
		return err
	}
	usedLater := r.Age(m.For(g.store()), true) == rollback.Newer && !r.Dismissed
	if last.Form == 0 { // earlier releases recorded only which drives a recovery missed
		missed, err := g.o.Meta.SettingJSON(ctx, upkeep.UnadoptedSetting+rec.ID.String(), "the record of a missing drive", new(Unadopted))
		if err != nil || !missed || !usedLater {
			return err
		}
	}
	head, err := checkpoint.Head(ctx, d, key)
	switch {
	case err != nil:
		return err
	case head.Stamp == 0: // the drive has no metadata backup, but may hold segments of another drive's history
		if usedLater && last.Opened && r.Fork.Stamp != 0 && g.embedded() {
			return g.markUnadopted(ctx, rec.ID, Unadopted{})
		}
		return nil
	case last.Form != 0 && !last.Forked(r, rollback.Arrival{Mark: m, Head: head, Claimed: owner.Since, TakesAny: known}):
		return nil
	case checkpoint.UnchangedSince(ctx, d, key, r.Fork, head, meta.IsFileKey):
		return nil
	}
	// This stops the orphan sweep, which would delete that history's shards on other drives.
	if err := g.markUnadopted(ctx, rec.ID, Unadopted{}); err != nil {
		return err
	}
	if err := g.ledger.Preserve(ctx, rec.ID, head); err != nil {
		return err
	}
	g.n.Log.Warn("a drive has newer metadata than the store was recovered from, and is left unchanged: see 'strake status'",
		"drive", rec.Name, "as_of", head.Stamp.Time())
	return refusePreserved(rec)
}

func (g *Guard) markUnadopted(ctx context.Context, id fsapi.DriveID, u Unadopted) error {
	return g.o.Meta.PutSettingJSON(ctx, upkeep.UnadoptedSetting+id.String(), u)
}

func refusePreserved(rec meta.DriveRecord) error {
	return fsapi.Errorf(fsapi.Busy, "%s has newer metadata than the store was recovered from, and is left unchanged: "+
		"add it with 'strake drive add', and 'strake status' then shows how to get its files", rec.Where)
}

// dismiss gives up the other history of a preserved drive, and claims the drive.
// REQUIRES: Manager.changing held.
func (g *Guard) dismiss(ctx context.Context, rec meta.DriveRecord) error {
	if err := g.o.CheckDismiss(ctx, rec.ID); err != nil {
		return err
	}
	if err := g.m.claims.put(ctx, rec.ID, claimRecord{Any: true}); err != nil {
		return err
	}
	if err := g.markUnadopted(ctx, rec.ID, Unadopted{Dismissed: true}); err != nil {
		return err
	}
	if err := g.ledger.Dismiss(ctx, rec.ID); err != nil {
		return err
	}
	g.n.Log.Warn("the newer metadata of a drive was given up", "drive", rec.Name)
	if err := g.m.drop(rec.ID); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	// An unreachable drive is claimed when it returns. Segments are adopted only while no volume is open.
	if g.m.startWithin(ctx, rec, OpenTimeout) == nil && !g.PreservesOpen() {
		g.restart("content that only a drive has goes to lost+found", rec.ID)
	}
	return nil
}

// PreservedProblems reports the preserved drives, reachable or not.
func (g *Guard) PreservedProblems() (out []problem.Problem) {
	for _, d := range g.t.List() {
		r := g.ledger.Record(d.ID)
		if !r.Preserved() {
			continue
		}
		where, on := d.Where, ""
		if node, path, ok := SplitNodePath(where); ok {
			where, on = path, " on node "+node
		}
		f := problem.Fact{
			Kind: "drive_newer", Level: problem.Warning, Subject: d.Name,
			Text: fmt.Sprintf("Drive %s has newer metadata than the store was recovered from: "+
				"another history, up to %s, whose changes are missing here. The drive is left unchanged, and its copies do not count. "+
				"Deleting older files frees no space meanwhile.",
				d.Name, r.Newer.Stamp.Time().UTC().Format(time.RFC3339)),
			Todo: fmt.Sprintf("To copy its files out, run %s%s (without a recovery kit, give the old password with --password-file). "+
				"Then run %s to discard that history and use the drive again.",
				shell.Inline("strake extract KIT --history %s --to DIR", where), on, shell.Inline("strake drive set %s --take-over", d.Name)),
		}
		out = append(out, problem.Problem{Fact: f, Line: f.Text + " " + f.Todo})
	}
	return out
}
