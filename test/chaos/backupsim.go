package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/teststore"
)

// backupSim is one run of a script that checks D34: each copy is a whole backup at every moment. Unlike in other
// scripts, upkeep always runs, and nothing waits for the store to come to rest.
type backupSim struct {
	*sim
	history  *history
	writers  []*writer
	observer observer
	policy   policy.Policy // of the volume
	// ledger is replaced, and never changed, so that instants can share it.
	ledger ledger
}

// ledger has the operator's commands that promise something, or limit a promise.
type ledger struct {
	// flushed is when the last 'strake flush --copies' began that has succeeded; zero: none has.
	flushed time.Time
	// layouts are the copies that the volume has had since then.
	layouts   []policy.Copies
	started   time.Time // the server
	snapshots map[string]snapshotRecord
}

// snapshotRecord describes a snapshot from just before its creation on.
type snapshotRecord struct {
	began   time.Time
	created time.Time // zero: not yet
	past    past      // at that time
	deleted bool      // it may be gone
}

// runBackup is run for such a script. The recoveries come last, so that the store does not catch up while they take their time.
func runBackup(s *sim) *failure {
	b := &backupSim{sim: s, history: &history{paths: map[string][]state{}}}
	f := s.end(b.runSteps())
	for _, in := range b.observer.instants { // also after a failure, which a loss may explain
		if err := b.checkInstant(in); err != nil {
			return &failure{"recovery", err}
		}
	}
	return f
}

func (b *backupSim) runSteps() *failure {
	if err := b.create(); err != nil {
		return &failure{"store", err}
	}
	for i, st := range b.script.steps {
		b.logf("STEP %d: %v", i+1, st)
		op, _ := backupOperationNamed(st.op)
		if err := b.withDeletions(b.runStep(op, st.args)); err != nil {
			return &failure{st.op, err}
		}
	}
	b.logf("FINAL CHECKS")
	if err := b.withDeletions(b.checkProgress()); err != nil {
		return &failure{"final checks", err}
	}
	return nil
}

// create makes the store with the drives that its copies need, and the clients' directories.
func (b *backupSim) create() (err error) {
	if err := inOrder(b.configure, func() error { return osfs.MkdirSynced(b.disks.drives, teststore.DrivesDir, 0o700) }); err != nil {
		return err
	}
	for _, d := range b.newDrivesFor(b.policy.Copies) {
		b.options.Config.Drives = append(b.options.Config.Drives, config.Drive{Name: d.name, Path: d.where, Tier: d.tier(), Deadline: lineDeadline})
	}
	if err := b.open(); err != nil {
		return err
	}
	b.options.Config.Drives = nil
	for _, d := range b.drives {
		d.id = b.store.Drives.ByName(d.name)
	}
	for _, r := range roles {
		if _, err := b.mkdir(r.name); err != nil {
			return err
		}
		b.writers = append(b.writers, &writer{role: r, history: b.history, files: map[string][]byte{}})
	}
	return inOrder(b.makeRemoteFolder, b.serve, b.syncfs)
}

// ackInFolder is the ack of a script in which only a folder beside those of the clients has ack=remote. The volume then cannot go
// back as a whole, and their files must match each other all the same.
const ackInFolder = "folder"

func (b *backupSim) makeRemoteFolder() error {
	if b.script.store["ack"] != ackInFolder {
		return nil
	}
	dir, err := b.mkdir("remote")
	if err != nil {
		return err
	}
	return b.store.Local.SetPolicy(b.ctx, fsapi.Root, dir.Ino, policy.Policy{Ack: policy.AckRemote})
}

func (b *backupSim) configure() (err error) {
	a := b.script.store
	if err := b.sim.configure(a); err != nil {
		return err
	}
	r, o := newRand(uint64(a.number("seed"))+1<<32), &b.options
	if b.policy, err = policy.Parse(o.Config.Volume.Policy); err != nil {
		return err
	}
	if a["ack"] != ackInFolder {
		b.policy.Ack = policy.Ack(a["ack"])
	}
	b.ledger.layouts = []policy.Copies{b.policy.Copies}
	o.Config.Volume.Policy = b.policy.String()
	// Old data must be deleted sooner than the line can replace it.
	o.Config.GC.Delay, o.Config.GC.Grace = pick(r, time.Minute, 3*time.Minute), 2*time.Minute
	// Writes that fit into the journal travel with the metadata, which then lags too. The others let it get ahead of the data.
	o.Config.Journal.Max = cmp.Or(config.Size(a.number("journal")), o.Config.Journal.Max)
	o.Config.Journal.PackAge = pick(r, 30*time.Second, o.Config.Journal.PackAge)
	o.Config.Tiering.High, o.Config.Tiering.Low = 0.01, 0.005
	tuneBlob, tuneUpkeep := o.TuneBlob, o.TuneUpkeep
	segment, copiers := pick[int64](r, 32<<10, 128<<10), pick(r, 1, 4)
	o.TuneBlob = func(o *blob.Options) { tuneBlob(o); o.SegmentBytes = segment }
	o.TuneUpkeep = func(o *upkeep.Options) { tuneUpkeep(o); o.Copiers = copiers }
	o.Machine.DiskOf = func(where string) string {
		name := path.Base(where)
		return map[string]string{"warm": teststore.NASDisk, "cold": drives.BucketDisk}[name[:min(4, len(name))]] + name
	}
	b.lines = map[string]*line{"warm": {}, "cold": {}}
	b.setRate(lineRate)
	b.upkeepRuns, b.beforeChange = true, b.observer.beforeChange
	return nil
}

// setRate sets the bytes per second of the line to the bucket. That to the NAS is about as fast as all clients together.
func (b *backupSim) setRate(rate int) {
	b.lines["cold"].rate.Store(int64(rate))
	b.lines["warm"].rate.Store(int64(3 * rate))
}

// drivesOn returns the drives of a tier that are still in use.
func (b *backupSim) drivesOn(tier string) (list []*simDrive) {
	for _, d := range b.liveDrives() {
		if d.tier() == tier {
			list = append(list, d)
		}
	}
	return list
}

// newDrivesFor adds the drives to the machine that it lacks for these copies.
func (b *backupSim) newDrivesFor(copies policy.Copies) (added []*simDrive) {
	for _, c := range copies {
		for n := len(b.drivesOn(c.Tier)); n < c.Width(); n++ {
			added = append(added, b.newDrive(fmt.Sprint(c.Tier, n+1)))
		}
	}
	return added
}

// serve follows the start of a server.
func (b *backupSim) serve() error {
	n := b.store
	b.ledger.started = time.Now()
	n.Run(n.Context(), store.UpkeepLoop, func(ctx context.Context) error { n.Upkeep.Run(ctx); return nil })
	status, err := newStatus(b.ctx, n)
	b.observer.setStatus(status)
	return err
}

// runStep runs an operation while clients work and instants are taken.
func (b *backupSim) runStep(op backupOperation, a args) error {
	b.args, b.rng = a, newRand(uint64(a.number("seed")))
	defer b.observe()()
	var kill func() crash
	if calls := a.number("kill"); calls > 0 && op.killable {
		kill = b.armKill(calls)
	}
	if op.name == "restart" { // clients could not work meanwhile
		if err := op.run(b); err != nil {
			return err
		}
		op.run = func(*backupSim) error { return nil }
	}
	if err := b.amidClients(op); err != nil || kill == nil {
		return err
	}
	b.observer.setStatus(nil)
	kill()
	return inOrder(b.open, b.adoptFiles, b.serve)
}

// maxStep is the time after which the calls of a step count as stuck.
const maxStep = 3 * time.Hour

// amidClients runs an operation in the first half of the clients' work.
func (b *backupSim) amidClients(op backupOperation) error {
	outer, proc := b.ctx, b.proc
	ctx, cancel := context.WithTimeout(outer, maxStep)
	defer func() { cancel(); b.ctx = outer }()
	b.ctx = ctx
	go func() { // calls of a killed server would wait for its bucket for ever
		defer cancel()
		for !proc.dead.Load() && clock.Sleep(ctx, clock.Real, 5*time.Second) == nil {
		}
	}()
	wait := b.startClients()
	time.Sleep(time.Duration(b.rng.Int64N(int64(b.duration() / 2))))
	err := op.run(b)
	if tooSlow := errors.Is(err, fsapi.TimedOut) && ctx.Err() == nil; tooSlow || proc.dead.Load() {
		b.logf("the step has ended with: %v", err)
		err = nil
	}
	return errors.Join(err, wait())
}

// startClients lets the clients of the step work for its duration. wait returns after that.
func (b *backupSim) startClients() (wait func() error) {
	var wg sync.WaitGroup
	errs, deadline, which := make([]error, len(b.writers)), time.Now().Add(b.duration()), cmp.Or(b.args["clients"], "all")
	for i, w := range b.writers {
		w.ctx, w.fs, w.proc, w.rng = b.ctx, b.store.Local, b.proc, newRand(b.rng.Uint64())
		if which == "all" || which == w.name {
			wg.Go(func() { errs[i] = w.run(deadline) })
		}
	}
	return func() error {
		time.Sleep(time.Until(deadline))
		wg.Wait()
		return errors.Join(errs...)
	}
}

// adoptFiles checks what a kill has left, from which the clients then go on.
func (b *backupSim) adoptFiles() error {
	found, p := readVolume(b.ctx, b.store.Local), b.history.now()
	if err := found.check(p, expectation{promise: promise{syncedBefore: endOfTime()}, readable: true}); err != nil {
		return fmt.Errorf("after the kill: %w", err)
	}
	for _, w := range b.writers {
		for name := range maps.Clone(w.files) {
			var c content
			if w.files[name] = found[w.path(name)].data; w.files[name] != nil {
				c = contentOf(w.files[name])
			}
			if list := p[w.path(name)]; list[len(list)-1].content != c {
				b.history.begin(w.path(name), c)
				b.history.written(w.path(name))
			}
		}
	}
	return nil
}

// checkProgress checks that what each failure leaves catches up with the present, while one file is still rewritten faster
// than the line can carry it.
func (b *backupSim) checkProgress() error {
	b.setRate(lineRate)
	var goal time.Time
	var behind []string
	step := backupOperation{run: func(*backupSim) error { return nil }}
	// The line could carry all that a script writes several times over in that time.
	for round := range 4 * (len(b.script.steps) + 10) {
		a := args{"seed": fmt.Sprint(round), "seconds": "60", "clients": "hot"}
		b.observer.idle = round > 0 && round%16 != 0 // instants cost more than rounds
		if err := b.runStep(step, a); err != nil {
			return err
		}
		goal = cmp.Or(goal, time.Now())
		status, err := b.observer.status.Judge(b.ctx)
		if err != nil {
			return err
		}
		behind = nil
		for _, f := range status.Failures {
			if survives(b.policy.Copies, f.Drives) && !b.isCaughtUp(&f, goal) {
				behind = append(behind, describe(&f))
			}
		}
		if behind == nil {
			return nil
		}
	}
	list, _ := b.liveSegments() // the run has failed already
	for i := range list {
		b.logf("segment %v has %d live bytes, wants %+v, and has %+v", list[i].ID, list[i].LiveBytes, list[i].Want, list[i].Copies)
	}
	return fmt.Errorf("what was written at %s is not safe at %s: %s", clockTime(goal), clockTime(time.Now()), strings.Join(behind, "; "))
}

// isCaughtUp reports whether status says that a failure would leave what was written before a time.
func (b *backupSim) isCaughtUp(f *api.SurvivalFailure, goal time.Time) bool {
	if at := f.Verdict.CompleteAt; at != nil {
		return !at.Before(goal)
	}
	// If all data is left, status says only since when the metadata is behind.
	hasMetadata := func(d checkpoint.DriveStatus) bool {
		return !slices.Contains(f.Drives, d.Name) && d.Lacks.Time().After(goal)
	}
	onlyMetadata := f.Verdict.Outcome == api.OutcomePending && f.Unreadable.Segments == 0
	return f.Verdict.Outcome == api.OutcomeSafe || losesOnlyMoments(f) || onlyMetadata && slices.ContainsFunc(b.store.Backups.Status().Drives, hasMetadata)
}

// survives reports whether these copies outlast the loss of the named drives.
func survives(copies []fsapi.CopySpec, lost []string) bool {
	for _, c := range copies {
		n := 0
		for _, name := range lost {
			if strings.HasPrefix(name, c.Tier) {
				n++
			}
		}
		if !c.Evictable && n <= c.FaultTolerance() {
			return true
		}
	}
	return false
}
