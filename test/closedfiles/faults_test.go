//go:build linux

package closedfiles

import (
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// crashWindow is the "within seconds" of D33: a file that was closed this long ago survives a crash of its own mount.
const crashWindow = 10 * time.Second

// fault interrupts the programs of a round. round.heal undoes it. The sleeps are the lengths of outages.
type fault struct {
	name     string
	strike   func(*round)
	cluster  bool // only for a cluster
	bucket   bucketUse
	harmless bool // no program may fail
}

var faults = []fault{
	{name: "cut-5m", strike: func(r *round) { r.cutOff(); r.lookFor(5 * time.Minute) }},
	{name: "cut-5s", strike: func(r *round) { r.cutOff(); r.wait(5 * time.Second) }},
	// Longer than the server waits for a lease that it recalls.
	{name: "cut-look", strike: func(r *round) { r.cutOff(); r.lookFor(r.seconds(12, 40)) }},
	{name: "cut-crash", strike: func(r *round) { r.crashLater(r.cutOff()...) }},
	{name: "cut-kill", strike: func(r *round) { r.cutOff(); r.crash(r.primary); r.outlastGrace() }},
	{name: "deaf-kill", strike: func(r *round) { r.loseReplies(); r.crash(r.primary); r.outlastGrace() }},
	{name: "deaf-crash", strike: func(r *round) { r.crashLater(r.loseReplies()...) }},
	{name: "kill-cut", strike: func(r *round) {
		r.awaitOne()
		r.crash(r.primary)
		for _, m := range r.clients() {
			m.setCable(false)
		}
		r.outlastGrace()
	}},
	{name: "look", harmless: true, strike: func(r *round) {
		for range r.writers {
			r.look(r.awaitNext())
		}
	}},
	{name: "kill", strike: func(r *round) { r.awaitOne(); r.crash(r.primary) }},
	{name: "kill-later", strike: func(r *round) { r.awaitOne(); r.crashLater(r.nodes...) }},
	{name: "kill-crash", strike: func(r *round) { r.awaitOne(); r.crash(r.nodes...); r.crashLater(r.clients()...) }},
	{name: "stop", strike: func(r *round) { r.awaitOne(); must(r.t, r.primary.process.Stop()) }},
	{name: "failover", cluster: true, strike: func(r *round) {
		r.awaitOne()
		r.crash(r.primary)
		r.logf("%s leads", r.leader().name)
		r.lookFor(r.seconds(2, 15))
	}},
	{name: "partition", cluster: true, strike: func(r *round) { r.awaitOne(); r.primary.setCable(false); r.lookFor(r.seconds(15, 30)) }},
	{name: "drive", bucket: bucketDrive, strike: func(r *round) { r.awaitOne(); r.bucket.setCable(false); r.lookFor(r.seconds(5, 60)) }},
	{name: "drive-kill", bucket: bucketDrive, strike: (*round).crashInOutage},
	{name: "store-kill", bucket: bucketStore, strike: (*round).crashInOutage},
	{name: "drive-crash", bucket: bucketDrive, strike: func(r *round) {
		r.awaitOne()
		r.bucket.setCable(false)
		r.wait(r.seconds(2, 20))
		r.crashLater(r.clients()...)
	}},
}

func (r *round) crashInOutage() {
	r.awaitOne()
	r.bucket.setCable(false)
	r.wait(r.seconds(0, 40))
	r.crashLater(r.primary)
}

func faultsNamed(names ...string) []fault {
	return slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return !slices.Contains(names, f.name) })
}

func (r *round) seconds(least, most int) time.Duration {
	return time.Duration(least+r.rng.IntN(most-least+1)) * time.Second
}

// clients returns the writers that are not servers.
func (s *site) clients() []*mount {
	return slices.DeleteFunc(slices.Clone(s.writers), func(m *mount) bool { return m.kind == ownMount })
}

// awaitNext returns the next mount whose programs are to be interrupted. No program on it may have failed, because the fault
// has not reached it yet. Without this check, a mount that refuses everything would pass.
func (r *round) awaitNext() *mount {
	m := <-r.reached
	for _, j := range r.jobsOn(m) {
		if !r.degraded && j.ended() && j.err != nil {
			r.t.Errorf("%s failed before the fault: %v\n%s", j.dir, j.err, &j.stderr)
		}
	}
	return m
}

// awaitOne waits for the moment of a fault that strikes all mounts at once. The seed chooses whose programs decide.
func (r *round) awaitOne() {
	chosen := pick(r.rng, r.writers...)
	for m := r.awaitNext(); m != chosen; {
		m = r.awaitNext()
	}
	r.logf("the fault strikes, timed by %s", chosen.name)
}

// cutOff pulls the cables of all clients and of one node that does not lead, each at the moment of its own programs. It returns
// those machines.
func (r *round) cutOff() []*mount { return r.cutOffBy(func(m *mount) { m.setCable(false) }) }

// loseReplies is cutOff after which the mounts do not know what the server has got.
func (r *round) loseReplies() []*mount { return r.cutOffBy((*mount).deafen) }

func (r *round) cutOffBy(cut func(*mount)) []*mount {
	victims := r.clients()
	if i := slices.IndexFunc(r.writers, func(m *mount) bool { return m.kind == ownMount && m != r.primary }); i >= 0 {
		victims = append(victims, r.writers[i])
	}
	for left := len(victims); left > 0; {
		if m := r.awaitNext(); slices.Contains(victims, m) {
			cut(m)
			r.logf("%s is cut off", m.name)
			r.degraded = r.degraded || m.kind == ownMount
			left--
		}
	}
	return victims
}

// wait lets the fault last. More programs start halfway.
func (r *round) wait(d time.Duration) {
	time.Sleep(d / 2)
	r.startLatePrograms()
	time.Sleep(d / 2)
}

// look has the observer list and read what a mount has written, in the background.
func (r *round) look(at *mount) {
	cmd := exec.Command("grep", "-rqF", "no file has this", filepath.Join(r.observer.work, r.name, at.name))
	must(r.t, cmd.Start())
	go cmd.Wait()
}

// lookFor is wait with an observer that looks at everything.
func (r *round) lookFor(d time.Duration) {
	for _, m := range r.writers {
		r.look(m)
	}
	r.wait(d)
}

// outlastGrace restarts the killed server, and waits until it has given up the mounts that are cut off.
func (r *round) outlastGrace() {
	r.primary.start() // a single server is ready only after its grace period
	if len(r.nodes) == 1 {
		r.lookFor(2 * time.Second)
	} else {
		r.lookFor(r.seconds(10, 20))
	}
}

// crash kills the processes of some machines.
func (r *round) crash(victims ...*mount) {
	for _, m := range victims {
		m.kill()
		r.logf("%s is killed", m.name)
		for _, j := range r.jobsOn(m) {
			j.crashed = true
		}
	}
}

// crashLater is crash after so long that the files which are closed by now must survive it.
func (r *round) crashLater(victims ...*mount) {
	time.Sleep(time.Second) // the programs go on until they have to wait
	for _, m := range victims {
		for _, j := range r.jobsOn(m) {
			j.settle()
		}
	}
	time.Sleep(crashWindow)
	r.crash(victims...)
}

// heal plugs all cables, and starts the servers and mounts that were ended.
func (r *round) heal() {
	r.logf("the fault ends")
	for _, m := range r.machines {
		m.setCable(true)
	}
	for _, node := range r.nodes {
		if node.process.Exited() {
			node.boot()
		}
	}
	for _, node := range r.nodes {
		node.awaitMount()
	}
	r.awaitVoters()
	for _, m := range r.clients() {
		if r.jobsOn(m)[0].crashed {
			m.start()
		}
	}
}
