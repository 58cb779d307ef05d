package age

import (
	"testing"
	"time"
)

// lock begins a period. The result reports whether it still lasts.
func (m *machine) lock(length time.Duration) func() bool {
	until := m.Read().Start().Add(length)
	p := m.Read().Begin(length, until)
	return func() bool { return m.Read().Earliest().Before(m.Read().End(until, p)) }
}

// A lock has exactly the expected time left once the right date is accepted, whether the server then runs or is off.
func TestPeriods(t *testing.T) {
	const week = 7 * day
	type story = func(*machine)
	nothing := func(*machine) {}
	step := func(d time.Duration) story { return func(m *machine) { m.step(d) } }
	restart := func(d time.Duration) story { return func(m *machine) { m.restart(d) } }
	bornUnset := func(m *machine) { m.date.Advance(-60 * year); m.boot(nil) }
	bootUnverified := func(m *machine) { m.unverified = true; m.restart(0) }
	bootVerified := func(m *machine, d time.Duration) {
		stored, _ := m.Encode()
		m.unverified = false
		m.date.Advance(d)
		m.boot(stored)
	}
	for _, c := range []struct {
		name          string
		before, after story
		left          time.Duration
		needsToRun    bool // downtime does not end it
	}{
		{name: "right", before: nothing, after: restart(2 * day), left: 5 * day},
		{name: "corrected before", before: step(10 * day), after: nothing, left: week},
		{name: "corrected by years before", before: step(3 * year), after: nothing, left: week},
		{name: "off for years before", before: restart(3 * year), after: nothing, left: week},
		{name: "corrected after", before: nothing, after: func(m *machine) { m.run(day); m.step(10 * day) }, left: 6 * day},
		{name: "corrected twice", before: nothing, after: func(m *machine) { m.step(10 * day); m.step(20 * day) }, left: week},
		{name: "corrected in the next run", before: nothing, after: func(m *machine) { m.restart(0); m.step(10 * day); m.restart(0) }, left: week},
		{name: "1970", before: restart(-60 * year), after: step(60*year + 10*day), left: week},
		{name: "1970, corrected while stopped", before: restart(-60 * year), after: restart(60*year + 10*day), left: week},
		{name: "created in 1970", before: bornUnset, after: step(60 * year), left: week},
		{name: "created in 1970, corrected while stopped", before: bornUnset, after: restart(60 * year), left: week},
		{name: "correction lost at a reboot", before: nothing, after: func(m *machine) { m.step(10 * day); m.restart(-10 * day); m.step(10 * day) }, left: week},
		{name: "later nights count", before: step(day), after: func(m *machine) { m.restart(0); m.step(2 * day) }, left: 5 * day},
		{name: "ahead and back", before: nothing, after: func(m *machine) { m.step(9 * year); m.restart(-9 * year) }, left: week},
		{name: "ahead, accepted and back", before: nothing, after: func(m *machine) { m.step(9 * year); m.Accept(); m.step(-9 * year) }, left: week},
		{name: "begun while ahead", before: step(9 * year), after: step(-9 * year), left: week, needsToRun: true},
		{name: "begun after a start that was ahead", before: restart(9 * year), after: step(-9 * year), left: 9*year + week},
		{name: "corrected while stopped, in one boot", before: func(m *machine) { m.bootID = "a"; m.restart(0) }, left: 5 * day, after: func(m *machine) {
			stored, _ := m.Encode()
			m.up += 2 * day
			m.date.Advance(12 * day)
			m.boot(stored)
			m.bootID = ""
		}},
		{name: "unverified until a reboot", before: bootUnverified, after: func(m *machine) { m.run(day); bootVerified(m, 10*day) }, left: 6 * day},
		{name: "unverified for several boots", before: bootUnverified, after: func(m *machine) { m.restart(time.Hour); m.restart(0); bootVerified(m, 3*year) }, left: week},
		{name: "partly corrected, and unverified", before: bootUnverified, after: func(m *machine) { m.step(day); bootVerified(m, 10*day) }, left: week},
		{name: "verified by a time server", before: bootUnverified, after: func(m *machine) { m.unverified = false; m.restart(2 * day) }, left: 5 * day},
		{name: "verified by a person", before: bootUnverified, after: func(m *machine) { m.Accept(); bootVerified(m, 2*day) }, left: 5 * day},
		{name: "verified earlier in the boot", before: func(m *machine) { m.bootID = "a"; m.restart(0); bootUnverified(m) }, left: 5 * day, after: func(m *machine) {
			m.bootID = ""
			bootVerified(m, 2*day)
		}},
		{name: "the next leader has the right date", before: nothing, left: week, after: func(m *machine) {
			o := m.o
			o.Stored, _ = m.Encode()
			o.Stepped = 10 * day
			m.date.Advance(o.Stepped)
			m.Clock = New(o)
		}},
	} {
		for _, off := range []bool{false, !c.needsToRun} {
			m := newMachine(nil)
			c.before(m)
			locked := m.lock(week)
			c.after(m)
			pass := m.run
			if off {
				pass = func(d time.Duration) { m.restart(d); m.Accept() }
			}
			m.Accept()
			if pass(c.left - time.Second); !locked() {
				t.Errorf("%s (off: %v): the lock ends early", c.name, off)
			}
			if pass(time.Second); locked() {
				t.Errorf("%s (off: %v): the lock ends late", c.name, off)
			}
		}
	}
}

func TestEndedLockDoesNotComeBack(t *testing.T) {
	m := newMachine(nil)
	locked := m.lock(day)
	m.restart(2 * day)
	m.Accept()
	if m.step(year); locked() {
		t.Error("a jump has locked it again")
	}
}

// Every morning the machine boots with the date of its shutdown, and locks a file before the date is corrected.
func TestPeriodsOutlastManyCorrections(t *testing.T) {
	const days = 3 * maxCorrections
	m := newMachine(nil)
	var locks []func() bool
	for today := range 2 * days {
		m.restart(0)
		locks = append(locks, m.lock(days*day))
		m.step(16 * time.Hour)
		m.Accept()
		for begun, locked := range locks {
			if want := today-begun < days; locked() != want {
				t.Fatalf("on day %d, the lock of day %d lasts: %v", today, begun, !want)
			}
		}
		m.run(8 * time.Hour)
	}
	if n := len(m.Read().corrections); n > maxCorrections {
		t.Errorf("%d corrections are stored", n)
	}
}

func TestStartIncludesDowntime(t *testing.T) {
	m := newMachine(nil)
	m.restart(200 * day)
	if got := m.Read().Start(); !got.Equal(m.date.Now()) {
		t.Errorf("on %v, a lock begins on %v", m.date.Now(), got)
	}
}
