package sim

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
)

// event is something that goes wrong in a bad day, and ends.
type event struct {
	what string
	do   func(d *day, ctx context.Context) error
}

// events are those of a bad day, in order.
var events = []event{
	{"nothing", func(d *day, _ context.Context) error { time.Sleep(d.c.o.lasts); return nil }},
	{"power cut of the leader's site", (*day).powerCut},
	{"network 100 times slower", (*day).slowNetwork},
	{"a version that crashes", (*day).badVersion},
	{"power cut everywhere", (*day).darkness},
	{"the leader's site cut off", (*day).cutOff},
}

// day is clients at work while things go wrong.
type day struct {
	c     *cluster
	crowd *crowd
	stop  context.CancelFunc
	work  sync.WaitGroup
	ctx   context.Context // of the clients that work
	ends  map[*client]context.CancelFunc
}

// outcome is what clients felt of an event.
type outcome struct {
	what        string
	calls       int           // that ended meanwhile
	refused     int           // that were told that they may not have taken place
	mean, worst time.Duration // that one took
	rounds      int64         // syncs of the leader's log
	bytes       int64         // between clients and the leader
	took        time.Duration
	processor   time.Duration // that the whole simulation used: clients, leader and voters
}

func (o outcome) String() string {
	return fmt.Sprintf("%-30s %7d operations, %8v on average, %8v at worst, %d refused, %5.2f log rounds and %6.0f bytes each", o.what, o.calls,
		o.mean.Round(100*time.Microsecond), o.worst.Round(time.Millisecond), o.refused, float64(o.rounds)/float64(max(o.calls, 1)), float64(o.bytes)/float64(max(o.calls, 1)))
}

// live is a day. What a client was told is saved must be there in the end.
func (c *cluster) live(ctx context.Context, events []event) (out []outcome, err error) {
	d := &day{c: c, crowd: c.crowd(), ends: map[*client]context.CancelFunc{}}
	d.ctx, d.stop = context.WithCancel(ctx)
	defer d.stop()
	for _, cl := range d.crowd.clients {
		if err := d.begin(cl); err != nil {
			return nil, err
		}
	}
	d.crowd.seen()
	for _, e := range events {
		c.say("%s", e.what)
		start, rounds, bytes, busy := time.Now(), c.rounds.Load(), c.bytes.Load(), processor()
		if err := e.do(d, ctx); err != nil {
			return out, fmt.Errorf("%s: %w", e.what, err)
		}
		time.Sleep(20 * time.Second) // who waits still gets an answer
		o := outcome{what: e.what, rounds: c.rounds.Load() - rounds, bytes: c.bytes.Load() - bytes, took: time.Since(start), processor: processor() - busy}
		o.calls, o.refused, o.mean, o.worst = d.crowd.seen()
		for _, cl := range d.crowd.clients {
			cl.cut.Store(false)
		}
		out = append(out, o)
	}
	d.stop()
	d.work.Wait()
	return out, d.finish(ctx)
}

// begin has a client mount the volume and work.
func (d *day) begin(cl *client) error {
	ctx, end := context.WithCancel(d.ctx)
	d.ends[cl] = end
	if err := cl.mount(ctx); err != nil {
		return err
	}
	d.work.Go(func() { d.crowd.run(ctx, cl) })
	return nil
}

// finish looks for all that was saved, as a client does that knows nothing yet.
func (d *day) finish(ctx context.Context) error {
	var errs []error
	for _, cl := range d.crowd.clients {
		errs = append(errs, cl.err, cl.fs.Close(ctx))
	}
	reader := &client{c: d.c, id: len(d.crowd.clients), r: d.c.r}
	if err := reader.mount(ctx); err != nil {
		return errors.Join(append(errs, err)...)
	}
	n := 0
	for _, cl := range d.crowd.clients {
		for i := range cl.saved {
			if err := cl.check(ctx, reader.fs, &cl.saved[i]); err != nil {
				errs = append(errs, err)
			}
			n++
		}
	}
	d.c.say("%d files were saved, and are there", n)
	return errors.Join(append(errs, reader.fs.Close(ctx), d.whole(ctx))...)
}

// whole waits until every segment has all its copies again.
func (d *day) whole(ctx context.Context) error {
	for waited := 0; ; waited++ {
		m, err := d.leader()
		if err != nil {
			return err
		}
		l := m.leader.Load()
		if l == nil {
			continue
		}
		st, err := lookAt(ctx, l.meta, l.set, 1<<62)
		if err == nil && st.lacking == 0 {
			d.c.say("all %d segments are whole", st.all)
			return nil
		}
		if waited > 60 {
			return fmt.Errorf("%d of %d segments lack copies half an hour after all is well, %d of them cannot be read: %w", st.lacking, st.all, st.lost, errors.Join(err, l.upkeep.AwaitCopies(ctx)))
		}
		time.Sleep(30 * time.Second)
	}
}

// leader waits until a machine leads, and returns it.
func (d *day) leader() (*machine, error) {
	for range 600 {
		if m := d.c.leader(); m != nil {
			return m, nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil, errors.New("no machine is the leader after a minute")
}

// powerCut turns off the leader's site for a time.
func (d *day) powerCut(ctx context.Context) error {
	m, err := d.leader()
	if err != nil {
		return err
	}
	return d.dark(ctx, []int{m.site}, d.c.o.lasts)
}

// cutOff isolates the leader's site from the others for a time. Clients there reach a leader that must
// not answer them.
func (d *day) cutOff(context.Context) error {
	m, err := d.leader()
	if err != nil {
		return err
	}
	for _, cl := range d.crowd.clients {
		cl.cut.Store(cl.site == m.site)
	}
	d.c.part(map[int]bool{m.site: true})
	time.Sleep(d.c.o.lasts)
	d.c.part(nil)
	return nil
}

// darkness turns off all sites for a time.
func (d *day) darkness(ctx context.Context) error {
	var all []int
	for s := range d.c.o.fleet.sites {
		all = append(all, s)
	}
	return d.dark(ctx, all, d.c.o.lasts)
}

// dark turns off sites: from machines, drives and clients.
func (d *day) dark(ctx context.Context, sites []int, lasts time.Duration) error {
	off := map[int]bool{}
	for _, s := range sites {
		off[s] = true
	}
	d.c.part(off)
	for i, disk := range d.c.disks.list {
		if site, _, _, _ := d.c.o.fleet.at(i); off[site] {
			disk.broken.Store(true)
		}
	}
	left := map[raft.NodeID]func() error{}
	for _, m := range d.c.all() {
		if off[m.site] {
			rest := m.end(true, d.c.r)
			left[m.id] = func() error { _, err := d.c.start(m.id, rest); return err }
		}
	}
	gone, cancel := context.WithCancel(ctx)
	cancel()
	for _, cl := range d.crowd.clients {
		if off[cl.site] {
			d.ends[cl]()
			_ = cl.fs.Close(gone) // what was not saved is lost
		}
	}
	time.Sleep(lasts)
	d.c.say("the power is back")
	d.c.part(nil)
	for _, disk := range d.c.disks.list {
		disk.broken.Store(false)
	}
	for id := range raft.NodeID(len(d.c.all())) {
		if start := left[id+1]; start != nil {
			if err := start(); err != nil {
				return err
			}
		}
	}
	for _, cl := range d.crowd.clients {
		if off[cl.site] {
			if err := d.begin(cl); err != nil {
				return err
			}
		}
	}
	return nil
}

// slowNetwork has everything between sites take 100 times as long.
func (d *day) slowNetwork(context.Context) error {
	d.c.slow.Store(int64(99 * d.c.o.far))
	time.Sleep(d.c.o.lasts)
	d.c.slow.Store(0)
	return nil
}

// badVersion gives the leader's machine a program that crashes five seconds after it became the
// leader, and is started again each time.
func (d *day) badVersion(context.Context) error {
	m, err := d.leader()
	if err != nil {
		return err
	}
	crashes := 0
	for end := time.Now().Add(d.c.o.lasts); time.Now().Before(end); {
		if m.leader.Load() == nil {
			time.Sleep(100 * time.Millisecond)
			continue
		}
		time.Sleep(5 * time.Second)
		rest := m.end(false, d.c.r)
		crashes++
		time.Sleep(2 * time.Second)
		if m, err = d.c.start(m.id, rest); err != nil {
			return err
		}
	}
	d.c.say("machine %d crashed %d times", m.id, crashes)
	return nil
}

// processor is the processor time that this process has used.
func processor() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
