package drives

import (
	"context"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// RecordRecovery makes rec.Head the fork point of all recorded drives: the last batch that the restored
// metadata shares with the lost one. A drive with metadata beyond that point is preserved when it is opened
// (D22); see preserve.go. No Manager may be using m.
func RecordRecovery(ctx context.Context, m *meta.Store, rec rollback.Recovery) error {
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	ids := make([]fsapi.DriveID, len(recs))
	for i := range recs {
		ids[i] = recs[i].ID
	}
	ledger, err := rollback.OpenLedger(ctx, m)
	if err != nil {
		return err
	}
	return ledger.Recovered(ctx, rec, ids)
}

// recordLoad sets the fork point of the drives that are missing when a loaded dump is first opened. A dump has
// no position in the metadata log on the drives. As with 'meta restore', the operator has chosen to discard the
// history on the reachable drives, so their last batch serves as the fork point. Call it before any metadata is
// backed up to them.
func (g *Guard) recordLoad(ctx context.Context, recs []meta.DriveRecord) error {
	if restored, err := g.m.claims.restored(ctx); err != nil || !restored || !g.embedded() {
		return err
	}
	var missing []fsapi.DriveID
	for _, d := range recs {
		unclaimed, err := g.m.claims.takesAny(ctx, d.ID)
		if err != nil {
			return err
		}
		if r := g.ledger.Record(d.ID); r.Fork.Stamp == 0 && !r.Dismissed && !r.Preserved() && unclaimed {
			missing = append(missing, d.ID)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	rec := rollback.Recovery{Time: g.n.Clock.Now().UTC(), Opened: true}
	for _, d := range g.Claimed() {
		if head, err := checkpoint.Head(ctx, d, g.n.Keys.StoreKey()); err == nil && head.Stamp > rec.Head.Stamp {
			rec.Head = head
		}
	}
	if rec.Head.Stamp == 0 { // all drives have moved, and nothing can be compared
		return nil
	}
	return g.ledger.Recovered(ctx, rec, missing)
}

// ExpectDrive lets restored metadata claim a drive that it has no record of yet, even after its first start. Call it after
// ResetClaims. No Manager may be using m.
func ExpectDrive(ctx context.Context, m *meta.Store, id fsapi.DriveID) error {
	return (&claims{meta: m}).put(ctx, id, claimRecord{Any: true})
}
