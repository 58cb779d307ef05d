package soak

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

var length = flag.Duration("length", 0, "how long the programs work; in less than 90 minutes, not everything levels off")

//go:embed programs.sh
var programsScript string

const (
	// ticks is the number of steps of a run. All periods are in ticks, so that a short run has as many cycles as a long one.
	ticks = 90
	// lastRestart is the tick after which the server stays up: a restart would hide a leak.
	lastRestart = 18
	// outageEvery has three outages of the NAS and three of the bucket in each quarter of the run.
	outageEvery    = 3.75
	samplesPerTick = 4
	// aftermath is how long a program may take to meet an error that a kill has left: PostgreSQL does at its next checkpoint.
	aftermath = time.Minute
	// stuck is how long one step of a program may take.
	stuck = 10 * time.Minute
)

// program is one of programs.sh, with the pause between its rounds.
type program struct {
	name  string
	pause time.Duration
}

func TestSoak(t *testing.T) {
	if *length == 0 {
		t.Skip("make soak runs it")
	}
	tick := *length / ticks
	h := newHome(t, tick)
	programs := []program{
		{"photos", 5 * time.Second}, {"rsync", 20 * time.Second}, {"rclone", 15 * time.Second}, {"laptop", 5 * time.Second},
		{"git", 5 * time.Second}, {"sqlite", 3 * time.Second}, {"postgres", time.Second},
	}
	for _, p := range programs {
		h.must(h.step(p, "setup", 0))
	}

	var killed atomic.Pointer[time.Time] // when the server was last killed
	killed.Store(&time.Time{})
	var working sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	t.Cleanup(func() { // after a failure, programs may wait for the server
		stop()
		h.detach("mnt")
		h.detach("laptop/Strake")
		working.Wait()
	})
	for _, p := range programs {
		working.Go(func() { h.work(ctx, p, &killed) })
	}
	gauges := h.disturb(tick, &killed)
	stop()
	working.Wait()

	table, err := judge(gauges)
	t.Log("\n" + table)
	if err != nil {
		t.Error(err)
	}
	h.audit(programs)
}

// step runs a step of programs.sh.
func (h *home) step(p program, step string, round int) error {
	cmd := h.Command("timeout", "--signal=KILL", fmt.Sprint(stuck.Seconds()), "bash", "-c", programsScript, p.name, step, fmt.Sprint(round))
	cmd.Env = append(cmd.Env, h.env...)
	if _, err := output(cmd); err != nil {
		return fmt.Errorf("%s: %s of round %d: %w", p.name, step, round, err)
	}
	return nil
}

// work repeats a program until ctx ends. A kill of the server may fail the rounds up to its aftermath, since
// that is how a program hears of lost writes. Restarts and outages may fail none, and nothing may fail a verification.
func (h *home) work(ctx context.Context, p program, killed *atomic.Pointer[time.Time]) {
	round := 1
	for ; ctx.Err() == nil; round++ {
		began := time.Now()
		if err := h.step(p, "verify", round); err != nil {
			h.Error(err)
			return
		}
		if err := h.step(p, "work", round); err != nil && began.Sub(*killed.Load()) > aftermath {
			h.Error(err)
			return
		} else if err != nil {
			h.Logf("after a kill: %.100q", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(p.pause):
		}
	}
	h.Logf("%s: %d rounds", p.name, round-1)
}

// disturb causes the restarts and outages of a whole run, and returns the samples that it has taken meanwhile.
func (h *home) disturb(tick time.Duration, killed *atomic.Pointer[time.Time]) []*gauge {
	const (
		restartPeriod = 3 * samplesPerTick
		outagePeriod  = int(outageEvery * samplesPerTick)
		outageLength  = samplesPerTick
	)
	var m meter
	endOutage, outageEnds := func() {}, time.Time{}
	start, outages := time.Now(), h.outages()
	for n := 1; n <= ticks*samplesPerTick; n++ {
		time.Sleep(time.Until(start.Add(time.Duration(n) * tick / samplesPerTick)))
		if h.Failed() {
			h.Fatal("the run ends here, which fails the other programs too")
		}
		h.sample(&m)
		if n%samplesPerTick == 0 {
			rotated := make(chan error, 1)
			go func() { rotated <- h.rotateSnapshots(n / samplesPerTick) }()
			select {
			case err := <-rotated:
				h.must(err)
			case <-time.After(time.Until(outageEnds)):
				// A snapshot waits like an fsync. If the outage has filled the disk, only its end lets the snapshot go on.
				endOutage()
				h.must(<-rotated)
			}
		}
		log := func(event string) { h.Logf("%v: %s", time.Since(start).Round(time.Second), event) }
		switch n % outagePeriod {
		case outageLength:
			o := outages[n/outagePeriod%len(outages)]
			log(o.name + "; gauges:" + m.latest())
			endOutage, outageEnds = sync.OnceFunc(o.begin()), time.Now().Add(tick)
		case 2 * outageLength:
			endOutage()
		}
		if n%restartPeriod != 0 || n > lastRestart*samplesPerTick {
			continue
		}
		if n/restartPeriod%2 == 0 {
			log("the server is killed")
			killed.Store(new(time.Now()))
		} else {
			log("the server restarts")
			h.must(h.server.Signal(syscall.SIGUSR2))
			harness.Until(h.T, "the server has stopped", h.server.Exited)
			h.must(h.server.Stop()) // for its exit status
		}
		h.must(h.server.Restart(h.serve()))
		if out, err := h.command("flush").CombinedOutput(); err != nil { // it reports a loss once, and the last flush must have none
			log(string(out))
		}
	}
	return m.gauges
}

// rotateSnapshots keeps the last two. It stands in for a schedule, whose shortest period is an hour.
func (h *home) rotateSnapshots(number int) error {
	_, err := output(h.command(fmt.Sprint("snapshot create s", number)))
	if err == nil && number > 2 {
		_, err = output(h.command(fmt.Sprint("snapshot remove s", number-2)))
	}
	return err
}

// audit checks the store, and then has each program check all its data through a server that has nothing in memory.
func (h *home) audit(programs []program) {
	h.must(h.step(program{name: "postgres"}, "audit", 0)) // it ends the database
	h.run("flush --copies")
	h.awaitAllWell()
	h.must(h.mount.Stop())
	h.must(h.server.Signal(syscall.SIGINT)) // unlike SIGTERM, it always unmounts
	harness.Until(h.T, "the server has stopped", h.server.Exited)
	h.must(h.server.Stop())
	h.Log(h.run("fsck --config strake.toml"))
	h.must(h.server.Restart(h.serve()))
	for _, p := range programs {
		h.must(h.step(p, "audit", 0))
	}
	h.awaitAllWell()
}

func (h *home) awaitAllWell() {
	harness.Eventually(h.T, "all is well", func() error {
		status, err := output(h.command("status"))
		if err == nil && !strings.HasPrefix(status, "all is well") {
			return errors.New(status)
		}
		return err
	})
}
