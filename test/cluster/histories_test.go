package cluster

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

var (
	flagHistories = flag.Duration("histories", time.Duration(harness.Size(10, 15))*time.Second, "how long nodes fail in TestHistories")
	// The kernel ignores a new size if it hears of another change while it asks for that. Then a read ends where the file
	// did before, though others had closed it longer.
	flagStrict = flag.Bool("strict", false, "in TestHistories, who reads a file must see all that was appended before; in TestShards, a third node is lost")
)

// longHistories takes the place of -histories where STRAKE_LONG is set.
const longHistories = 30 * time.Minute

// chronicle is what clients on all nodes, and beside them, were told while nodes failed.
type chronicle struct {
	*storm
	seats    []*seat
	visitors []*visitor
	scene    atomic.Pointer[scene]
	scenes   []*scene
	clocks   bool // those of the nodes can jump
	ending   atomic.Bool
	work     sync.WaitGroup
	mu       sync.Mutex
	errs     []error // guarded by mu
}

// scene is a directory that all clients work in for a while: short histories are soon explained.
type scene struct {
	name                           string
	names, cell, log, flock, fcntl *history
	object                         *history // only visitors use it
	made                           atomic.Int64
}

// file is the mode of a new file, by which it is known.
func (s *scene) file() uint16 { return uint16(s.made.Add(1)) }

func (s *scene) all() []*history {
	return []*history{s.names, s.cell, s.log, s.flock, s.fcntl, s.object}
}

// TestHistories: clients on all nodes, and beside them, use the same few names, files and locks, while nodes are killed, freeze
// and wake late, are cut off one way or both, have full disks and wrong clocks. There must be one order of all calls that
// explains what each client was told: so nothing that was acknowledged is lost or happens twice, and nobody writes
// under a lock that he has lost. A client gets no error, unless the others had not heard of its mount meanwhile.
// Visitors at all other doors of all nodes take part in the same histories.
func TestHistories(t *testing.T) {
	var tags []string
	if os.Getenv("STRAKE_LONG") != "" {
		tags = []string{"wrongclock"}
		*flagHistories = max(*flagHistories, longHistories)
	}
	t.Logf("go test -run TestHistories ./test/cluster -seed %d -histories %v", *flagSeed, *flagHistories)
	defer unix.Umask(unix.Umask(0))
	c := &chronicle{storm: newStorm(t, 3, tags...), clocks: len(tags) > 0}
	for _, m := range c.nodes {
		m.config(localDoors)
		mounted(t, m.data, "mode=0700,size=400m")
	}
	home := c.begin(3, "hot:2", "n1", "n2", "n3")
	for _, m := range append(slices.Clone(c.nodes), c.machine(), c.machine()) {
		c.sit(m, home)
	}
	c.next()
	for _, s := range c.seats {
		for kind := range clients {
			c.work.Go(func() { s.work(kind) })
		}
	}
	c.visit()
	c.served()
	c.lateWriter()
	for end := time.Now().Add(*flagHistories); time.Now().Before(end); {
		c.next()
		c.harm()
	}
	c.served()
	c.finish()
	c.explain()
	home, _ = c.home(c.nodes...)
	if out, failure := home.try("fsck", "--online"); failure != "" {
		t.Errorf("strake fsck --online: %s\n%s", failure, out)
	}
}

func (c *chronicle) now() time.Duration { return time.Since(c.began) }
func (c *chronicle) over() bool         { return c.ending.Load() }

func (c *chronicle) say(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("%9.3f  %s", c.now().Seconds(), fmt.Sprintf(format, args...))
}

// wrong notes that a client saw what it must not see.
func (c *chronicle) wrong(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.errs = append(c.errs, err)
}

func (c *chronicle) alive() {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, err := range c.errs {
		c.t.Error(err)
	}
	if len(c.errs) > 0 {
		c.t.FailNow()
	}
}

// next gives the clients a new directory, which a mount makes that always reaches a server.
func (c *chronicle) next() {
	c.t.Helper()
	name, first := fmt.Sprintf("scene%d", len(c.scenes)), "0.00000 "
	s := &scene{
		name: name, names: &history{what: "names", first: noNames()}, cell: &history{what: "cell", first: first}, log: &history{what: "log"},
		flock: &history{what: "flock", first: unlocked(first)}, fcntl: &history{what: "fcntl", first: unlocked(first)},
		object: &history{what: "object", first: first},
	}
	dir := filepath.Join(c.seats[len(c.seats)-1].dir, name)
	if err := os.MkdirAll(filepath.Join(dir, "names"), 0o700); err != nil {
		c.t.Fatal(err)
	}
	for _, file := range []string{"cell", "log", "flock", "fcntl", "object"} {
		text := first
		if file == "log" {
			text = ""
		}
		if err := create(filepath.Join(dir, file), []byte(text)); err != nil {
			c.t.Fatal(err)
		}
	}
	disks := filepath.Join(filepath.Dir(dir), ".nbd")
	if err := errors.Join(os.MkdirAll(disks, 0o700), os.Link(filepath.Join(dir, "cell"), filepath.Join(disks, name))); err != nil {
		c.t.Fatal(err)
	}
	c.scenes = append(c.scenes, s)
	c.scene.Store(s)
}

// progress waits until every client that reaches the others has done something that began after now.
func (c *chronicle) progress() {
	c.t.Helper()
	type place struct {
		s    *seat
		kind int
	}
	from := map[place]int64{}
	for _, s := range c.seats {
		for kind := range clients {
			if len(s.silences(c.now())) == 0 {
				from[place{s, kind}] = s.steps[kind].Load()
			}
		}
	}
	begin := time.Now()
	c.until("all clients go on", func() string {
		c.alive()
		var waits []string
		for p, n := range from {
			if p.s.steps[p.kind].Load() < n+2 {
				waits = append(waits, fmt.Sprintf("%s at c%d", clients[p.kind].name, p.s.number))
			}
		}
		return strings.Join(waits, ", ")
	})
	c.say("the clients went on after %v", time.Since(begin).Round(time.Millisecond))
}

// lateWriter freezes a mount while a client there has a lock, until another has it. What the first writes then must
// not be there.
func (c *chronicle) lateWriter() {
	c.t.Helper()
	s := c.seats[c.rnd.IntN(len(c.nodes))]
	g := &grip{held: make(chan struct{}), free: make(chan struct{})}
	s.grip.Store(g)
	select {
	case <-g.held:
	case <-time.After(bearable):
		c.alive()
		c.t.Fatalf("no client at c%d gets a lock", s.number)
	}
	c.say("the mount c%d freezes with a lock", s.number)
	s.freeze(true)
	c.progress() // all others get the lock
	close(g.free)
	time.Sleep(time.Duration(c.rnd.IntN(200)) * time.Millisecond)
	c.say("c%d wakes", s.number)
	s.freeze(false)
	c.progress()
}

func (s *seat) freeze(yes bool) {
	sig := syscall.SIGCONT
	if yes {
		sig = syscall.SIGSTOP
		s.hush(true)
	} else {
		defer s.hush(false)
	}
	if err := s.mount.Process.Signal(sig); err != nil {
		s.c.t.Fatal(err)
	}
}

// harm has something fail, and mends it.
func (c *chronicle) harm() {
	c.t.Helper()
	home, _ := c.home(c.nodes...)
	i := c.rnd.IntN(len(c.nodes))
	if c.rnd.IntN(3) > 0 {
		i = slices.Index(c.nodes, home)
	}
	m, s := c.nodes[i], c.seats[i]
	name := m.host
	if m == home {
		name += ", the home,"
	}
	kinds := 8
	if !c.clocks {
		kinds--
	}
	switch c.rnd.IntN(kinds) {
	case 0:
		c.say("%s is killed", name)
		m.kill()
		c.progress()
		m.start()
	case 1:
		late := time.Duration(c.rnd.IntN(8000)) * time.Millisecond
		c.say("%s freezes, and wakes after %v or later", name, late)
		c.signal(m, syscall.SIGSTOP)
		time.Sleep(late)
		c.progress()
		c.signal(m, syscall.SIGCONT)
	case 2:
		c.say("%s is cut off", name)
		s.hush(true)
		c.link(m, "down")
		c.progress()
		c.link(m, "up")
		s.hush(false)
	case 3, 4:
		heard := c.rnd.IntN(2) == 0
		c.say("%s is cut off one way: it is heard: %v", name, heard)
		s.hush(true)
		m.away = true
		c.deaf(m, heard, true)
		c.progress()
		c.deaf(m, heard, false)
		m.away = false
		s.hush(false)
	case 5:
		c.say("the disk of %s is full", name)
		empty := m.fill()
		c.progress()
		empty()
	case 6:
		late := time.Duration(c.rnd.IntN(12000)) * time.Millisecond
		c.say("the mount c%d freezes for %v", s.number, late)
		s.freeze(true)
		time.Sleep(late)
		s.freeze(false)
	case 7:
		jump := time.Duration(c.rnd.IntN(7200)-3600) * time.Second
		c.say("the clock of %s jumps by %v", name, jump)
		m.clock(jump)
		c.progress()
		if c.rnd.IntN(2) == 0 {
			m.clock(0)
		}
	}
	c.progress()
	c.voters(3, c.nodes...).drives(3)
}

// deaf has a machine hear the others no more, or not be heard by them, or ends that.
func (c *chronicle) deaf(m *machine, heard, yes bool) {
	c.t.Helper()
	others := slices.Clone(c.bystanders)
	for _, s := range c.seats {
		if s.machine != m {
			others = append(others, s.machine)
		}
	}
	for _, other := range others {
		from, to := other, m
		if !heard {
			from, to = m, other
		}
		if yes {
			c.shell.ip(from.ns, "neigh replace "+to.address+" lladdr 02:00:00:00:00:01 dev eth0 nud permanent")
		} else {
			c.shell.ip(from.ns, "neigh del "+to.address+" dev eth0")
		}
	}
}

// fill leaves a node no room on its disk, until empty is called.
func (m *machine) fill() (empty func()) {
	m.t.Helper()
	name := filepath.Join(m.data, "full")
	f, err := os.Create(name)
	if err != nil {
		m.t.Fatal(err)
	}
	defer f.Close()
	for err == nil {
		_, err = f.Write(make([]byte, 1<<20)) // a part of the last one, too
	}
	if !errors.Is(err, syscall.ENOSPC) {
		m.t.Fatal(err)
	}
	return func() {
		if err := os.Remove(name); err != nil {
			m.t.Error(err)
		}
	}
}

// finish ends the clients, and notes what a new mount shows.
func (c *chronicle) finish() {
	c.t.Helper()
	c.ending.Store(true)
	ended := make(chan struct{})
	go func() { c.work.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(bearable):
		c.alive()
		c.t.Fatal("clients do not end")
	}
	c.alive()
	for _, m := range c.nodes {
		if out, err := exec.Command("pgrep", "-P", strconv.Itoa(m.server.Pid())).Output(); err == nil {
			c.t.Errorf("the server of %s left processes behind: %s", m.host, strings.Fields(string(out)))
		}
	}
	home, _ := c.home(c.nodes...)
	last := &client{seat: c.sit(c.seats[len(c.seats)-1].machine, home), own: map[int]time.Duration{}}
	for _, s := range c.scenes {
		last.at = s
		if err := last.look(); err != nil {
			c.t.Error(err)
		}
	}
}

// explain checks all histories.
func (c *chronicle) explain() {
	c.t.Helper()
	begin, events, open := time.Now(), 0, []string(nil)
	for _, s := range c.scenes {
		for _, h := range s.all() {
			c.settle(s, h)
			events += len(h.list)
			switch story, result := h.explain(); result {
			case porcupine.Illegal:
				c.t.Errorf("%s of %s: no order of the calls explains what the clients were told:\n%s", h.what, s.name, story)
			case porcupine.Unknown:
				open = append(open, fmt.Sprintf("%s of %s, %d calls", h.what, s.name, len(h.list)))
			}
		}
	}
	c.say("%d calls in %d directories; to explain them took %v, which is too short for %v", events, len(c.scenes), time.Since(begin).Round(time.Millisecond), open)
}

// settle notes what a mount may have lost that the server did not hear of: its locks, and what it had not synced.
func (c *chronicle) settle(s *scene, h *history) {
	for i, e := range h.list {
		if !e.soft || e.unsure {
			continue
		}
		for _, quiet := range c.seats[e.who].silences(e.to) {
			h.list[i].unsure = h.list[i].unsure || !slices.ContainsFunc(h.list, func(later event) bool {
				_, reads := later.act.(got)
				return later.who == e.who && !later.soft && !later.unsure && !reads && later.from >= e.to && later.to <= quiet.from
			})
		}
	}
	switch h {
	case s.log:
		h.appended()
	case s.flock, s.fcntl:
		c.lost(h)
	}
}

// lost notes when mounts may have lost their locks.
func (c *chronicle) lost(h *history) {
	for _, s := range c.seats {
		for _, quiet := range s.silences(0) {
			h.silent(s.number, quiet)
		}
	}
}

// silent notes what may have become of the locks of a mount in a silence, and of those that it had asked for.
func (h *history) silent(who int, quiet silence) {
	nobody := who + 'a' - 'A'
	for _, e := range h.list {
		if a, ok := e.act.(took); ok && e.who == who && e.from <= quiet.to && quiet.from <= e.to {
			h.add(event{who: who, from: e.from, to: e.to, act: unheard{who: nobody, from: a.from, to: a.to}})
			h.add(event{who: who, from: e.from, to: e.to, act: gave{nobody, true}})
		}
	}
	h.add(event{who: who, from: quiet.from, to: quiet.to, act: gave{who, true}, unsure: true})
}

// TestSilentWaiter: a call may get its lock twice, if its mount was silent between. It must not return while another has that.
func TestSilentWaiter(t *testing.T) {
	for returns, want := range map[time.Duration]porcupine.CheckResult{17: porcupine.Ok, 14: porcupine.Illegal} {
		h := &history{first: unlocked(""), list: []event{
			{who: 0, from: 0, to: returns, act: took{0, 0, lockParts, false}},
			{who: 1, from: 2, to: 3, act: took{1, 0, lockParts, true}},
			{who: 1, from: 4, to: 12, act: took{1, 0, lockParts, false}},
			{who: 1, from: 15, to: 16, act: gave{1, false}},
			{who: 0, from: 18, to: 19, act: changed{0, "text"}},
		}}
		h.silent(0, silence{1, 13})
		if story, got := h.explain(); got != want {
			t.Errorf("a call that returns at %d is %v:\n%s", returns, got, story)
		}
	}
}
