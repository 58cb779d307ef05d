package store

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

func (n *Store) newUpkeep() (*upkeep.Upkeep, error) {
	o := upkeep.Options{
		Store: n.Blob, Meta: n.Meta, Drives: n.Drives.Set, Keys: upkeepKeys{n}, FlushVolume: n.flushVolume, RenameCount: n.volumeMoves,
		ReplacementOf: n.Drives.Successor, OnReplaced: n.DriveManager.ForgetReplaced,
		Leaving:   func(id fsapi.DriveID) bool { return n.Drives.Wanted(n.Drives.Get(id).DriveRecord).Leaving() },
		ScrubMeta: n.scrubMeta, Damage: n.Damage, MustKeep: n.Drives.Guard.OtherHistoryNeeds, Graces: meta.Graces{Store: n.Meta}, MetadataCopies: n.Backups,
		Preserved: n.Drives.Guard.Preserved, HadOtherOwner: hadOtherOwner, AddLostFile: n.addLostFile, AfterCrash: n.Drives.Guard.AfterCrash(),
		DeleteDelay: n.Config.GC.Delay, GCEvery: n.Config.GC.Interval, LiveRatio: cmp.Or(n.Config.GC.Ratio, -1),
		JournalMaxBytes: int64(n.Config.Journal.Pack), JournalAge: n.Config.Journal.PackAge,
		SpindownBatchBytes: int64(n.Config.Tiering.Gather), SpindownMaxDelay: n.Config.Tiering.GatherAge, Tiering: n.tiering(),
		ScrubEvery: orNever(n.Config.Scrub.Shallow), DeepScrubEvery: orNever(n.Config.Scrub.Deep), OrphanEvery: orNever(n.Config.Jobs.Orphans),
		RepairAfter: orNever(n.Config.Repair.After), MaxJobs: n.Config.Jobs.Running, BytesPerSecond: orNever(int64(n.Config.Jobs.Rate)),
		UploadAge:      n.uploadAge(),
		RebalanceAfter: n.Config.Jobs.Rebalance,
		ScrubBudget:    drives.ScrubBudget(n.Drives),
		BatchBytes:     n.Config.Buffer(64<<20, 8<<20),
		Defrag:         upkeep.Defrag{Volume: n.openVolume, IdleTime: orNever(n.Config.GC.DefragAfter)},
		Copiers:        2 * segmentBuffers(&n.Config),
		Ages:           n.Meta.Ages,
		Clock:          n.Clock, Log: n.Log,
	}
	if n.o.TuneUpkeep != nil {
		n.o.TuneUpkeep(&o)
	}
	return upkeep.New(o)
}

// uploadAge returns how long a small segment may wait for its upload. None does if the metadata is in a bucket or in TiKV,
// where another server must be able to take over without this one's disks.
func (n *Store) uploadAge() time.Duration {
	if n.SharedEngine != nil {
		return 0
	}
	return n.Config.Tiering.UploadAge
}

// flushVolume writes back a volume's dirty data. A deleted volume has none.
func (n *Store) flushVolume(_ context.Context, vol fsapi.VolumeID) error {
	if v := n.Volumes.ByID(vol); v != nil {
		return v.Local.FlushAll()
	}
	return nil
}

// openVolume returns an open volume, or nil.
func (n *Store) openVolume(vol fsapi.VolumeID) upkeep.Volume {
	if v := n.Volumes.ByID(vol); v != nil {
		return v.Local
	}
	return nil
}

// volumeMoves returns a volume's count of moves; 0 for a deleted volume.
func (n *Store) volumeMoves(vol fsapi.VolumeID) uint64 {
	if v := n.Volumes.ByID(vol); v != nil {
		return v.Local.MoveCount()
	}
	return 0
}

// orNever turns the configuration's 0, which means never or unlimited, into the negative value that upkeep
// expects.
func orNever[T time.Duration | int64](v T) T {
	if v == 0 {
		return -1
	}
	return v
}

func (n *Store) newMetaScrubber() *metascrub.Scrubber {
	return metascrub.New(metascrub.Options{
		Engine: n.Engine, Drives: n.Backups.Places, Key: n.Keys.StoreKey(), Clock: n.Clock, Log: n.Log,
		ValidKeyring: func(b []byte) bool {
			g, err := keyring.Generation(b) // an older one is about to be replaced
			return err == nil && (g < n.Keys.Generation() || bytes.Equal(b, n.Keys.Bytes()))
		},
		Checks:  []metascrub.Check{drives.SmallFiles(n.Drives, n.Backups.Places), n.checkSharedObjects},
		Shipped: n.Backups.Status, Flush: n.Backups.Flush, Rewrite: n.Backups.Rewrite, Repaired: n.o.Repaired,
	})
}

// scrubMeta is upkeep.Options.ScrubMeta.
func (n *Store) scrubMeta(ctx context.Context, deep bool, mayRead func(drive.Info, int64) bool) (bad []upkeep.BadPart, err error) {
	found, err := n.MetaScrub.Scrub(ctx, metascrub.Scope{Deep: deep, Wake: deep, Repair: true, MayRead: mayRead})
	for _, f := range found {
		bad = append(bad, upkeep.BadPart{Err: f.Err, Repaired: f.Repaired})
	}
	return bad, err
}

// newTally returns the counter of available copies for each segment.
func (n *Store) newTally() *redundancy.Tally {
	o := redundancy.Options{Meta: n.Meta, Drives: n.Drives.Places, Clock: n.Clock, Log: n.Log}
	o.BadParts = func(ctx context.Context, fn func(*meta.SegmentState, int64, []fsapi.DriveID)) error {
		return n.Upkeep.EachBad(ctx, fn) // upkeep is created later
	}
	if n.Follower != nil {
		o.LatestSeq = func() kv.Seq { return n.Engine.LastSeq() }
	}
	return redundancy.New(o)
}

// newHeat returns the access statistics for tiering.
func (n *Store) newHeat() *heat.Table {
	t := &n.Config.Tiering
	return heat.New(heat.Options{
		MaxSegments: int(n.Config.Buffer(64<<20, 4<<20) / 64), MinAccesses: t.PromoteReads, Window: t.PromoteWindow,
		AccessInterval: t.PromoteApart, Clock: n.Clock,
	})
}

// tiering converts the configuration for upkeep.
func (n *Store) tiering() upkeep.Tiering {
	t := &n.Config.Tiering
	own := func(high, low float64) upkeep.Watermarks {
		return upkeep.Watermarks{High: cmp.Or(high, t.High), Low: cmp.Or(low, t.Low)}
	}
	return upkeep.Tiering{
		Watermarks: own(0, 0), TierWatermarks: map[string]upkeep.Watermarks{
			"hot": own(t.HotHigh, t.HotLow), "warm": own(t.WarmHigh, t.WarmLow), "cold": own(t.ColdHigh, t.ColdLow),
		},
		Weights: heat.Weights{Recency: t.RecencyWeight, Frequency: t.FrequencyWeight},
		MinAge:  t.MinAge, PromoteRate: int64(t.PromoteRate), Heat: n.heat,
	}
}

// onTierFull tells upkeep that a new segment found no free space on a tier.
func (n *Store) onTierFull(tier string) { n.Upkeep.RequestSpace(tier) }
