package blob

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// driveTasks is how many tasks read a drive at a time, and how many write it: all nodes together must not
	// swamp one disk.
	driveTasks = 4
	// taskTime bounds a task, with its wait for memory. The calls of its drives have much shorter limits.
	taskTime = 30 * time.Minute
	// routeRest is how long a node gets no tasks that need another node which it could not reach.
	routeRest = time.Minute
)

// dispatcher hands upkeep (drive.Background) to the nodes. Safe for concurrent use.
type dispatcher struct {
	o *Options

	// Upkeep works on more segments at a time the more nodes there are. These bound what of that falls back on the
	// leader: copies that wait for an image, and what needs other memory.
	copying, checking chan struct{}

	sent       atomic.Int64 // tasks that are assigned, and have not ended
	done, redo atomic.Uint64

	mu      sync.Mutex
	load    workload                   // guarded by mu
	resting map[route]time.Time        // until when; guarded by mu
	lanes   map[laneName]chan struct{} // one token for each task under way; guarded by mu
}

// route leads from the node that runs a task to one with a drive. That from a node to itself stands for the node.
type route struct{ from, to string }

// laneName is one direction of a drive.
type laneName struct {
	drive fsapi.DriveID
	write bool
}

func newDispatcher(o *Options) *dispatcher {
	return &dispatcher{
		o: o, copying: make(chan struct{}, 2*o.Images), checking: make(chan struct{}, 2*o.Images),
		load:    workload{giving: map[string]int64{}, running: map[string]int64{}},
		resting: map[route]time.Time{}, lanes: map[laneName]chan struct{}{},
	}
}

// Tasks is how many nodes run tasks, and how many tasks are waiting or under way.
func (s *Store) Tasks() (nodes, tasks int) {
	if s.o.Crew == nil {
		return 0, 0
	}
	return len(s.o.Crew.Hands()), int(s.dispatch.sent.Load())
}

// hands are the nodes that may get the work of ctx.
func (x *dispatcher) hands(ctx context.Context) []Hand {
	if x.o.Crew == nil || !drive.IsBackground(ctx) {
		return nil
	}
	return x.o.Crew.Hands()
}

// delegate has a node do what plan drafts, and reports whether that is done. If not, the caller does it.
func (x *dispatcher) delegate(ctx context.Context, seg *fsapi.Segment, plan func(*planner) *draft) bool {
	hands := x.hands(ctx)
	if len(hands) == 0 {
		return false
	}
	d := plan(&planner{crew: x.o.Crew, drives: x.o.Drives, hands: hands, seg: seg})
	if d == nil {
		return false
	}
	a := x.book(d, hands)
	if a == nil {
		return false
	}
	defer x.unbook(d, a)
	err := x.run(ctx, d, a)
	switch {
	case err == nil:
		x.done.Add(1)
	case ctx.Err() == nil && !errors.Is(err, fsapi.NotSupported): // a drive that issues no tickets is no failure
		x.redo.Add(1)
		x.o.Log.Debug("a task failed; the leader does the work", "segment", seg.ID, "kind", d.Kind, "node", a.node, "err", err)
	}
	return err == nil
}

// admit waits until the leader may do work itself; slots is copying or checking.
func (x *dispatcher) admit(ctx context.Context, slots chan struct{}) (leave func(), err error) {
	if len(x.hands(ctx)) == 0 {
		return func() {}, nil
	}
	return takeToken(ctx, slots)
}

func takeToken(ctx context.Context, tokens chan struct{}) (leave func(), err error) {
	select {
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for other upkeep")
	}
}

func (x *dispatcher) book(d *draft, hands []Hand) *assignment {
	now := x.o.Clock.Now()
	x.mu.Lock()
	defer x.mu.Unlock()
	maps.DeleteFunc(x.resting, func(_ route, until time.Time) bool { return !until.After(now) || until.Sub(now) > routeRest })
	a := d.assign(hands, &x.load, func(from, to string) bool { return x.resting[route{from, to}].IsZero() })
	if a != nil {
		x.load.add(a, d.Segment.Size, 1)
		x.sent.Add(1)
	}
	return a
}

func (x *dispatcher) unbook(d *draft, a *assignment) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.load.add(a, d.Segment.Size, -1)
	x.sent.Add(-1)
}

// rest leaves a route alone for a while.
func (x *dispatcher) rest(r route, why string) {
	x.mu.Lock()
	_, known := x.resting[r]
	x.resting[r] = x.o.Clock.Now().Add(routeRest)
	x.mu.Unlock()
	if !known {
		x.o.Log.Info("upkeep goes by way of another node for a minute", "node", r.from, "drives_of", r.to, "err", why)
	}
}

// run runs a task that is booked.
func (x *dispatcher) run(ctx context.Context, d *draft, a *assignment) (err error) {
	spots := slices.Concat(d.targets, a.sources)
	leave, err := x.enterLanes(ctx, spots)
	if err != nil {
		return err
	}
	defer leave()
	parts, end, err := issueTickets(ctx, spots)
	defer func() { end(err == nil) }()
	if err != nil {
		return err
	}
	e := d.Task
	e.To.Parts, e.From.Parts = parts[:len(d.targets)], parts[len(d.targets):]
	if err := x.send(ctx, a.node, &e); err != nil {
		return err
	}
	return confirm(ctx, d.targets)
}

func (x *dispatcher) send(ctx context.Context, node string, e *Task) error {
	limited, cancel := context.WithTimeout(ctx, taskTime)
	defer cancel()
	r, err := x.o.Crew.Send(limited, node, e)
	switch {
	case ctx.Err() != nil && !r.Done:
		return ctx.Err()
	case err != nil:
		x.rest(route{node, node}, err.Error())
		return fsapi.Wrap(fsapi.IO, err, "send a task")
	case r.Done:
		return nil
	}
	if slices.ContainsFunc(slices.Concat(e.From.Parts, e.To.Parts), func(p Part) bool { return p.Node == r.Unreached }) {
		x.rest(route{node, r.Unreached}, r.Failure)
	}
	return fsapi.Errorf(fsapi.IO, "%s", r.Failure)
}

// enterLanes waits until the drives of a task can take it. All tasks take lanes in the same order.
func (x *dispatcher) enterLanes(ctx context.Context, spots []spot) (leave func(), err error) {
	var names []laneName
	for _, s := range spots {
		names = append(names, laneName{s.d.Info().ID, s.Write})
	}
	slices.SortFunc(names, compareLanes)
	var held []func()
	leave = func() {
		for _, give := range held {
			give()
		}
	}
	for _, name := range slices.Compact(names) {
		give, err := takeToken(ctx, x.lane(name))
		if err != nil {
			leave()
			return nil, err
		}
		held = append(held, give)
	}
	return leave, nil
}

// compareLanes puts those that write first: a source has no lane held idle while its target is busy.
func compareLanes(a, b laneName) int {
	switch {
	case a.write == b.write:
		return cmp.Compare(a.drive, b.drive)
	case a.write:
		return -1
	}
	return 1
}

func (x *dispatcher) lane(name laneName) chan struct{} {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.lanes[name] == nil {
		x.lanes[name] = make(chan struct{}, driveTasks)
	}
	return x.lanes[name]
}

// eachSpot calls fn for all spots at once, and joins the errors.
func eachSpot(spots []spot, fn func(i int, s *spot) error) error {
	errs := make([]error, len(spots))
	var wg sync.WaitGroup
	for i := range spots {
		wg.Go(func() { errs[i] = fn(i, &spots[i]) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// issueTickets gets a ticket for each spot. end must be called, also after an error.
func issueTickets(ctx context.Context, spots []spot) (parts []Part, end func(used bool), err error) {
	parts, ends := make([]Part, len(spots)), make([]func(bool), len(spots))
	err = eachSpot(spots, func(i int, s *spot) (err error) {
		parts[i] = Part{Shard: s.shard, Node: s.node, Drive: s.d.Info().Name}
		parts[i].Ticket, ends[i], err = drive.IssueTicket(ctx, s.d, s.Access)
		return err
	})
	return parts, func(used bool) {
		var wg sync.WaitGroup
		for _, end := range ends {
			if end != nil {
				wg.Go(func() { end(used) })
			}
		}
		wg.Wait()
	}, err
}

// confirm asks the drives themselves for what a node says that it has written (D1). It is done even when ctx has
// ended: the parts would be strays else.
func confirm(ctx context.Context, targets []spot) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return eachSpot(targets, func(_ int, s *spot) error {
		b, err := s.d.Stat(ctx, s.Name)
		if err == nil && b.Size != s.Size {
			err = fsapi.Errorf(fsapi.Corrupt, "blob %s on drive %s has %d bytes, want %d", s.Name, s.d.Info().Label(), b.Size, s.Size)
		}
		return err
	})
}
