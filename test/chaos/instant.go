package chaos

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	objmem "github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/ops/health"
)

// instant is all that there is at one moment of a run: what status says, and what a power cut would leave.
type instant struct {
	time   time.Time
	seed   uint64
	status *api.Survival
	// stale says that status is from an earlier moment, because the server was busy, stopping or starting.
	stale bool
	// unsynced says that status has counted changes which are not durable in the data directory yet.
	unsynced bool
	past     past
	ledger   ledger
	disks    disks
	drives   []*simDrive // those that the operator has not thrown away
	buckets  map[*simDrive]objects
}

// observer takes the instants of a backupSim. It reads the sim only while all other goroutines are blocked.
type observer struct {
	instants []*instant
	idle     bool // it takes none

	mu     sync.Mutex       // held while status is asked, so that the server does not stop meanwhile
	status *health.Survival // nil while the server does not answer; guarded by mu
	last   atomic.Pointer[api.Survival]

	trap   atomic.Pointer[trap]
	copies map[*objmem.Bucket]map[object.Object][]byte // so that instants share the objects that have not changed
}

// trap holds up one change of a drive.
type trap struct {
	countdown        atomic.Int32
	caught, released chan struct{}
}

// beforeChange implements sim.beforeChange. Commands take no simulated time on disks, so a timer would never fall between
// two of their changes.
func (o *observer) beforeChange() {
	if t := o.trap.Load(); t != nil && t.countdown.Add(-1) == 0 {
		close(t.caught)
		<-t.released
	}
}

func (o *observer) setStatus(status *health.Survival) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.status = status
}

// ask returns what status says now, or nil if that would take time.
func (o *observer) ask(ctx context.Context, settle func()) *api.Survival {
	answer := make(chan *api.Survival, 1)
	go func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.status == nil {
			return
		}
		if v, err := o.status.Judge(ctx); err == nil {
			o.last.Store(v)
			answer <- v
		}
	}()
	settle()
	select {
	case v := <-answer:
		return v
	default:
		return nil
	}
}

// instantsPerStep bounds the instants of a step. Their recoveries are most of a run's cost.
const instantsPerStep = 3

// observe takes instants until stop is called: at random times, and at random changes of drives.
func (b *backupSim) observe() (stop func()) {
	ctx, cancel := context.WithCancel(b.ctx)
	o, r, mean := &b.observer, newRand(b.rng.Uint64()+b.schedule), b.duration()/instantsPerStep
	var wg sync.WaitGroup
	wg.Go(func() {
		for n := 0; n < instantsPerStep && !o.idle; n++ {
			// The last pause is long, for the operations that outlast the clients' work.
			if clock.Sleep(ctx, clock.Real, time.Duration(r.Int64N(int64(mean<<n)))) != nil {
				return
			}
			o.ask(b.ctx, b.settle)
			t := &trap{caught: make(chan struct{}), released: make(chan struct{})}
			t.countdown.Store(1 + r.Int32N(4<<r.IntN(4)))
			o.trap.Store(t)
			select {
			case <-t.caught:
			case <-time.After(mean):
			case <-ctx.Done():
			}
			b.takeInstant(r.Uint64())
			o.trap.Store(nil)
			close(t.released)
		}
	})
	return func() { cancel(); wg.Wait() }
}

func (b *backupSim) takeInstant(seed uint64) {
	o := &b.observer
	b.settle()
	in := &instant{seed: seed, status: o.ask(b.ctx, b.settle), time: time.Now(), buckets: map[*simDrive]objects{}}
	if in.stale = in.status == nil; in.stale {
		in.status = o.last.Load()
	} else if n := b.store; n != nil {
		in.unsynced = n.Engine.DurableSeq() < n.Engine.LastSeq()
	}
	if in.status == nil || b.proc.dead.Load() { // a killed server goes on writing to disks that no longer count
		return
	}
	r := newRand(seed)
	mode := osfstest.AnyCrash(r)
	in.disks = disks{b.disks.system.CrashClone(r, mode), b.disks.drives.CrashClone(r, mode)}
	in.past, in.ledger, in.drives = b.history.now(), b.ledger, b.liveDrives()
	for _, d := range in.drives {
		if d.bucket != nil {
			in.buckets[d] = o.copyBucket(b.ctx, d.bucket)
		}
	}
	o.instants = append(o.instants, in)
	b.logf("INSTANT %d", len(o.instants))
}

func (o *observer) copyBucket(ctx context.Context, b *objmem.Bucket) objects {
	before, now, all := o.copies[b], map[object.Object][]byte{}, objects{}
	for page, first := (provider.Page{}), true; first || page.Next != ""; first = false {
		page, _ = b.List(ctx, "", "", page.Next) // a bucket without a rule does not fail
		for _, obj := range page.Objects {
			data, known := before[obj]
			if !known {
				data, _ = readObject(ctx, b, obj.Key)
			}
			now[obj], all[obj.Key] = data, data
		}
	}
	if o.copies == nil {
		o.copies = map[*objmem.Bucket]map[object.Object][]byte{}
	}
	o.copies[b] = now
	return all
}
