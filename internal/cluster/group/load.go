package group

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/volumes"
)

const (
	loadInterval = 5 * time.Second
	loadSamples  = 12 // samples in the averaging window

	// A leader is saturated while its own process uses this share of its processors. The rest goes to the kernel's
	// network work and to the node's parts in other groups. Other programs only lower the share.
	saturatedShare = 0.75
	// maxCallCost is the most CPU time per call that can be attributed to calls. Above it the time goes to upkeep
	// or to large transfers, which more groups do not speed up.
	maxCallCost = 2 * time.Millisecond
)

// sample is the work of a leader in one interval.
type sample struct {
	capacity time.Duration // processor time that it could have used
	elapsed  time.Duration
	cpu      time.Duration    // that it has used
	calls    map[string]int64 // by volume, without the idle ones
	upkeep   bool             // a job was running
}

// meter keeps the latest samples. Safe for concurrent use.
type meter struct {
	mu      sync.Mutex
	samples []sample // the oldest first; guarded by mu
}

func (m *meter) add(s sample) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.samples = append(m.samples[max(0, len(m.samples)-loadSamples+1):], s)
}

// load summarizes the samples. defaultVolume is never suggested as movable.
func (m *meter) load(defaultVolume string) (l api.GroupLoad) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var sum sample
	var total int64
	byVolume := map[string]int64{}
	l.Saturated = len(m.samples) == loadSamples
	for _, s := range m.samples {
		var calls int64
		for name, n := range s.calls {
			calls, byVolume[name] = calls+n, byVolume[name]+n
		}
		l.Saturated = l.Saturated && !s.upkeep && float64(s.cpu) >= saturatedShare*float64(s.capacity) && s.cpu <= time.Duration(calls)*maxCallCost
		sum.capacity, sum.elapsed, sum.cpu, total = sum.capacity+s.capacity, sum.elapsed+s.elapsed, sum.cpu+s.cpu, total+calls
	}
	if sum.elapsed <= 0 {
		return api.GroupLoad{}
	}
	l.CallsPerSecond, l.CPUPercent = int64(float64(total)/sum.elapsed.Seconds()), int(min(100, 100*sum.cpu/sum.capacity))
	for _, name := range slices.Sorted(maps.Keys(byVolume)) {
		if byVolume[name] > byVolume[l.Busiest] {
			l.Busiest, l.BusiestPercent = name, int(100*byVolume[name]/total)
		}
		if byVolume[name] > byVolume[l.Movable] && name != defaultVolume {
			l.Movable = name
		}
	}
	return l
}

// measure samples this leader's work until ctx ends.
func (gs *Groups) measure(ctx context.Context) {
	at, cpu, calls := time.Now(), processorTime(), callsOf(gs.o.Volumes)
	for clock.Sleep(ctx, clock.Real, loadInterval) == nil {
		s := sample{elapsed: time.Since(at), cpu: processorTime() - cpu, calls: map[string]int64{}}
		s.capacity = s.elapsed * time.Duration(host.Cores())
		now := callsOf(gs.o.Volumes)
		for name, n := range now {
			if was, known := calls[name]; known && n > was { // a renamed volume brings its count along
				s.calls[name] = n - was
			}
		}
		if s.cpu > s.capacity/2 {
			jobs, _ := gs.o.Jobs(ctx)
			s.upkeep = slices.ContainsFunc(jobs, func(j job.Job) bool { return j.State == job.Running })
		}
		at, cpu, calls = at.Add(s.elapsed), cpu+s.cpu, now
		gs.meter.add(s)
	}
}

// callsOf counts the calls of each local volume so far, by name.
func callsOf(vs *volumes.Table) map[string]int64 {
	calls := map[string]int64{}
	for _, v := range vs.All() {
		calls[v.Name()] = v.Calls()
	}
	return calls
}

// processorTime is what this process has used so far.
func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for wrong arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func (gs *Groups) ownLoad(context.Context, api.Empty) (api.GroupLoad, error) {
	return gs.meter.load(gs.o.Config.Volume.Name), nil
}

// Loads returns the load of the first group and of each available further one, by number. It makes no request.
func (gs *Groups) Loads() map[uint32]api.GroupLoad {
	loads := map[uint32]api.GroupLoad{0: gs.meter.load(gs.o.Config.Volume.Name)}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for number, st := range gs.seen {
		if st.Err == nil {
			loads[number] = st.Load
		}
	}
	return loads
}

// saturation returns a problem for each saturated leader. name is Options.Localize.
func saturation(loads map[uint32]api.GroupLoad, name func(group uint32, there string) string) (out []problem.Problem) {
	const (
		dominant = 90 // percent of a group's calls; moving such a volume would only move the problem
		spare    = 50 // percent of its processors, below which a leader can take a volume
	)
	numbers := slices.Sorted(maps.Keys(loads))
	idlest := slices.MinFunc(numbers, func(a, b uint32) int { return loads[a].CPUPercent - loads[b].CPUPercent })
	for _, number := range numbers {
		l := loads[number]
		if !l.Saturated {
			continue
		}
		if number != 0 {
			l.Busiest, l.Movable = name(number, l.Busiest), name(number, l.Movable)
		}
		var advice string
		switch {
		case l.BusiestPercent >= dominant:
			advice = fmt.Sprintf("Nearly all calls are for volume %s, and a volume has one leader: spread its files over several volumes.", l.Busiest)
			if loads[idlest].CPUPercent >= spare {
				advice += " First add a group for them with 'strake cluster group create'."
			}
		case loads[idlest].CPUPercent < spare:
			advice = fmt.Sprintf("Move a volume to a group that has room: %s.", shell.Inline("strake volume move %s --group %d", l.Movable, idlest))
		default:
			advice = fmt.Sprintf("Add a group with 'strake cluster group create', and move volume %s there with 'strake volume move'.", l.Movable)
		}
		out = append(out, problem.New("leader_saturated", problem.Warning, fmt.Sprint("group ", number),
			"the leader of group %d is the limit: for a minute, %d calls a second have used %d%% of its processors", number,
			l.CallsPerSecond, l.CPUPercent).WithAdvice("%s", advice))
	}
	return out
}
