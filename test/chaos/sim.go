package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/test/teststore"
	"github.com/strakefs/strake/test/workload"
)

// sim is one run of a script. Only the goroutine that runs the steps changes it, unless a field says otherwise.
type sim struct {
	ctx      context.Context
	script   script
	schedule uint64
	args     args       // of the current step
	rng      *rand.Rand // of the current step
	log      *slog.Logger
	clock    simClock
	settling sync.Mutex // held by the one goroutine that may call synctest.Wait

	options    store.Options
	bigWrites  bool // one client writes some large files
	hasTrash   bool
	watermarks map[string]upkeep.Watermarks // by tier; upkeep reads it, so it changes only while upkeep is stopped

	// The hardware, which outlives processes.
	disks      disks
	drives     []*simDrive      // including wiped ones
	driveAt    sync.Map         // *simDrive by path or URL, for the store's goroutines
	metaBucket *metaBucket      // nil: the metadata is in the data directory
	lines      map[string]*line // to the drives of a tier; none: calls take no time
	// beforeChange, which may be nil, is called by the store's goroutines before a blob appears on a drive or leaves it.
	beforeChange func()
	upkeepRuns   bool // from the start of each server on, and not just in withUpkeep

	proc     *process
	store    *teststore.Store // nil while no server runs
	storeKey []byte

	// The model of what the store must contain.
	tickets   atomic.Int64
	clients   []*workload.Client
	files     map[string][]byte          // acknowledged and not deleted, by name in the root
	snapshots map[string][]workload.Tree // one tree for each client
	copies    map[string]workload.Tree   // of snapshots, by name in the root
	damaged   map[part][]byte            // the bad content of parts until they are repaired; nil: missing
	checked   map[fsapi.SegmentID]bool   // by checkNewSegments
	operator  operatorState

	badDeletion atomic.Pointer[error] // the first that checkDeletion has found
}

// failure is an error with the step that revealed it.
type failure struct {
	op  string
	err error
}

func (f *failure) Error() string { return f.op + ": " + f.err.Error() }

// run executes a script inside a synctest bubble, and returns nil if all checks pass. schedule varies the order of
// goroutines. The steps and the store's own log go to out.
func run(ctx context.Context, sc script, schedule uint64, out io.Writer) *failure {
	s := newSim(ctx, sc, schedule, slog.New(slog.NewTextHandler(out, nil)))
	defer time.Sleep(time.Hour) // for abandoned calls: a bubble must not end with goroutines in it
	if sc.isBackup() {
		return runBackup(s)
	}
	return s.end(s.runSteps())
}

// newSim returns a machine with empty disks.
func newSim(ctx context.Context, sc script, schedule uint64, log *slog.Logger) *sim {
	return &sim{
		ctx: ctx, script: sc, schedule: schedule, rng: newRand(0), log: log,
		disks:      disks{osfstest.NewMem(osfstest.MemOptions{}), osfstest.NewMem(osfstest.MemOptions{})},
		watermarks: map[string]upkeep.Watermarks{}, files: map[string][]byte{}, snapshots: map[string][]workload.Tree{},
		copies: map[string]workload.Tree{}, damaged: map[part][]byte{}, checked: map[fsapi.SegmentID]bool{},
		operator: operatorState{marks: map[string]mark{}, displaced: map[string]bool{}},
	}
}

// end stops the server after a run that has ended with f.
func (s *sim) end(f *failure) *failure {
	if s.store != nil {
		if f != nil {
			s.explain(f.err)
		}
		if err := s.stop(); err != nil && f == nil {
			f = &failure{"stop", err}
		}
	}
	return f
}

func (s *sim) runSteps() *failure {
	if err := s.create(); err != nil {
		return &failure{"store", err}
	}
	for i, st := range s.script.steps {
		s.logf("STEP %d: %v", i+1, st)
		if err := s.withDeletions(s.runStep(st)); err != nil {
			return &failure{st.op, err}
		}
	}
	s.logf("FINAL CHECKS")
	s.args, s.rng = nil, newRand(0)
	if err := s.withDeletions(s.finish()); err != nil {
		return &failure{"final checks", err}
	}
	return nil
}

// create makes the store, its drives and the clients.
func (s *sim) create() error {
	if err := s.configure(s.script.store); err != nil {
		return err
	}
	if err := osfs.MkdirSynced(s.disks.drives, teststore.DrivesDir, 0o700); err != nil {
		return err
	}
	for _, name := range driveNames(s.script.store.number("warm")) {
		d := s.newDrive(name)
		s.options.Config.Drives = append(s.options.Config.Drives,
			config.Drive{Name: d.name, Path: d.where, Tier: d.tier(), Deadline: callDeadline})
	}
	if err := s.open(); err != nil {
		return err
	}
	s.options.Config.Drives = nil // from now on, the script adds and removes drives
	s.storeKey = slices.Clone(s.store.Keys.StoreKey())
	for _, d := range s.drives {
		d.id = s.store.Drives.ByName(d.name)
	}
	return s.createClients()
}

func (s *sim) runStep(st step) error {
	op, _ := operationNamed(st.op)
	if !op.suits(s.script.store) || s.operator.rewound && op.mistakeWeight == 0 {
		return nil
	}
	s.args, s.rng = st.args, newRand(uint64(st.args.number("seed")))
	for _, c := range s.clients {
		c.Reseed(s.rng.Uint64())
	}
	defer s.limitOutages().Stop()
	calls := st.args.number("kill")
	var err error
	if calls > 0 && op.flags&killable != 0 {
		err = s.killDuring(op, calls)
	} else {
		err = op.run(s)
	}
	if err != nil {
		return err
	}
	if err := s.awaitIdle(); err != nil || s.operator.rewound {
		return err
	}
	onlyClientsWrote := calls == 0 && (st.op == "work" || st.op == "write" || st.op == "wait")
	return s.checkNewSegments(onlyClientsWrote)
}

func (s *sim) logf(format string, a ...any) { s.log.Info(fmt.Sprintf(format, a...)) }

func (s *sim) oneIn(n int) bool { return s.rng.IntN(n) == 0 }

// inOrder calls the functions until one fails.
func inOrder(steps ...func() error) error {
	for _, do := range steps {
		if err := do(); err != nil {
			return err
		}
	}
	return nil
}

// degraded reports whether a fault or its damage is present, so that operations may fail.
func (s *sim) degraded() bool {
	bucketFails := s.metaBucket != nil && s.metaBucket.outage.Load() != nil
	return len(s.damaged) > 0 || s.proc.logFault.Load() != nil || bucketFails || s.hasUnhealthyDrive() || s.operator.rewound
}

// excused reports whether the present faults explain an error.
func (s *sim) excused(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.IO, fsapi.NoSpace, fsapi.NoDevice, fsapi.TimedOut, fsapi.Corrupt, fsapi.NotExist:
		return s.degraded()
	}
	return false
}

// unexcused returns err, unless faults explain it or the store asks to try again later.
func (s *sim) unexcused(err error) error {
	if err != nil && (s.excused(err) || errors.Is(err, fsapi.Busy)) {
		s.logf("tolerated: %v", err)
		return nil
	}
	return err
}
