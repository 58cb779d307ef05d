package cluster

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

var (
	flagSeed  = flag.Uint64("seed", 1, "seed of the storm's failures")
	flagStorm = flag.Duration("storm", time.Duration(harness.Size(12, 25))*time.Second, "how long nodes fail; what has begun then is brought to its end")
)

// bearable is how long one call of a program may take while nodes fail, on a slow machine. It is far more than
// people are told, as the storm is about what gets lost.
const bearable = 60 * time.Second

// storm is a cluster whose nodes fail while programs work on other machines.
type storm struct {
	*network
	t     *testing.T
	rnd   *rand.Rand
	shell *netShell
	nodes []*machine
	token string
	began time.Time
	dirs  []string // where the clients have the files
	work  []*worker
	// checks are of what programs have in common, as worker.check is of what one has.
	checks []func(fresh string, home *machine)
	stop   chan struct{}
	done   sync.WaitGroup
	slow   atomic.Bool // programs take long pauses between steps
	oldDir string      // the one of dirs that an older version has mounted
}

// TestStorm: programs on two machines write, rename and lock, while one node after the other fails in every way
// that there is. None of them sees an error. In the end all is there that was acknowledged, once.
func TestStorm(t *testing.T) {
	t.Logf("go test -run TestStorm ./test/cluster -seed %d -storm %v", *flagSeed, *flagStorm)
	s := newStorm(t, 3)
	home := s.begin(3, "hot:2", "n1", "n2", "n3")
	client := s.machine()
	s.dirs = []string{s.mount(client, home), s.mount(s.machine(), home)}
	s.load()
	s.say("%d programs work", len(s.work))
	for end := time.Now().Add(*flagStorm); time.Now().Before(end); {
		s.fail()
	}
	s.end()

	home = s.check(client)
	home.drives(3)
	if out, failure := home.try("fsck", "--online"); failure != "" {
		t.Errorf("strake fsck --online: %s\n%s", failure, out)
	}
}

// newStorm makes machines that run the program, built with tags where there are any.
func newStorm(t *testing.T, nodes int, tags ...string) *storm {
	t.Helper()
	n := newNetwork(t, tags...)
	s := &storm{network: n, t: t, shell: newNetShell(t), rnd: rand.New(rand.NewPCG(*flagSeed, 0)), stop: make(chan struct{}), began: time.Now()}
	for range nodes {
		m := n.machine()
		m.config(door)
		s.nodes = append(s.nodes, m)
	}
	return s
}

// begin makes them a cluster in which some can be the home, and returns the one that is.
func (s *storm) begin(drives int, copies string, voters ...string) *machine {
	s.t.Helper()
	one := s.nodes[0]
	one.start()
	one.run("cluster", "init")
	for i, m := range s.nodes[1:] {
		m.join(one)
		if i == 1 && harness.InGroup() { // later nodes get no vote
			s.voters(3, s.nodes...)
			s.enterGroup(s.nodes[:3]...)
		}
	}
	one.drives(drives)
	one.setCopies(copies)
	if s.group == 0 {
		one.run(append([]string{"cluster", "voters"}, voters...)...)
	}
	home := s.voters(len(voters), s.nodes...)
	home.drives(drives)
	token, err := os.ReadFile(filepath.Join(one.data, "token"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.token = strings.TrimSpace(string(token))
	return home
}

// check compares what is there in the end with what the programs know, and returns the home.
func (s *storm) check(client *machine) *machine {
	s.t.Helper()
	home, _ := s.home(s.nodes...)
	fresh := s.mount(client, home)
	for _, w := range s.work {
		if w.check != nil {
			w.check(fresh, home)
		}
	}
	for _, check := range s.checks {
		check(fresh, home)
	}
	return home
}

func (s *storm) say(format string, args ...any) {
	s.t.Helper()
	s.t.Logf("%s  %s", time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// mount mounts the files on a machine, which learns from the home of the other nodes.
func (s *storm) mount(client, home *machine) string {
	s.t.Helper()
	dir := filepath.Join(s.t.TempDir(), "files")
	ctx, cancel := context.WithTimeout(s.t.Context(), bearable)
	defer cancel()
	mount := client.command(ctx, "mount", dir, "--data", client.data, "--server", "http://"+home.address+":7420", "--token", s.token)
	if out, err := mount.CombinedOutput(); err != nil {
		s.t.Fatalf("mount: %v\n%s", err, out)
	}
	s.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		_ = client.command(ctx, "umount", "--force", dir).Run()
		_ = exec.Command("umount", "-l", dir).Run()
	})
	return dir
}

// fail has one node fail, sometimes two, and brings them back.
func (s *storm) fail() {
	s.t.Helper()
	home, _ := s.home(s.nodes...)
	all := slices.Clone(s.nodes)
	s.rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if i := slices.Index(all, home); s.rnd.IntN(3) > 0 { // most of what can go wrong does when the home fails
		all[0], all[i] = all[i], all[0]
	}
	a, b := all[0], all[1]
	name := func(m *machine) string {
		if m == home {
			return m.host + ", the home,"
		}
		return m.host
	}
	for {
		switch s.rnd.IntN(9) {
		case 0, 1:
			s.say("%s is killed", name(a))
			a.kill()
			s.progress()
			a.start()
		case 2:
			late := time.Duration(s.rnd.IntN(8000)) * time.Millisecond
			s.say("%s freezes, and wakes after %v or later", name(a), late)
			s.signal(a, syscall.SIGSTOP)
			time.Sleep(late)
			s.progress()
			s.signal(a, syscall.SIGCONT)
		case 3:
			s.say("%s is cut off", name(a))
			s.link(a, "down")
			s.progress()
			s.link(a, "up")
		case 4:
			s.say("%s and %s do not reach each other", name(a), name(b))
			s.apart(a, b, true)
			time.Sleep(time.Duration(s.rnd.IntN(5000)) * time.Millisecond)
			s.progress()
			s.apart(a, b, false)
		case 5:
			s.say("%s is stopped", name(a))
			a.stop()
			s.progress()
			a.start()
		case 6:
			if a == home {
				a, b = b, a
			}
			s.say("the home moves to %s", a.host)
			home.run("cluster", "move", a.host)
		case 7:
			s.say("%s is killed, and %s while the first comes back", name(a), name(b))
			a.kill()
			s.progress()
			a.start()
			time.Sleep(time.Duration(s.rnd.IntN(1500)) * time.Millisecond)
			b.kill()
			s.progress()
			b.start()
		case 8:
			pause := time.Duration(s.rnd.IntN(4000)) * time.Millisecond
			s.say("%s is killed, and %s freezes for %v", name(a), name(b), pause)
			a.kill()
			s.signal(b, syscall.SIGSTOP)
			time.Sleep(pause)
			s.signal(b, syscall.SIGCONT)
			a.start()
		}
		s.progress()
		if s.rnd.IntN(4) > 0 {
			break
		}
		// The next failure comes before the node has caught up: the others may have to wait for that.
		home, _ = s.home(s.nodes...)
	}
	s.voters(3, s.nodes...).drives(3)
}

func (s *storm) signal(m *machine, sig syscall.Signal) {
	s.t.Helper()
	if err := m.server.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
	m.away = sig == syscall.SIGSTOP
}

func (s *storm) link(m *machine, state string) {
	s.t.Helper()
	s.shell.ip(s.bridge, "link set "+m.host+" "+state)
	m.away = state == "down"
}

// apart has two machines send each other's packets to nobody, or no longer.
func (s *storm) apart(a, b *machine, yes bool) {
	s.t.Helper()
	for _, m := range [][2]*machine{{a, b}, {b, a}} {
		if yes {
			s.shell.ip(m[0].ns, "neigh replace "+m[1].address+" lladdr 02:00:00:00:00:01 dev eth0 nud permanent")
		} else {
			s.shell.ip(m[0].ns, "neigh del "+m[1].address+" dev eth0")
		}
	}
}

// progress waits until each program has done something that began after now.
func (s *storm) progress() {
	s.t.Helper()
	from := make([]int64, len(s.work))
	for i, w := range s.work {
		from[i] = w.steps.Load()
	}
	begin := time.Now()
	s.until("all programs go on", func() string {
		s.alive()
		var waits []string
		for i, w := range s.work {
			if w.steps.Load() < from[i]+2 {
				waits = append(waits, w.name)
			}
		}
		return strings.Join(waits, ", ")
	})
	s.say("all programs went on after %v", time.Since(begin).Round(time.Millisecond))
}

// alive ends the test if a program saw what it must not see.
func (s *storm) alive() {
	s.t.Helper()
	if !slices.ContainsFunc(s.work, func(w *worker) bool { return w.failure.Load() != nil }) {
		return
	}
	time.Sleep(time.Second) // the failure of one may be the cause of another's that was noted first
	for _, w := range s.work {
		if err := w.failure.Load(); err != nil {
			s.t.Errorf("%s, step %d: %v", w.name, w.steps.Load()+1, *err)
		}
	}
	s.t.FailNow()
}

// end lets the programs finish what they do.
func (s *storm) end() {
	s.t.Helper()
	close(s.stop)
	ended := make(chan struct{})
	go func() { s.done.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(bearable):
		s.t.Fatal("programs do not end")
	}
	s.alive()
	for _, w := range s.work {
		s.say("%s: %d steps, the longest took %v", w.name, w.steps.Load(), time.Duration(w.longest.Load()).Round(time.Millisecond))
	}
}
