package health

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Status assembles the answer of 'strake status'. Its fields must not change after the first
// call; Get is safe for concurrent use.
type Status struct {
	Checker     *Checker
	Node        *datadir.Node
	Started     time.Time
	Meta        *meta.Store
	Blob        *blob.Store
	Upkeep      *upkeep.Upkeep
	Budget      *local.Budget
	Ledger      *billing.Ledger
	Volumes     *volumes.Table
	VolumeAdmin *admin.Volumes
	DriveAdmin  *admin.Drives
	AllGroups   *admin.AllGroups

	// Complete adds what the doors, the drills and the cluster report.
	Complete      func(context.Context, *api.Status)
	GroupSurvival GroupSurvival
}

// GroupSurvival adds to v what the further metadata groups would survive. It returns their
// statuses by number, with nil for a group that does not answer.
type GroupSurvival func(ctx context.Context, v *api.Survival) map[uint32]*api.Status

func memoryOf(c *config.Config) *api.Memory {
	s := c.MemorySizes()
	return &api.Memory{Limit: int64(c.Memory.Limit), Origin: string(c.OriginOf("memory.limit")), Chunks: s.Chunks, Metadata: s.Metadata, Dirty: s.Dirty}
}

// pagedEngine is an engine that reads its metadata from a bucket on demand.
type pagedEngine interface {
	WaitingReads() (n int, since time.Time, cause error)
}

// waitingCalls returns the calls that wait for data or metadata.
func waitingCalls(c *Checker) local.Waiting {
	w := c.Outages.Waiting()
	if engine, ok := c.Shared.(pagedEngine); ok {
		n, since, cause := engine.WaitingReads()
		if w.Reads += n; n > 0 && (w.Err == nil || since.Before(w.Since)) {
			w.Since, w.Err = since, cause
		}
	}
	return w
}

// Get answers GET /v1/status. If it needs metadata from an unreachable bucket, it fails with fsapi.CodeOutage.
func (n *Status) Get(ctx context.Context, _ api.Empty) (api.Status, error) {
	engine, ok := n.Checker.Shared.(pagedEngine)
	if !ok {
		return n.assemble(ctx)
	}
	var out api.Status
	done := make(chan error, 1)
	go func() { // the engine's reads cannot be cancelled
		var err error
		out, err = n.assemble(ctx)
		done <- err
	}()
	for {
		select {
		case err := <-done:
			return out, err
		case <-time.After(local.RetryingWait):
		}
		if _, since, err := engine.WaitingReads(); err != nil {
			return api.Status{}, fsapi.Codef(fsapi.IO, fsapi.CodeOutage,
				"the bucket of the store is unreachable, and programs have been waiting for it since %s: %v",
				since.UTC().Format("2006-01-02 15:04:05 MST"), err)
		}
	}
}

func (n *Status) assemble(ctx context.Context) (api.Status, error) {
	c := n.Checker
	stats := c.Engine.Stats()
	out := api.Status{
		Version: api.Version(), Started: n.Started, DataDir: c.DataDir, Problems: []string{},
		Metadata: api.Metadata{
			Engine: n.Node.Config.Engine.Kind, LastSeq: uint64(c.Engine.LastSeq()), DurableSeq: uint64(c.Engine.DurableSeq()),
			DiskBytes: stats.DiskBytes, BackupSeq: c.Backups.Seq(),
		},
	}
	out.Following, out.Memory = c.Following(), memoryOf(&n.Node.Config)
	out.Ready = c.Ready() == nil
	vols, err := n.VolumeAdmin.List(ctx, api.VolumesReq{})
	if err != nil {
		return out, err
	}
	ds, err := n.DriveAdmin.List(ctx)
	if err != nil {
		return out, err
	}
	out.Volumes, out.Drives = vols.Volumes, ds.Drives
	n.Volumes.Space.AddOffered(ctx, out.Drives)
	if err := c.measure(ctx, &out); err != nil {
		return out, err
	}
	for i := range out.Drives { // measure probes the drives, and may be the first to find one gone
		if d, t := &out.Drives[i], c.Drives.Table; d.Error != "" {
			d.State = t.FailedState(t.ByName(d.Name)).String()
		}
	}
	markUnreachable(out.Drives, c.Drives.Table.Failing())
	if err := n.addScrubsAndKept(ctx, &out); err != nil {
		return out, err
	}
	found, err := c.problems(ctx, &out)
	if err != nil {
		return out, err
	}
	found = asOneOutage(found)
	out.Problems, out.Advice = problemLines(found), problemAdvice(found)
	out.Write.DirtyBytes = n.Budget.Used()
	if out.Write.JournalBytes, err = n.Meta.JournalBytes(ctx); err != nil {
		return out, err
	}
	out.Overhead = n.overhead(out.Write.JournalBytes)
	out.Backlog = admin.Backlog(ctx, n.Upkeep)
	b := n.Blob.Stats()
	out.Cache = api.Cache{Bytes: b.CacheBytes, Hits: int64(b.CacheHits), Misses: int64(b.CacheMisses)}
	n.Complete(ctx, &out)
	n.addBuckets(ctx, &out)
	n.addGroups(ctx, &out)
	n.priceBuckets(&out)
	if out.Kit != nil && slices.Contains(out.Survival.Declined, api.RemindKit) {
		out.Kit.Reminder = ""
	}
	out.Summary = out.Summarize()
	return out, nil
}

// addScrubsAndKept adds the scrubs, and the data held by the trash and by snapshots.
func (n *Status) addScrubsAndKept(ctx context.Context, out *api.Status) error {
	out.Scrubs, out.Trash = []api.Scrub{}, n.Volumes.Trash.Current(ctx)
	scrubs, err := n.Upkeep.LastScrubs(ctx)
	if err != nil {
		return err
	}
	for _, s := range scrubs {
		out.Scrubs = append(out.Scrubs, api.Scrub{
			Kind: s.Kind, Started: time.UnixMilli(s.Started), Ended: time.UnixMilli(s.Ended), Bytes: s.Bytes, Bad: int64(s.Bad), Repaired: int64(s.Repaired),
			Buckets: scrubbedBuckets(&s),
		})
	}
	out.Snapshots, err = snapshotUse(ctx, n.Volumes)
	return err
}

// health reduces a status to api.HealthOK, api.HealthAttention or api.HealthLost.
func health(s *api.Status) string {
	switch {
	case !s.Ready || s.Redundancy.Lost.Segments > 0:
		return api.HealthLost
	case len(s.Problems) > 0:
		return api.HealthAttention
	}
	return api.HealthOK
}

// overhead lists the space that the store uses for itself. journal is the journal's size in bytes.
func (n *Status) overhead(journal int64) []api.Overhead {
	list := append(store.LocalOverhead(n.Node), api.Overhead{Kind: api.OverheadJournal, Bytes: journal, Limit: n.Checker.Space.JournalLimit()})
	for _, c := range drives.CachesOf(n.Checker.Drives.Table.Set) {
		list = append(list, api.Overhead{Kind: api.OverheadCache, Drive: c.Info().Name, Bytes: c.Stats().PageBytes, Limit: c.Limit()})
	}
	st := n.Checker.Backups.Status()
	for _, d := range st.Drives {
		list = append(list,
			api.Overhead{Kind: api.OverheadCopy, Drive: d.Name, Bytes: st.BytesOn(d.ID)},
			backup.History(&st, &d))
	}
	return list
}
