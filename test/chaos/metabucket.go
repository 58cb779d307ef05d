package chaos

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/teststore"
)

const (
	storeURL = bucketsURL + "store"
	cacheDir = teststore.DataDir + "/bucket" // of the bucket engine
)

// metaBucket is the bucket of a store that keeps its metadata and keyring there.
type metaBucket struct {
	parts      map[string]*objmem.Bucket // by datadir's name of the prefix
	limits     bucket.Options
	maxLatency time.Duration // without an outage
	outage     atomic.Pointer[bucketOutage]
	engines    atomic.Int32 // how many were opened on it
}

func newMetaBucket(r *rand.Rand) *metaBucket {
	b := &metaBucket{parts: map[string]*objmem.Bucket{}, maxLatency: pick(r, 0, 10*time.Millisecond, 300*time.Millisecond)}
	for _, name := range []string{datadir.BucketKeys, datadir.BucketMeta, datadir.BucketData} {
		b.parts[name] = objmem.New(objmem.Options{Name: name, Page: 500})
	}
	b.limits = bucket.Options{
		DiskBytes:          pick[int64](r, 70<<10, 300<<10, 4<<20),
		CacheBytes:         pick[int64](r, 16<<10, 1<<20),
		MemTableBytes:      pick[int64](r, 64<<10, 256<<10),
		PendingBytes:       pick[int64](r, 4<<10, 64<<10, 1<<20),
		ObjectBytes:        pick[int64](r, 4<<10, 64<<10, 256<<10),
		CheckpointBytes:    pick[int64](r, 64<<10, 512<<10, 512<<10),
		CheckpointObjects:  pick[int64](r, 20, 100, 100),
		ReadTimeout:        pick(r, 2*time.Second, 20*time.Second),
		FenceCheckInterval: pick(r, time.Minute, 10*time.Minute),
		GarbageAge:         pick(r, -1, time.Millisecond, time.Minute, time.Hour),
	}
	return b
}

// tune implements datadir.Machine.TuneBucketEngine.
func (b *metaBucket) tune(o *bucket.Options) {
	l := &b.limits
	o.DiskBytes, o.CacheBytes, o.MemTableBytes, o.PendingBytes = l.DiskBytes, l.CacheBytes, l.MemTableBytes, l.PendingBytes
	o.ObjectBytes, o.CheckpointBytes, o.CheckpointObjects = l.ObjectBytes, l.CheckpointBytes, l.CheckpointObjects
	o.ReadTimeout, o.FenceCheckInterval, o.GarbageAge = l.ReadTimeout, l.FenceCheckInterval, l.GarbageAge
	b.engines.Add(1)
}

// connect opens a part of the bucket for a process.
func (b *metaBucket) connect(p *process, part string) (*provider.Store, error) {
	conn := &bucketConn{Bucket: b.parts[part], proc: p, outcome: func(r objmem.Request) requestOutcome { return b.outcome(p, r) }}
	return provider.New(conn, provider.Options{Timeout: 30 * time.Second})
}

type outageKind int

const (
	unreachable outageKind = iota // requests fail or hang
	congested                     // requests take long
	lossy                         // half of the requests time out, whether or not they take effect
	mixed                         // any of these
)

// bucketOutage is a period in which the metadata's bucket misbehaves.
type bucketOutage struct {
	kind       outageKind
	cacheErrno syscall.Errno // with which some changes of the local cache fail, too; 0: none do
	until      time.Time
}

func (o *bucketOutage) active() bool { return o != nil && time.Now().Before(o.until) }

func (b *metaBucket) outcome(p *process, req objmem.Request) (o requestOutcome) {
	r := newRand(uint64(p.draw(1<<30, req.Op, req.Key)))
	upTo := func(limits ...time.Duration) time.Duration {
		return time.Duration(r.Int64N(int64(pick(r, limits...)) + 1))
	}
	o.latency, o.strayDelay = upTo(b.maxLatency), upTo(0, 50*time.Millisecond, maxStrayDelay)
	outage := b.outage.Load()
	if !outage.active() {
		return o
	}
	kind := outage.kind
	if kind == mixed {
		kind = pick(r, unreachable, congested, lossy)
	}
	switch {
	case kind == unreachable:
		o.err = pick(r, fsapi.Errorf(fsapi.IO, "connection refused"), fsapi.Errorf(fsapi.Busy, "too many requests"), errTimeout)
		o.latency += upTo(0, 3*time.Minute)
	case kind == congested:
		o.latency += upTo(time.Second, 10*time.Second, 100*time.Second)
	case r.IntN(2) == 0:
		o.err, o.applied = errTimeout, r.IntN(3) == 0
	}
	return o
}

// cacheOutcome decides about a call of the system disk.
func (b *metaBucket) cacheOutcome(p *process, c osfstest.Call) (o osfstest.Outcome) {
	outage := b.outage.Load()
	if !outage.active() || outage.cacheErrno == 0 || !strings.HasPrefix(c.Name, cacheDir) {
		return o
	}
	switch c.Op {
	case osfstest.OpWrite, osfstest.OpOpen, osfstest.OpRename, osfstest.OpRemove, osfstest.OpTruncate:
		freesSpace := outage.cacheErrno == syscall.ENOSPC && c.Op == osfstest.OpRemove
		if !freesSpace && p.draw(3, c.Op, c.Name) == 0 {
			o.Err, o.Short = outage.cacheErrno, p.draw(c.Len+1, c.Name)
		}
	}
	return o
}

// someActivity runs client work or one kind of upkeep.
func (s *sim) someActivity() error {
	return pick(s.rng, s.work, s.work, s.work, s.workWithUpkeep, s.upkeep, s.gc, s.sweep, s.pack, s.tier, s.reencrypt, s.workWithRotation)()
}

// bucketOutage has clients and upkeep work while the metadata's bucket fails.
func (s *sim) bucketOutage() error {
	r, b := s.rng, s.metaBucket
	outage := &bucketOutage{
		kind: pick(r, unreachable, congested, lossy, mixed), cacheErrno: pick(r, 0, 0, 0, 0, syscall.ENOSPC, syscall.EIO),
		until: time.Now().Add(time.Duration(1+r.IntN(60)) * pick(r, time.Second, 10*time.Second, 30*time.Second)),
	}
	set := func(o *bucketOutage) {
		b.outage.Store(o)
		for _, c := range s.clients {
			c.MustRead = o == nil
		}
	}
	s.logf("the metadata's bucket has an outage of kind %d until %v", outage.kind, outage.until)
	set(outage)
	defer set(nil)
	for range 1 + r.IntN(3) {
		if err := s.someActivity(); err != nil {
			return err
		}
	}
	set(&bucketOutage{}) // it is over, but still excuses errors
	s.clock.fastForward(maxStrayDelay)
	return s.checkOutageEnds(func() { set(nil) })
}

// damageCache decides what the next server finds of the bucket engine's cache: nothing, as on another machine,
// or what the last one has left, perhaps with a flipped bit in each file.
func (s *sim) damageCache() error {
	disk := cloneDisk(s.disks.system)
	s.disks.system = disk
	switch s.rng.IntN(3) {
	case 0:
		return s.removeDataDir()
	case 1:
		return nil
	}
	return walkDisk(disk, cacheDir, func(name string) error {
		data, err := osfs.ReadFile(disk, name)
		if err != nil || len(data) == 0 {
			return err
		}
		flipBit(s.rng, data)
		return osfs.WriteSynced(disk, name, data, 0o600)
	})
}

// otherEngineOptions returns the options for a bare engine on another machine. The caller closes Objects.
func (s *sim) otherEngineOptions(p *process) (bucket.Options, error) {
	objects, err := s.metaBucket.connect(p, datadir.BucketMeta)
	o := bucket.Options{Objects: objects, Key: s.storeKey, FS: osfstest.NewMem(osfstest.MemOptions{}), Dir: cacheDir, WriterName: "other"}
	s.metaBucket.tune(&o)
	return o, err
}

// newRival returns a function that takes the metadata over from another machine, and is killed at some request.
func (s *sim) newRival() func() {
	s.logf("a rival starts at the same time")
	p, delay := s.newProcess(), time.Duration(s.rng.IntN(3000))*time.Millisecond
	p.noStrays = true // or it could fence the server long after its own death
	p.after(1+s.rng.IntN(100), func() { p.dead.Store(true) })
	return func() { // a rival may fail in any way
		time.Sleep(delay)
		o, err := s.otherEngineOptions(p)
		if err != nil {
			return
		}
		if e, err := bucket.Open(s.ctx, o); err == nil {
			_ = e.Checkpoint(s.ctx)
			_ = e.Close()
		}
		_ = o.Objects.Close()
	}
}

func (s *sim) checkpoint() error { return s.store.SharedEngine.Checkpoint(s.ctx) }

// checkBucketGarbage checks that an idle store keeps no more objects of metadata than it needs.
func (s *sim) checkBucketGarbage() error {
	b := s.metaBucket
	if b == nil || b.limits.GarbageAge < 0 {
		return nil
	}
	for range 3 { // two checkpoints turn all older objects into garbage, and the third removes it
		s.clock.fastForward(b.limits.GarbageAge + maxStrayDelay)
		if err := inOrder(s.syncMeta, s.checkpoint); err != nil {
			return err
		}
	}
	count, seen := map[string]int{}, map[string]bool{}
	err := walkBucket(s.ctx, b.parts[datadir.BucketMeta], func(key string) error {
		if key = strings.TrimPrefix(key, twin.Prefix); !seen[key] { // an object and its twin count once
			kind, _, _ := strings.Cut(key, "/")
			count[kind]++
			seen[key] = true
		}
		return nil
	})
	limits := map[string]int{"head": 1, "manifest": 2, "table": 2*s.store.Engine.(*bucket.Engine).CheckpointTables() + 2, ".strake-probe": 3}
	if b.limits.GarbageAge >= maxStrayDelay { // otherwise a stray request can bring back a removed object
		limits["journal"] = int(b.engines.Load()) + 10 // one object fences each former writer
	}
	for kind, limit := range limits {
		if count[kind] > limit {
			return fmt.Errorf("the metadata's bucket has %d objects below %s, and needs at most %d", count[kind], kind, limit)
		}
	}
	return err
}
