package drives

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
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
		t, err := g.o.Meta.Timeline(ctx)
		if err != nil || !slices.Contains(t.TakenOver, rec.ID) || !usedLater {
			return err
		}
	}
	head, err := checkpoint.Head(ctx, d, key)
	switch {
	case err != nil:
		return err
	case head.Stamp == 0: // the drive has no metadata backup, and the orphan sweep adopts its newer segments
		return nil
	case last.Form != 0 && !last.Forked(r, rollback.Arrival{Mark: m, Head: head, Claimed: owner.Since, TakesAny: known}):
		return nil
	case checkpoint.UnchangedSince(ctx, d, key, r.Fork, head, meta.IsFileKey):
		return nil
	}
	if err := g.ledger.Preserve(ctx, rec.ID, head); err != nil {
		return err
	}
	g.n.Log.Warn("a drive has newer metadata than the store was recovered from, and is left unchanged: see 'strake status'",
		"drive", rec.Name, "as_of", head.Stamp.Time())
	return refusePreserved(rec)
}

// noteTakeOver has upkeep examine a drive that is taken from its owner: what another copy of this store has written there
// goes to lost+found, and what another store has is shown in quarantine.
func (g *Guard) noteTakeOver(ctx context.Context, id fsapi.DriveID, from identity.Owner) error {
	if from.Store == g.n.Owner().Store {
		if err := g.o.Meta.RecordTakeOver(ctx, id); err != nil {
			return err
		}
	}
	if g.m.upkeep != nil {
		g.m.upkeep.SweepSoon(id)
	}
	return nil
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
	if err := g.o.Meta.RecordTakeOver(ctx, rec.ID); err != nil {
		return err
	}
	if err := g.ledger.Dismiss(ctx, rec.ID); err != nil {
		return err
	}
	g.n.Log.Warn("the newer metadata of a drive was given up", "drive", rec.Name)
	if err := g.m.drop(rec.ID); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	// An unreachable drive is claimed when it returns. The restart adopts its segments before the command returns.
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
