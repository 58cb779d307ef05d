package age

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

const day, year = 24 * time.Hour, 365 * 24 * time.Hour

// machine has a date that can be set, and an uptime that cannot.
type machine struct {
	*Clock
	date   *clocktest.Manual
	up     time.Duration
	bootID string
	// unverified is set while it has neither a clock battery nor a time server.
	unverified bool
}

func newMachine(stored []byte) *machine {
	m := &machine{date: clocktest.NewManual(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))}
	m.boot(stored)
	return m
}

func (m *machine) boot(stored []byte) {
	var history []byte
	if m.Clock != nil {
		history, _ = m.EncodeHistory()
	}
	m.Clock = New(Options{
		Clock: m.date, Uptime: func() time.Duration { return m.up }, Stored: stored, History: history, Boot: m.bootID,
		Unverified: func() bool { return m.unverified },
	})
}

func (m *machine) run(d time.Duration) { m.up += d; m.step(d) }

func (m *machine) step(d time.Duration) { m.date.Advance(d); m.Read() }

func (m *machine) restart(step time.Duration) {
	stored, _ := m.Encode()
	m.date.Advance(step)
	m.boot(stored)
}

func TestAges(t *testing.T) {
	for _, c := range []struct {
		name  string
		wrong time.Duration // the step before the stamp
		then  func(*machine)
		age   time.Duration
		doubt Doubt
	}{
		{"running or suspended", 0, func(m *machine) { m.run(year) }, year, NoDoubt},
		{"ahead", 0, func(m *machine) { m.run(day); m.step(year); m.run(day) }, 2 * day, Stepped},
		{"ahead, and restarted", 0, func(m *machine) { m.step(year); m.restart(0); m.run(day) }, day, Stepped},
		{"ahead, and back", 0, func(m *machine) { m.run(day); m.step(year); m.step(-year) }, day, NoDoubt},
		{"ahead for good", 0, func(m *machine) { m.step(year); m.run(90 * day) }, year + 90*day, NoDoubt},
		{"behind", 0, func(m *machine) { m.restart(-year) }, -year, Behind},
		{"behind, and accepted", 0, func(m *machine) { m.step(-year); m.Accept(); m.run(day) }, day, NoDoubt},
		{"stamped while ahead", year, func(m *machine) { m.restart(-year); m.run(day) }, day, NoDoubt},
		{"stamped while behind", -year, func(m *machine) { m.step(year); m.Accept(); m.run(day) }, day, NoDoubt},
		{"stamped while behind, and restarted", -20 * day, func(m *machine) { m.restart(20 * day); m.run(29 * day) }, 29 * day, NoDoubt},
		{"off for a night", 0, func(m *machine) { m.restart(16 * time.Hour); m.run(8 * time.Hour) }, day, NoDoubt},
		{"off for a year", 0, func(m *machine) { m.restart(year); m.run(day) }, day, Downtime},
		{"off for a year, and accepted", 0, func(m *machine) { m.restart(year); m.Accept() }, year, NoDoubt},
	} {
		m := newMachine(nil)
		m.step(c.wrong)
		stamp := m.date.Now()
		c.then(m)
		if r := m.Read(); r.Since(stamp) != c.age || r.Doubt() != c.doubt {
			t.Errorf("%s: age %v and doubt %d, want %v and %d", c.name, r.Since(stamp), r.Doubt(), c.age, c.doubt)
		}
	}
}

// Whatever the date does, nothing looks older than it is before a probation has ended.
func TestNothingAgesEarly(t *testing.T) {
	for seed := range uint64(500) {
		rnd, m := rand.New(rand.NewPCG(seed, 0)), newMachine(nil)
		begun, made := m.date.Now(), map[time.Time]time.Duration{}
		for range 30 {
			made[m.date.Now()] = m.up
			[]func(time.Duration){m.step, m.restart}[rnd.IntN(2)](time.Duration(rnd.IntN(7)-3) * year)
			m.run(time.Duration(rnd.IntN(48)) * time.Hour)
			r := m.Read()
			if want := begun.Add(m.up); !r.Trusted.Equal(want) {
				t.Fatalf("seed %d: %v is trusted, and it is %v", seed, r.Trusted, want)
			}
			for stamp, at := range made {
				if is := m.up - at; r.Since(stamp) > is || !stamp.After(r.Cutoff(is+1)) {
					t.Fatalf("seed %d: %v is %v old, but Since is %v and Cutoff %v", seed, stamp, is, r.Since(stamp), r.Cutoff(is+1))
				}
			}
		}
	}
}

func FuzzStored(f *testing.F) {
	m := newMachine(nil)
	m.step(year)
	stored, _ := m.Encode()
	f.Add(stored)
	f.Fuzz(func(t *testing.T, stored []byte) {
		if r := newMachine(stored).Read(); r.Cutoff(day).After(r.Wall.Add(-day)) {
			t.Errorf("at %v, the cutoff for a day is %v", r.Wall, r.Cutoff(day))
		}
	})
}
