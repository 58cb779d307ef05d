package chaos

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/teststore"
)

// driveNames lists the drives of a store: directories on the hot and warm tiers, and buckets on the cold one.
func driveNames(warm int) (names []string) {
	counts := map[string]int{"hot": 4, "warm": warm, "cold": 3}
	for _, tier := range fsapi.Tiers() {
		for i := range counts[tier] {
			names = append(names, fmt.Sprint(tier, i+1))
		}
	}
	return names
}

// policiesFor lists the copies that a store with that many warm drives can have.
func policiesFor(warm int) []string {
	list := []string{
		"hot:2", "hot:3", "hot:2:min=2", "hot:3:min=1", "warm:2+1", "warm:2+1:min=3", "hot:1:evictable,cold:1", "hot:1:evictable=10m,cold:2",
		"hot:2:evictable,warm:2+1", "hot:1,cold:1",
	}
	if warm >= 8 {
		list = append(list, "warm:4+2", "warm:4+2", "warm:4+2:min=5", "hot:1:evictable,warm:4+2", "hot:2,warm:4+2,cold:1")
	}
	if warm >= 16 {
		list = append(list, "warm:10+4", "warm:10+4", "warm:10+4:min=11", "hot:1:evictable,warm:10+4")
	}
	return list
}

func parseCopies(text string) (policy.Policy, error) { return policy.Parse("copies=" + text) }

// configure sets s.options from the first line of a script. All limits are so small that a script reaches them.
func (s *sim) configure(a args) error {
	r := newRand(uint64(a.number("seed")))
	p, err := parseCopies(cmp.Or(a["copies"], "hot:2"))
	if err != nil {
		return err
	}
	p.Chunking = pick(r, []policy.Chunking{{Min: 512, Avg: 4096, Max: 16384}, {Fixed: 4096}, {Fixed: 65536}, {}}...)
	p.Compression = pick[policy.Compression](r, "auto", "none", "s2")
	p.Trash = pick(r, -1, -1, -1, 1000*time.Hour) // longer than a run, so that only clients empty it
	s.hasTrash = p.Trash > 0

	c := teststore.Config()
	c.Volume.Policy, c.Volume.Cipher = p.String(), cmp.Or(a["cipher"], c.Volume.Cipher)
	c.Volume.Hash = pick(r, chunkid.SHA256, chunkid.BLAKE3).String()
	c.Journal.Max = pick[config.Size](r, 1<<10, 16<<10, 512<<10)
	c.Write.Workers, c.Jobs.Running = 1, 1
	c.Tiering.High, c.Tiering.Low, c.Tiering.MinAge = 0.05, 0.01, time.Minute
	c.Repair.After = 10 * time.Minute
	c.GC.DefragAfter, c.GC.Grace, c.GC.TrashGivesWay = time.Minute, 15*time.Minute, false
	c.Backup.Checkpoint = pick[config.Size](r, 1<<20, 256<<20)

	segment := pick[int64](r, 32<<10, 128<<10, 1<<20)
	memTable := pick[int64](r, 64<<10, 256<<10)
	batch := pick[int64](r, 64<<10, 4<<20)
	inline := pick(r, 0, 0, -1)
	s.bigWrites = segment == 1<<20 && r.IntN(3) == 0 // they make a run several times as expensive
	booted := time.Now()
	s.options = store.Options{
		Config: c,
		Machine: datadir.Machine{
			Clock: &s.clock, Uptime: func() time.Duration { return time.Since(booted) },
			TunePebble: func(o *pebble.Options) { o.MemTableBytes, o.CacheBytes = memTable, 4<<20 },
		},
		TuneBlob: func(o *blob.Options) { o.SegmentBytes, o.CacheBytes, o.PrefetchBytes = segment, 128<<10, -1 },
		TuneUpkeep: func(o *upkeep.Options) {
			o.BatchBytes, o.Copiers = batch, 1
			o.Tiering.PromoteRate, o.Tiering.TierWatermarks = -1, s.watermarks
			o.Defrag.MinDeadBytes, o.Defrag.MinExtents = 1, 1
		},
		OnOpen: func(_ context.Context, o *local.Options) error {
			o.MaxInlineBytes, o.SegmentBytes, o.CachedInodes = inline, max(segment, 128<<10), 30
			return nil
		},
	}
	if a["engine"] == "bucket" {
		s.metaBucket = newMetaBucket(r)
		s.options.Config.Engine.Kind, s.options.Config.Engine.URL = "bucket", storeURL
		s.options.Machine.TuneBucketEngine = s.metaBucket.tune
	}
	return nil
}
