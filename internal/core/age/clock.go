package age

import (
	"cmp"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

const (
	// Resolution is the largest step of the date that counts as passed time. Store a Clock's state along with a stamp
	// whenever the date has moved further than this since it was last stored.
	Resolution = time.Minute
	// startResolution replaces Resolution across a restart or a failover.
	startResolution = 5 * time.Minute

	// maxProbation is the running time after which a step counts. Without an end, one wrong minute could postpone a
	// lifecycle rule by years.
	maxProbation = 90 * 24 * time.Hour
	// downtimeDivisor gives the probation of downtime as a part of its length, so that a machine which is off every
	// night catches up during the day.
	downtimeDivisor = 4

	maxGaps = 32 // beyond this, the shortest counts at once
)

// gap is a range of dates that no server saw pass.
type gap struct {
	From     time.Time     `json:"from"`
	To       time.Time     `json:"to"`
	Counts   time.Duration `json:"counts_ns"` // the state.Ran at which its probation ends
	Downtime bool          `json:"downtime,omitempty"`
}

func (g gap) length() time.Duration { return g.To.Sub(g.From) }

// excursion covers the times at which the date was ahead, and was then set back.
type excursion struct {
	Peak  time.Time `json:"peak"`  // no stamp is later
	Ended time.Time `json:"ended"` // the date after the last correction
}

// state is the stored form of a Clock.
type state struct {
	Wall    time.Time     `json:"wall"`
	Trusted time.Time     `json:"trusted"`
	Ran     time.Duration `json:"ran_ns"`         // monotonic time of all servers of the store
	Gaps    []gap         `json:"gaps,omitempty"` // ascending, disjoint, not after Wall; readings share the array
	Ahead   excursion     `json:"ahead,omitzero"`
	Boot    string        `json:"boot,omitempty"`      // Options.Boot
	Uptime  time.Duration `json:"uptime_ns,omitempty"` // of that boot, at Wall
	// Unverified is set while Options.Unverified has held throughout that boot, and nobody has accepted the date.
	Unverified bool `json:"unverified,omitempty"`

	history `json:"-"` // stored apart, because releases before 0.27.0 drop the fields that they do not know
}

// isBehind reports whether the machine's date is before one that the store has seen pass.
func (s *state) isBehind() bool { return s.Trusted.Sub(s.Wall) > MaxSkew }

func (s *state) valid() bool {
	var end time.Time
	for _, g := range s.Gaps {
		if g.From.Before(end) || !g.To.After(g.From) {
			return false
		}
		end = g.To
	}
	return !s.Wall.IsZero() && !s.Trusted.IsZero() && !end.After(s.Wall)
}

// advance moves the state to the date wall, after elapsed of monotonic time. A forward step becomes a gap and a
// correction, and a step back from a date that was ahead becomes an excursion. atStart is set after a restart, when an
// unknown downtime has passed too.
func (s *state) advance(wall time.Time, elapsed time.Duration, atStart bool) {
	expected, resolution := s.Wall.Add(elapsed), Resolution
	if atStart {
		resolution = startResolution
	}
	s.Wall, s.Trusted, s.Ran = wall, s.Trusted.Add(elapsed), s.Ran+elapsed
	switch step := wall.Sub(expected); {
	case step.Abs() <= resolution:
		s.Trusted = s.Trusted.Add(step)
	case step > 0:
		g := gap{From: expected, To: wall, Counts: s.Ran + maxProbation}
		wasBehind := s.Trusted.Sub(expected) > MaxSkew || isUnset(expected) && !isUnset(wall)
		if atStart && !wasBehind {
			g.Downtime, g.Counts = true, s.Ran+min(step/downtimeDivisor, maxProbation)
		} else if from := later(expected, s.Trusted); wall.Sub(from) > Resolution {
			s.correct(from, wall)
		}
		if s.Gaps = append(slices.Clone(s.Gaps), g); len(s.Gaps) > maxGaps {
			shortest := slices.MinFunc(s.Gaps, func(a, b gap) int { return cmp.Compare(a.length(), b.length()) })
			s.dropGaps(func(g gap) bool { return g.From.Equal(shortest.From) })
		}
	case expected.Sub(s.Trusted) > MaxSkew:
		s.Ahead = excursion{Peak: later(s.Ahead.Peak, expected.Add(resolution)), Ended: later(wall, s.Trusted)}
	}
	s.dropGaps(func(g gap) bool { return g.Counts <= s.Ran || !g.From.Before(wall) })
	if last := len(s.Gaps) - 1; last >= 0 && s.Gaps[last].To.After(wall) {
		s.Gaps = slices.Clone(s.Gaps)
		s.Gaps[last].To = wall
	}
	for _, g := range s.Gaps {
		wall = wall.Add(-g.length())
	}
	s.Trusted = later(s.Trusted, wall)
	if !s.isBehind() {
		s.revert(later(s.Wall, s.Trusted))
	}
}

func (s *state) dropGaps(match func(gap) bool) {
	if slices.ContainsFunc(s.Gaps, match) {
		s.Gaps = slices.DeleteFunc(slices.Clone(s.Gaps), match)
	}
}

// Options configures New.
type Options struct {
	Clock clock.Clock
	// Uptime returns monotonic time that goes on while the machine is suspended. nil: the monotonic readings of Clock.
	Uptime func() time.Duration
	// Boot identifies the boot that Uptime counts from; "" if unknown. Within one boot, a date that was corrected while
	// no server ran can be told from downtime.
	Boot string
	// Unverified reports whether the machine knows that its date may be behind, as MachineUnverified does; nil: never. If
	// a boot ends that way, locks do not count the time until the next start as downtime.
	Unverified func() bool
	// History is the last result of Clock.EncodeHistory, or nil.
	History []byte
	// Stored is the last result of Clock.Encode, from any machine. If it is missing or malformed, the later of the
	// machine's date and NotBefore is trusted.
	Stored    []byte
	NotBefore time.Time
	// Stepped is how far this process has seen the machine's date jump forward before New. In a cluster, the last leader
	// may have been behind by as much, so locks do not count that part of the time since Stored as downtime.
	Stepped time.Duration
}

// unverified must be called before the date is read, so that a date from before a correction never counts as verified.
func (o *Options) unverified() bool { return o.Unverified != nil && o.Unverified() }

// Clock follows the date of one store. Safe for concurrent use.
type Clock struct {
	o     Options
	start time.Time // with its monotonic reading

	mu     sync.Mutex
	state  state     // guarded by mu
	steady time.Time // see Reading; guarded by mu
}

// New returns a clock that goes on from o.Stored.
func New(o Options) *Clock {
	unverified := o.unverified()
	c := &Clock{o: o, start: o.Clock.Now()}
	wall := c.start.UTC().Round(0)
	if json.Unmarshal(o.Stored, &c.state) != nil || !c.state.valid() {
		c.state = state{Wall: wall, Trusted: later(wall, o.NotBefore)}
	}
	s, uptime := &c.state, c.uptimeAt(c.start)
	if json.Unmarshal(o.History, &s.history) != nil {
		s.history = history{}
	}
	sameBoot := o.Boot != "" && o.Boot == s.Boot && uptime >= s.Uptime
	if !s.isBehind() && !isUnset(s.Wall) { // else advance records the correction
		step, resolution := min(o.Stepped, wall.Sub(s.Wall)), startResolution
		switch {
		case sameBoot:
			step, resolution = wall.Sub(s.Wall.Add(uptime-s.Uptime)), Resolution
		case s.Unverified: // any part of the step may be a correction
			step = wall.Sub(s.Wall)
		default:
			s.confirm()
		}
		if step > resolution {
			s.correct(s.Wall, s.Wall.Add(step))
		}
	}
	s.advance(wall, 0, true)
	s.Boot, s.Uptime, c.steady = o.Boot, uptime, wall
	s.Unverified = unverified && (s.Unverified || !sameBoot)
	return c
}

func (c *Clock) uptimeAt(now time.Time) time.Duration {
	if c.o.Uptime == nil {
		return now.Sub(c.start)
	}
	return c.o.Uptime()
}

func (c *Clock) advanceLocked() {
	c.state.Unverified = c.state.Unverified && c.o.unverified()
	now := c.o.Clock.Now()
	uptime := c.uptimeAt(now)
	elapsed := max(0, uptime-c.state.Uptime)
	c.state.advance(now.UTC().Round(0), elapsed, false)
	c.steady, c.state.Uptime = later(c.steady.Add(elapsed), c.state.Trusted), uptime
	if latest := later(c.state.Wall, c.state.Trusted); c.steady.Sub(latest) > MaxSkew { // the date at the start was ahead
		c.steady = latest
	}
}

// Read returns the current reading.
func (c *Clock) Read() Reading {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceLocked()
	s := &c.state
	return Reading{
		Wall: s.Wall, Trusted: s.Trusted, Epoch: s.Epoch, Ran: s.Ran, Unverified: s.Unverified,
		steady: c.steady, gaps: s.Gaps, ahead: s.Ahead, corrections: s.Corrections,
	}
}

// Accept trusts the machine's date, and counts all downtime. The gaps of steps stay on probation: if the date is right
// now, then the stamps before them are too early.
func (c *Clock) Accept() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceLocked()
	s := &c.state
	if s.isBehind() {
		s.Ahead = excursion{Peak: later(s.Ahead.Peak, s.Trusted), Ended: s.Wall}
	}
	s.dropGaps(func(g gap) bool { return g.Downtime })
	s.Trusted, c.steady, s.Unverified = s.Wall, s.Wall, false
}

// Encode returns the current state, for Options.Stored. It fails only for a date after the year 9999.
func (c *Clock) Encode() ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceLocked()
	return json.Marshal(&c.state)
}

// DateOf returns the machine's date at which a state was encoded; zero if it is malformed.
func DateOf(encoded []byte) time.Time {
	var s state
	if json.Unmarshal(encoded, &s) != nil {
		return time.Time{}
	}
	return s.Wall
}

// EncodeHistory returns the corrections of the date for Options.History, or nil if there has never been one. Call it
// after Encode, and store both together. It fails as Encode does.
func (c *Clock) EncodeHistory() ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.Epoch == 0 {
		return nil, nil
	}
	return json.Marshal(&c.state.history)
}
