//go:build linux

package closedfiles

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// timing says when a fault strikes the programs of a mount.
type timing string

const (
	during timing = "during" // at a random file
	after  timing = "after"  // as soon as the last of them has ended
	either timing = "either" // one of these, drawn for each mount
)

// round is one fault, with programs on every mount.
type round struct {
	*site
	name     string
	rng      *rand.Rand
	jobs     []*job      // start before the fault
	late     []*job      // start in the middle of it, one on each mount
	reached  chan *mount // receives each mount once, when it is time to interrupt its programs
	primary  *mount      // the leader when the round began
	degraded bool        // a node is cut off, which can affect every mount
}

// newRound prepares a round. With everything, each mount runs all programs. Otherwise some run only one or two, since the
// rename of one program can make the files of the others durable.
func (s *site) newRound(name string, rng *rand.Rand, everything bool) *round {
	r := &round{site: s, name: name, rng: rng, primary: s.leader(), reached: make(chan *mount, len(s.writers))}
	for _, m := range s.writers {
		order := rng.Perm(len(programs))
		if !everything {
			order = order[:pick(rng, 1, 2, len(programs), len(programs))]
		}
		for _, i := range order {
			r.jobs = append(r.jobs, r.newJob(m, programs[i], ""))
		}
		r.late = append(r.late, r.newJob(m, pick(rng, programs...), "late-"))
	}
	must(s.t, forAll(slices.Concat(r.jobs, r.late), func(j *job) error { return j.prepare(s.observer.work) }))
	r.primary.run("flush") // the old versions
	return r
}

func (r *round) newJob(m *mount, p program, prefix string) *job {
	j := &job{program: p, mount: m, dir: filepath.Join(r.name, m.name, prefix+p.name), done: make(chan struct{})}
	j.source = filepath.Join(r.dir, "sources", j.dir)
	j.asUser = r.rng.IntN(2) == 0 && m.admitsOthers()
	if p.edits {
		j.files = drawDocuments(r.rng)
	} else {
		j.files = drawTree(r.rng, r.bucket != nil || r.rng.IntN(6) == 0)
	}
	return j
}

func (r *round) logf(format string, args ...any) {
	r.t.Helper()
	r.t.Logf("%s %s: %s", time.Now().Format("15:04:05.000"), r.name, fmt.Sprintf(format, args...))
}

func (r *round) jobsOn(m *mount) []*job {
	return slices.DeleteFunc(slices.Clone(r.jobs), func(j *job) bool { return j.mount != m })
}

// startPrograms starts the programs, and draws the step at which each mount is sent to r.reached.
func (r *round) startPrograms(when timing) {
	r.logf("the programs start; %s leads", r.primary.name)
	stepsLeft := map[*mount]*atomic.Int64{}
	for _, m := range r.writers {
		steps := 0
		for _, j := range r.jobsOn(m) {
			steps += j.steps()
		}
		if when == during || when == either && r.rng.IntN(2) == 0 {
			steps = 1 + r.rng.IntN(steps)
		}
		stepsLeft[m] = new(atomic.Int64)
		stepsLeft[m].Store(int64(steps))
	}
	must(r.t, forAll(r.jobs, func(j *job) error {
		return j.start(func() {
			if stepsLeft[j.mount].Add(-1) == 0 {
				r.reached <- j.mount
			}
		})
	}))
}

// forAll calls fn for all jobs at once, and returns all errors.
func forAll(jobs []*job, fn func(*job) error) error {
	errs := make([]error, len(jobs))
	var wg sync.WaitGroup
	for i, j := range jobs {
		wg.Go(func() { errs[i] = fn(j) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (r *round) startLatePrograms() {
	for _, j := range r.late {
		must(r.t, j.start(func() {}))
	}
	r.jobs, r.late = append(r.jobs, r.late...), nil
}

// watchdog ends all servers and mounts unless it is stopped in time. That frees a call that hangs in a mount, and puts their
// goroutines into the logs.
func (s *site) watchdog(timeout time.Duration, what string) *time.Timer {
	return time.AfterFunc(timeout, func() {
		s.t.Errorf("%s within %v", what, timeout)
		for _, m := range s.machines {
			m.signalAll(syscall.SIGQUIT)
		}
	})
}

// awaitPrograms waits until all programs have ended.
func (r *round) awaitPrograms() {
	for _, j := range r.jobs {
		watchdog := r.watchdog(harness.Timeout, j.dir+" has not ended")
		<-j.done
		if !watchdog.Stop() {
			r.t.FailNow()
		}
	}
}

// verify waits until the observer sees every promised file, and then the writer itself. Nothing asks the mounts to send.
func (r *round) verify() {
	defer r.watchdog(2**arrival+harness.Timeout, "the files could not be read").Stop()
	err := forAll(r.jobs, func(j *job) error {
		if err := j.await(r.observer, *arrival); err != nil {
			return err
		}
		return j.await(j.mount, *arrival)
	})
	if err != nil {
		r.t.Error(err)
	}
	for _, m := range r.writers {
		r.logf("%s: %s", m.name, summarize(r.jobsOn(m)))
	}
}

// await repeats check until it passes. Its error has what is needed to understand a failure.
func (j *job) await(through *mount, timeout time.Duration) error {
	err := harness.Poll(timeout, func() error { return j.check(through) })
	if err == nil {
		return nil
	}
	listing, _ := exec.Command("find", filepath.Join(through.work, j.dir), "-printf", `%P (inode %i, mode %m, %s bytes); `).CombinedOutput()
	return fmt.Errorf("%s (as a user: %t, failed: %t), read through %s:\n%w\n%.600s%s", j.dir, j.asUser, j.err != nil, through.name, err, &j.stderr, listing)
}

// summarize shows how much the rule has demanded of some jobs.
func summarize(jobs []*job) string {
	files, promised, failures := 0, 0, ""
	for _, j := range jobs {
		for _, f := range j.files {
			files++
			if j.promised(f) {
				promised++
			}
		}
		if j.err != nil {
			first, _, _ := strings.Cut(j.stderr.String(), "\n")
			failures += fmt.Sprintf("; %s failed (%s)", filepath.Base(j.dir), strings.TrimSpace(first[strings.LastIndex(first, ":")+1:]))
		}
	}
	return fmt.Sprintf("%d of %d files were promised%s", promised, files, failures)
}
