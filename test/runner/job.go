package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
)

// job is one run of a test binary.
type job struct {
	binary
	name string // the test or fuzz target that it runs; "": all tests of the package
	args []string
	env  []string
	pin  bool
}

// plan returns the jobs of a package.
func plan(ctx context.Context, b binary, o options) ([]job, error) {
	common := []string{"-test.v", "-test.paniconexit0", "-test.timeout=" + o.timeout.String(), fmt.Sprint("-test.short=", o.short)}
	e2e := o.e2e != nil && o.e2e.MatchString(b.importPath)
	var jobs []job
	if !e2e {
		jobs = append(jobs, job{binary: b, args: common})
		if !o.fuzz {
			return jobs, nil
		}
	}
	list := exec.CommandContext(ctx, b.path, "-test.list=.")
	list.Dir = b.dir
	out, err := list.CombinedOutput()
	if err != nil {
		return jobs, fmt.Errorf("list the tests of %s: %w\n%s", b.importPath, err, out)
	}
	for name := range strings.FieldsSeq(string(out)) {
		fuzz := strings.HasPrefix(name, "Fuzz")
		if e2e && (fuzz || strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Example")) {
			jobs = append(jobs, job{binary: b, name: name, pin: o.pin, args: slices.Concat(common, []string{
				"-test.run=^" + name + "$", fmt.Sprint("-test.parallel=", runtime.GOMAXPROCS(0)), // also when pinned
			})})
		}
		if fuzz && o.fuzz {
			// A fixed seed and one worker, so that it cannot fail by chance. So few inputs gain nothing from coverage,
			// which would take another build.
			jobs = append(jobs, job{binary: b, name: name, env: []string{"GODEBUG=fuzzseed=1"}, args: slices.Concat(common, []string{
				"-test.run=^$", "-test.fuzz=^" + name + "$", "-test.fuzztime=500x", "-test.fuzzminimizetime=1s", "-test.parallel=1",
				"-test.fuzzcachedir=" + b.path + ".corpus",
			})})
		}
	}
	return jobs, nil
}

// mountNamespace returns the words that start a command in a mount namespace of its own, or nil if this user or system
// cannot. Without it, a test that creates such a namespace would copy the mounts of other tests, and keep their file
// systems alive after they are unmounted. /run/netns is private because ip(8) warns of names that are mounted elsewhere.
func mountNamespace() []string {
	words := []string{"unshare", "--mount", "sh", "-c", `mount --mkdir -t tmpfs netns /run/netns && exec "$0" "$@"`}
	if exec.Command(words[0], slices.Concat(words[1:], []string{"true"})...).Run() != nil {
		return nil
	}
	return words
}

// pinTo returns the words that keep the job on a processor, if it is to be pinned. On a saturated virtual machine,
// wake-ups across processors, preemption at each wake-up and the 20 µs sleeps of Go's sysmon take a quarter of the time
// of a cluster test.
func (j job) pinTo(cpu cpuID) []string {
	if !j.pin || cpu == anyCPU {
		return nil
	}
	const timerSlack = `echo 200000 >/proc/$$/timerslack_ns; exec "$0" "$@"`
	return []string{"taskset", "-c", fmt.Sprint(cpu), "chrt", "--batch", "0", "sh", "-c", timerSlack}
}

// result is the outcome of a job.
type result struct {
	job
	output string
	err    error // nil: it passed
	wall   time.Duration
	cpu    time.Duration // with that of the children that it has waited for
}

// run runs the job behind the words of wrapper.
func (j job) run(ctx context.Context, wrapper []string) result {
	r := result{job: j}
	// A file, not a pipe: a server that outlives a failed test would keep a pipe open.
	out, err := os.CreateTemp(filepath.Dir(j.path), "output")
	if err != nil {
		r.err = err
		return r
	}
	defer out.Close()
	words := slices.Concat(wrapper, []string{j.path}, j.args)
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = j.dir, out, out
	cmd.Env = append(cmd.Environ(), j.env...)
	start := time.Now()
	r.err = cmd.Run()
	r.wall = time.Since(start)
	if cmd.ProcessState != nil {
		r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	text, err := os.ReadFile(out.Name())
	if r.output = string(text); r.err == nil {
		r.err = err
	}
	return r
}
