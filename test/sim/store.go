package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// chunkBytes is what a file of the store holds in each segment.
const chunkBytes = policy.MinChunk

// realSegment is how large segments are by default.
const realSegment = 64 << 20

// store is the real metadata, blobs and upkeep of a leader over simulated disks.
type store struct {
	fleet  fleet
	disks  *disks
	crew   *crew
	engine kv.Engine
	meta   *meta.Store
	set    *blob.DriveSet
	blob   *blob.Store
	upkeep *upkeep.Upkeep
	vol    meta.Volume
	stop   context.CancelFunc
	work   sync.WaitGroup
}

// storeOptions is what a store is like.
type storeOptions struct {
	seed     uint64
	fleet    fleet
	hardware hardware
	copies   policy.Copy
	segments int
	bytes    float64 // that a drive holds, on average
	images   int     // segments that each node copies at a time
	// focus has only those segments simulated that have a replica on the first node, which must be what is lost.
	// Then each stands for fewer real ones, and a fleet of any size has enough of them to keep all its nodes busy.
	focus bool
}

// chance draws numbers that depend on the seed alone, and on how often was asked.
type chance struct {
	mu sync.Mutex
	r  *rand.Rand
}

func newChance(seed uint64) *chance { return &chance{r: rand.New(rand.NewPCG(seed, 1))} }

// below is a number below n.
func (c *chance) below(n int64) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.r.Int64N(n)
}

// luck is for blob.DriveSet.SetRandom.
func (c *chance) luck(*blob.PlacementRequest, fsapi.DriveID) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.r.Float64()
}

// newStore makes a store whose drives hold segments, and starts its upkeep.
func newStore(ctx context.Context, o storeOptions) (s *store, err error) {
	width := o.copies.Width()
	k := max(o.copies.K, 1)
	// What a segment stands for: all of them are what the drives hold.
	segment := o.bytes * float64(o.fleet.count()) / float64(o.segments) / float64(width) * float64(k)
	if o.focus {
		segment = o.bytes * float64(o.fleet.drives) / float64(o.segments) * float64(k)
	}
	weight := segment / chunkBytes
	s = &store{fleet: o.fleet, disks: newDisks(o.fleet, o.hardware, weight, segment/realSegment, int64(4*o.bytes/weight))}
	if s.engine, err = mem.Open(mem.Options{}); err != nil {
		return nil, err
	}
	if s.meta, err = meta.Open(ctx, s.engine, meta.Options{}); err != nil {
		return nil, err
	}
	p := policy.Default()
	p.Copies, p.Chunking, p.Compression = []policy.Copy{o.copies}, policy.Chunking{Fixed: chunkBytes}, "none"
	if s.vol, err = s.meta.CreateVolume(ctx, meta.Volume{Name: "v", Policy: p}); err != nil {
		return nil, err
	}
	s.set = blob.NewDriveSet()
	luck := newChance(o.seed)
	s.set.SetRandom(luck.luck)
	for _, d := range s.disks.list {
		if err := s.set.Add(d); err != nil {
			return nil, err
		}
	}
	if s.crew, err = newCrew(s.disks, o.images); err != nil {
		return nil, err
	}
	drives := blob.Drives(s.set)
	if o.focus {
		drives = nearNode{s.set, o.fleet.info(0).Node}
	}
	log := slog.New(slog.DiscardHandler)
	if s.blob, err = blob.New(blob.Options{
		Index: s.meta, Keys: blobtest.Keys{}, Drives: drives, WorkerPool: s.crew, SegmentBytes: 1, CacheBytes: 1 << 20, MaxImages: o.images, Log: log,
	}); err != nil {
		return nil, err
	}
	u := upkeep.Options{
		Store: s.blob, Meta: s.meta, Drives: s.set, Log: log, Rand: luck.below, Copiers: 2 * o.images,
		// What else upkeep does at these times is no part of a repair.
		Tick: time.Minute, GCEvery: 24 * time.Hour, OrphanEvery: -1, SpreadEvery: -1, ScrubEvery: -1, DeepScrubEvery: -1,
	}
	if s.upkeep, err = upkeep.New(u); err != nil {
		return nil, err
	}
	s.disks.instant.Store(true)
	if err := s.fill(ctx, o.segments, luck); err != nil {
		return nil, err
	}
	s.disks.instant.Store(false)
	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.stop = stop
	s.work.Go(func() { s.upkeep.Run(background) })
	return s, nil
}

func (s *store) close() error {
	s.stop()
	s.work.Wait()
	return errors.Join(s.blob.Close(), s.crew.close(), s.engine.Close())
}

// nearNode puts a replica of each segment on one node, while that has drives.
type nearNode struct {
	*blob.DriveSet
	node string
}

// Place implements blob.Drives.
func (d nearNode) Place(ctx context.Context, w blob.PlacementRequest) ([]drive.Drive, error) {
	w.PreferNode = d.node
	return d.DriveSet.Place(ctx, w)
}

// fileChunks is how many segments are written at a time, as one file.
const fileChunks = 64

// fill writes files.
func (s *store) fill(ctx context.Context, segments int, luck *chance) error {
	for n := 0; n < segments; n += fileChunks {
		data := make([]byte, min(fileChunks, segments-n)*chunkBytes)
		for i := 0; i < len(data); i += 8 {
			binary.LittleEndian.PutUint64(data[i:], uint64(luck.below(1<<62)))
		}
		if err := s.write(ctx, fmt.Sprint(n), data); err != nil {
			return err
		}
	}
	return nil
}

func (s *store) write(ctx context.Context, name string, data []byte) error {
	b := s.blob.NewBatch(ctx, s.vol.ID, blob.ClassOf(s.vol.Policy))
	defer b.Abort()
	if _, err := b.Add(ctx, 2, 0, data, false); err != nil {
		return err
	}
	st, err := b.Finish(ctx, blob.Segment)
	if err != nil {
		return err
	}
	_, err = s.meta.Update(ctx, s.vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		if err != nil {
			return err
		}
		in, err := tx.Create(root, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o644})
		if err != nil {
			return err
		}
		if err := tx.RecordStored(st); err != nil {
			return err
		}
		var exts []fsapi.Extent
		for _, e := range st.Extents {
			exts = append(exts, e.Extent)
		}
		in.Size = int64(len(data))
		return tx.SetExtents(in, 0, in.Size, exts)
	})
	return err
}

// lose breaks drives for good. The leader sees them as drives that do not answer.
func (s *store) lose(lost func(i int) bool) (n int) {
	for i, d := range s.disks.list {
		if lost(i) {
			n++
			d.broken.Store(true)
			id := d.Info().ID
			_ = s.set.SetState(id, drive.Offline) // it is there
			s.upkeep.DriveChanged(id, drive.Offline)
		}
	}
	return n
}

// state is how whole the segments are.
type state struct {
	all        int // that were looked at
	lost       int // that cannot be read
	endangered int // that would not outlive another drive
	lacking    int // that have a part on a drive that is gone, or lack one
}

// look counts segments until enough lack something.
func (s *store) look(ctx context.Context, enough int) (state, error) {
	return lookAt(ctx, s.meta, s.set, enough)
}

func lookAt(ctx context.Context, m *meta.Store, set *blob.DriveSet, enough int) (st state, err error) {
	gone := blob.Uncounted(set)
	err = m.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		st.all++
		short := len(u.PendingCopies()) > 0
		for i := range u.Copies {
			for _, id := range u.Copies[i].Drives {
				if gone(id) {
					short = true
				}
			}
		}
		if short && u.Condemned.IsZero() {
			st.lacking++
			switch n := tolerance.Failures(u.Copies, gone, blob.Disks(set)); {
			case n < 0:
				st.lost++
			case n == 0:
				st.endangered++
			}
		}
		return st.lacking < enough
	})
	return st, err
}

// crowded is a segment of which two parts share a node, rack or site though others would do; "": none.
func (s *store) crowded(ctx context.Context) (what string, err error) {
	err = s.meta.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		for i := range u.Copies {
			what = s.fleet.crowded(u.Copies[i].Drives)
			if what != "" {
				what = fmt.Sprintf("segment %v: %s (on %v)", u.ID, what, u.Copies[i].Drives)
			}
		}
		return what == ""
	})
	return what, err
}

// crowded says which part of the fleet has more of a copy than it must have.
func (f fleet) crowded(on []fsapi.DriveID) string {
	var at [4]map[string]int
	for _, id := range on {
		site, rack, node, _ := f.at(int(id) - 1)
		for l, name := range []string{fmt.Sprint("site ", site), fmt.Sprint("rack ", site, "/", rack), fmt.Sprint("node ", site, "/", rack, "/", node), fmt.Sprint("drive ", id)} {
			if at[l] == nil {
				at[l] = map[string]int{}
			}
			at[l][name]++
		}
	}
	for l, parts := range []int{f.sites, f.sites * f.racks, f.sites * f.racks * f.nodes, f.count()} {
		for name, n := range at[l] {
			if most := (len(on) + parts - 1) / parts; n > most {
				return fmt.Sprintf("%d of %d parts are on %s, and %d would do", n, len(on), name, most)
			}
		}
	}
	return ""
}
