package blob

import (
	"context"
	"errors"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
)

// Worker runs the leader's upkeep tasks on a node. It has no metadata, and reaches drives only through each task's
// grants. It reports success only if all was verified and is durable. Safe for concurrent use.
type Worker struct {
	template partIO // lacks keys and drives, which each task supplies
	budget   int64
	memory   *semaphore.Weighted
}

// NewWorker returns a worker whose tasks together use about memory bytes; further tasks wait. The caller must close it.
func NewWorker(memory int64) (*Worker, error) {
	codecs, err := frame.NewCodecs(host.Cores())
	if err != nil {
		return nil, err
	}
	return &Worker{
		template: partIO{codecs: codecs, pool: &slab.Pool{}, coder: erasure.New(erasure.Config{})},
		budget:   memory, memory: semaphore.NewWeighted(memory),
	}, nil
}

// Close frees the worker's resources. No task may be running.
func (w *Worker) Close() error {
	w.template.codecs.Close()
	return nil
}

// Run runs a task. open returns a part's drive without I/O. keys may be nil unless the task NeedsKeys. An error means
// that this node could not attempt the task: fsapi.Invalid, fsapi.NotSupported, ErrNoKey, or ctx's error.
func (w *Worker) Run(ctx context.Context, e *Task, keys Keys, open func(p *Part) drive.Drive) (TaskReport, error) {
	if err := e.validate(); err != nil {
		return TaskReport{}, err
	}
	if keys == nil && e.NeedsKeys() {
		return TaskReport{}, missingKeyError(fsapi.Errorf(fsapi.NotExist, "this node has no keys"))
	}
	need := min(e.Segment.Size, w.budget)
	if e.Kind != TaskCopy { // only a copy holds the whole segment in memory
		need = min(need, erasure.DefaultMemory)
	}
	if err := w.memory.Acquire(ctx, need); err != nil {
		return TaskReport{}, fsapi.Wrap(fsapi.KindOf(err), err, "wait for memory")
	}
	defer w.memory.Release(need)
	drives := newTaskDrives(e, open)
	s := w.template
	s.o, s.images = Options{Keys: keys, Drives: drives}, newImageBudget(1)
	s.dispatch = newDispatcher(&s.o) // has no WorkerPool, so it never delegates
	switch err := s.runTask(drive.Background(ctx), e, drives.targets); {
	case err == nil:
		return TaskReport{Done: true}, nil
	case errors.Is(err, ErrNoKey):
		return TaskReport{}, err
	default:
		return TaskReport{Failure: err.Error(), UnreachableNode: drives.unreachedNode()}, nil
	}
}

func (pi *partIO) runTask(ctx context.Context, e *Task, targets []drive.Drive) error {
	seg, from := e.Segment, e.From.asCopy()
	seg.Copies = []fsapi.Placement{*from}
	slots := make([]int, len(e.To.Parts))
	for i, p := range e.To.Parts {
		slots[i] = p.Shard
	}
	var writers []*partWriter
	var err error
	switch e.Kind {
	case TaskCheck:
		return pi.VerifyPart(ctx, &seg, from, e.From.Parts[0].Shard)
	case TaskCheckFrames:
		return pi.verifyFrames(drive.Uncached(ctx), &seg, from)
	case TaskRebuild:
		writers, err = pi.rebuildShards(ctx, nil, &seg, from, slots, targets, false)
	case TaskCopy:
		writers, err = pi.copyImage(ctx, nil, &seg, e.To.asCopy(), slots, targets, false)
	}
	if err != nil {
		return err
	}
	return joinPartErrors(writers)
}

// taskDrives holds the drives of one task. It implements Drives over the sources.
type taskDrives struct {
	sources   map[fsapi.DriveID]drive.Drive
	targets   []drive.Drive
	unreached atomic.Pointer[string] // the first node that did not respond
}

var _ Drives = (*taskDrives)(nil)

func newTaskDrives(e *Task, open func(p *Part) drive.Drive) *taskDrives {
	all := &taskDrives{sources: map[fsapi.DriveID]drive.Drive{}}
	for i := range e.From.Parts {
		p := &e.From.Parts[i]
		all.sources[p.Grant.Drive] = taskDrive{open(p), all, p.Node}
	}
	for i := range e.To.Parts {
		p := &e.To.Parts[i]
		all.targets = append(all.targets, taskDrive{open(p), all, p.Node})
	}
	return all
}

func (td *taskDrives) unreachedNode() string {
	if node := td.unreached.Load(); node != nil {
		return *node
	}
	return ""
}

// Drive implements Drives.
func (td *taskDrives) Drive(id fsapi.DriveID) (drive.Drive, error) {
	if d := td.sources[id]; d != nil {
		return d, nil
	}
	return nil, noDrive(id)
}

// Place implements Drives.
func (td *taskDrives) Place(context.Context, PlacementRequest) ([]drive.Drive, error) {
	return nil, fsapi.Errorf(fsapi.ReadOnly, "only the leader chooses drives")
}

// State implements Drives.
func (td *taskDrives) State(id fsapi.DriveID) drive.State {
	if td.sources[id] == nil {
		return drive.Offline
	}
	return drive.ReadOnly
}

// taskDrive records when its node does not respond.
type taskDrive struct {
	drive.Drive
	task *taskDrives
	node string
}

func (d taskDrive) recordUnreachable(err error) error {
	if fsapi.IsInaccessible(err) {
		d.task.unreached.CompareAndSwap(nil, &d.node)
	}
	return err
}

// ReadAt implements drive.Drive.
func (d taskDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	n, err := d.Drive.ReadAt(ctx, name, off, p)
	return n, d.recordUnreachable(err)
}

// Stat implements drive.Drive.
func (d taskDrive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	b, err := d.Drive.Stat(ctx, name)
	return b, d.recordUnreachable(err)
}

// Create implements drive.Drive.
func (d taskDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.Drive.Create(ctx, name, size)
	return w, d.recordUnreachable(err)
}
