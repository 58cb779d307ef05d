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
	// maxTasksPerDrive bounds the tasks that read a drive, and separately those that write it, so that the nodes
	// together cannot swamp one disk.
	maxTasksPerDrive = 4
	// taskTimeout bounds a task, including its wait for memory. Its drive calls have much shorter timeouts.
	taskTimeout = 30 * time.Minute
	// routeBackoff is how long a node gets no tasks that involve a node which it failed to reach.
	routeBackoff = time.Minute
)

// dispatcher delegates upkeep (drive.Background) from the leader to other nodes. A write task succeeds only once the
// target drives have confirmed its blobs; after any failure the leader does the work itself. Safe for concurrent use.
type dispatcher struct {
	o *Options

	// Upkeep's concurrency grows with the number of nodes. This semaphore bounds the checks and rebuilds that fall back on
	// the leader, as imageBudget bounds its copies.
	checkSlots chan struct{}

	active            atomic.Int64 // tasks that are assigned and have not ended
	succeeded, failed atomic.Uint64

	mu           sync.Mutex
	load         workload                  // guarded by mu
	backoffUntil map[nodeRoute]time.Time   // guarded by mu
	lanes        map[laneKey]chan struct{} // semaphores with one token per running task; guarded by mu
}

// nodeRoute leads from the node that runs a task to a node with a drive. If from equals to, it stands for the node itself.
type nodeRoute struct{ from, to string }

// laneKey identifies a lane: the reads or the writes of one drive.
type laneKey struct {
	drive fsapi.DriveID
	write bool
}

func newDispatcher(o *Options) *dispatcher {
	return &dispatcher{
		o: o, checkSlots: make(chan struct{}, 2*o.MaxImages),
		load:         workload{sending: map[string]int64{}, running: map[string]int64{}},
		backoffUntil: map[nodeRoute]time.Time{}, lanes: map[laneKey]chan struct{}{},
	}
}

// TaskCounts returns the number of worker nodes, and of tasks that are waiting or running.
func (s *Store) TaskCounts() (nodes, tasks int) {
	if s.o.WorkerPool == nil {
		return 0, 0
	}
	return len(s.o.WorkerPool.Workers()), int(s.dispatch.active.Load())
}

// workersFor returns the available worker nodes, or nil if ctx is not for background work.
func (disp *dispatcher) workersFor(ctx context.Context) []WorkerNode {
	if disp.o.WorkerPool == nil || !drive.IsBackground(ctx) {
		return nil
	}
	return disp.o.WorkerPool.Workers()
}

// delegate runs the task that plan returns on a node. If it returns false, the caller must do the work itself.
func (disp *dispatcher) delegate(ctx context.Context, seg *fsapi.Segment, plan func(*taskPlanner) *taskDraft) bool {
	workers := disp.workersFor(ctx)
	if len(workers) == 0 {
		return false
	}
	d := plan(&taskPlanner{pool: disp.o.WorkerPool, drives: disp.o.Drives, workers: workers, slow: disp.o.slowDrives(""), seg: seg})
	if d == nil {
		return false
	}
	a := disp.reserveWorker(d, workers)
	if a == nil {
		return false
	}
	defer disp.releaseWorker(d, a)
	err := disp.runAssigned(ctx, d, a)
	switch {
	case err == nil:
		disp.succeeded.Add(1)
	case ctx.Err() == nil && !errors.Is(err, fsapi.NotSupported): // a drive that issues no grants is no failure
		disp.failed.Add(1)
		disp.o.Log.Debug("a task failed; the leader does the work", "segment", seg.ID, "kind", d.Kind, "node", a.node, "err", err)
	}
	return err == nil
}

// acquireLocalSlot waits until the leader may do a check or a rebuild itself.
func (disp *dispatcher) acquireLocalSlot(ctx context.Context) (release func(), err error) {
	if len(disp.workersFor(ctx)) == 0 {
		return func() {}, nil
	}
	return takeToken(ctx, disp.checkSlots)
}

func takeToken(ctx context.Context, tokens chan struct{}) (release func(), err error) {
	select {
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for other upkeep")
	}
}

func (disp *dispatcher) reserveWorker(d *taskDraft, workers []WorkerNode) *assignment {
	now := disp.o.Clock.Now()
	disp.mu.Lock()
	defer disp.mu.Unlock()
	maps.DeleteFunc(disp.backoffUntil, func(_ nodeRoute, until time.Time) bool { return !until.After(now) || until.Sub(now) > routeBackoff })
	a := d.assign(workers, &disp.load, func(from, to string) bool { return disp.backoffUntil[nodeRoute{from, to}].IsZero() })
	if a != nil {
		disp.load.add(a, d.Segment.Size, 1)
		disp.active.Add(1)
	}
	return a
}

func (disp *dispatcher) releaseWorker(d *taskDraft, a *assignment) {
	disp.mu.Lock()
	defer disp.mu.Unlock()
	disp.load.add(a, d.Segment.Size, -1)
	disp.active.Add(-1)
}

// backOffRoute excludes a route for routeBackoff.
func (disp *dispatcher) backOffRoute(r nodeRoute, reason string) {
	disp.mu.Lock()
	_, known := disp.backoffUntil[r]
	disp.backoffUntil[r] = disp.o.Clock.Now().Add(routeBackoff)
	disp.mu.Unlock()
	if !known {
		disp.o.Log.Info("a node cannot run upkeep tasks on these drives; using other nodes for a minute", "node", r.from, "drives_of", r.to, "err", reason)
	}
}

// runAssigned issues the task's grants, sends it, and confirms the result.
func (disp *dispatcher) runAssigned(ctx context.Context, d *taskDraft, a *assignment) (err error) {
	planned := slices.Concat(d.targets, a.sources)
	release, err := disp.acquireLanes(ctx, planned)
	if err != nil {
		return err
	}
	defer release()
	parts, end, err := issueGrants(ctx, planned)
	defer func() { end(err == nil) }()
	if err != nil {
		return err
	}
	e := d.Task
	e.To.Parts, e.From.Parts = parts[:len(d.targets)], parts[len(d.targets):]
	if err := disp.sendTask(ctx, a.node, &e); err != nil {
		return err
	}
	return confirmWritten(ctx, d.targets)
}

func (disp *dispatcher) sendTask(ctx context.Context, node string, e *Task) error {
	limited, cancel := context.WithTimeout(ctx, taskTimeout)
	defer cancel()
	r, err := disp.o.WorkerPool.Send(limited, node, e)
	switch {
	case ctx.Err() != nil && !r.Done:
		return ctx.Err()
	case err != nil:
		disp.backOffRoute(nodeRoute{node, node}, err.Error())
		return fsapi.Wrap(fsapi.IO, err, "send a task")
	case r.Done:
		return nil
	}
	if slices.ContainsFunc(slices.Concat(e.From.Parts, e.To.Parts), func(p Part) bool { return p.Node == r.UnreachableNode }) {
		disp.backOffRoute(nodeRoute{node, r.UnreachableNode}, r.Failure)
	}
	return fsapi.Errorf(fsapi.IO, "%s", r.Failure)
}

// acquireLanes waits for a slot on each of a task's drives. All tasks use the same order, which prevents deadlock.
func (disp *dispatcher) acquireLanes(ctx context.Context, planned []plannedPart) (release func(), err error) {
	var names []laneKey
	for _, s := range planned {
		names = append(names, laneKey{s.d.Info().ID, s.Write})
	}
	slices.SortFunc(names, compareLanes)
	var held []func()
	release = func() {
		for _, releaseLane := range held {
			releaseLane()
		}
	}
	for _, name := range slices.Compact(names) {
		releaseLane, err := takeToken(ctx, disp.lane(name))
		if err != nil {
			release()
			return nil, err
		}
		held = append(held, releaseLane)
	}
	return release, nil
}

// compareLanes sorts write lanes first, so that a task holds no source lane while it waits for its target.
func compareLanes(a, b laneKey) int {
	switch {
	case a.write == b.write:
		return cmp.Compare(a.drive, b.drive)
	case a.write:
		return -1
	}
	return 1
}

func (disp *dispatcher) lane(name laneKey) chan struct{} {
	disp.mu.Lock()
	defer disp.mu.Unlock()
	if disp.lanes[name] == nil {
		disp.lanes[name] = make(chan struct{}, maxTasksPerDrive)
	}
	return disp.lanes[name]
}

// forEachPart calls fn for all parts in parallel, and joins the errors.
func forEachPart(planned []plannedPart, fn func(i int, s *plannedPart) error) error {
	errs := make([]error, len(planned))
	var wg sync.WaitGroup
	for i := range planned {
		wg.Go(func() { errs[i] = fn(i, &planned[i]) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// issueGrants gets a grant for each part. The caller must call end, even after an error.
func issueGrants(ctx context.Context, planned []plannedPart) (parts []Part, end func(used bool), err error) {
	parts, ends := make([]Part, len(planned)), make([]func(bool), len(planned))
	err = forEachPart(planned, func(i int, s *plannedPart) (err error) {
		parts[i] = Part{Shard: s.shard, Node: s.node, Drive: s.d.Info().Name}
		parts[i].Grant, ends[i], err = drive.IssueGrant(ctx, s.d, s.BlobAccess)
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

// confirmWritten checks that the target drives have the blobs which a node reported as written (data before metadata,
// D1). It ignores cancellation, which would leave them as orphans.
func confirmWritten(ctx context.Context, targets []plannedPart) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return forEachPart(targets, func(_ int, s *plannedPart) error {
		b, err := s.d.Stat(ctx, s.Name)
		if err == nil && b.Size != s.Size {
			err = fsapi.Errorf(fsapi.Corrupt, "blob %s on drive %s has %d bytes, want %d", s.Name, s.d.Info().Label(), b.Size, s.Size)
		}
		return err
	})
}
