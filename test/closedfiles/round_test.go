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
	must(r.t, j.prepare(r.observer.work))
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
	var begin []func() error
	for _, m := range r.writers {
		left := new(atomic.Int64)
		for _, j := range r.jobsOn(m) {
			left.Add(int64(j.steps()))
			begin = append(begin, func() error {
				return j.start(func() {
					if left.Add(-1) == 0 {
						r.reached <- m
					}
				})
			})
		}
		if when == during || when == either && r.rng.IntN(2) == 0 {
			left.Store(1 + r.rng.Int64N(left.Load()))
		}
	}
	// One after the other, the first mount would be idle before the last has begun.
	results := make(chan error)
	for _, start := range begin {
		go func() { results <- start() }()
	}
	for range begin {
		must(r.t, <-results)
	}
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
	defer r.watchdog(*arrival+harness.Timeout, "the files could not be read").Stop()
	deadline := time.Now().Add(*arrival)
	for _, j := range r.jobs {
		for _, through := range []*mount{r.observer, j.mount} {
			if err := harness.Poll(time.Until(deadline), func() error { return j.check(through) }); err != nil {
				r.report(j, through, errors.Unwrap(err))
				break
			}
		}
	}
	for _, m := range r.writers {
		r.logf("%s: %s", m.name, summarize(r.jobsOn(m)))
	}
}

func (s *site) report(j *job, through *mount, err error) {
	listing, _ := exec.Command("find", filepath.Join(through.work, j.dir), "-printf", `%P (inode %i, mode %m, %s bytes); `).CombinedOutput()
	s.t.Errorf("%s (as a user: %t, exit: %v), read through %s:\n%v\n%.600s%s", j.dir, j.asUser, j.err, through.name, err, &j.stderr, listing)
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
