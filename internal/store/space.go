package store

import (
	"context"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// newSpace returns the budget for Strake's own use of the local disk. Its callbacks use layers that open
// later.
func (n *Store) newSpace() *space.Budget {
	l := n.o.Leader
	hadRoom := false // when the term began
	stepDown := func(why error) bool { return l != nil && l.StepDown(why, hadRoom) }
	o := space.Options{
		StepDown: stepDown, PackBytes: int64(n.Config.Journal.Pack), Clock: n.Clock,
		JournalBytes: func(ctx context.Context) (int64, error) { return n.Meta.JournalBytes(ctx) },
		TrimJournal:  func(ctx context.Context, limit int64) bool { return n.Upkeep.TrimJournal(ctx, limit) },
		ShrinkCaches: func() { drives.CachesOf(n.Drives.Set).Shrink() },
	}
	if !n.Config.Engine.Shared() {
		disk := datadir.NewGauge(n.FS, n.Dir.Path)
		o.Disk, hadRoom = disk, l != nil && disk.Full() == nil
		// If the disk is completely full, the voter lets its log fail even without a willing successor: voters
		// with skewed clocks take over only then.
		o.StepDown = func(why error) bool {
			return stepDown(why) || l != nil && l.Voters() > 1 && disk.Capacity().Avail == 0
		}
	}
	if e, ok := n.Engine.(*bucket.Engine); ok {
		o.BucketFull = e.Full
	}
	return space.New(o)
}

// LocalOverhead lists what a process keeps in its data directory besides the metadata.
func LocalOverhead(n *datadir.Node) []api.Overhead {
	u := n.Dir.Usage(n.FS)
	list := []api.Overhead{
		{Kind: api.OverheadLogs, Bytes: u.Logs},
		{Kind: api.OverheadReserve, Bytes: u.Reserve, Limit: u.ReserveLimit},
		{Kind: api.OverheadAudit, Bytes: u.Audit, Limit: audit.Limit(n.FS, n.Dir.Audit())},
		{Kind: api.OverheadHistory, Bytes: u.History},
		{Kind: api.OverheadNotices, Bytes: u.Notices},
	}
	if u.Replaced > 0 {
		list = append(list, api.Overhead{Kind: api.OverheadReplaced, Bytes: u.Replaced})
	}
	return list
}
