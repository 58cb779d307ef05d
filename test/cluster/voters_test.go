package cluster

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// door has a server answer clients on other machines.
const door = `
[rest]
listen = "0.0.0.0:7420"
[s3]
listen = "off"
[nfs]
listen = "off"
[webdav]
listen = "off"
`

// home is the machine that says it is the home, and what it says of the cluster.
func (n *network) home(machines ...*machine) (*machine, api.Cluster) {
	n.t.Helper()
	return n.leaderOf(n.group, machines...)
}

// leaderOf is home for any group.
func (n *network) leaderOf(group int, machines ...*machine) (home *machine, c api.Cluster) {
	n.t.Helper()
	n.until("there is a home", func() string {
		var why []string
		for _, m := range machines {
			if m.server == nil || m.away {
				continue
			}
			var err error
			if c, err = get[api.Cluster](m.in(group), "/v1/cluster"); err != nil || c.Outage != nil {
				why = append(why, fmt.Sprintf("%v %+v", err, c.Outage))
				continue
			}
			for _, v := range c.Nodes {
				if v.Leader && v.Name == m.host {
					home = m
					return ""
				}
			}
		}
		return "no machine says so: " + strings.Join(why, "; ")
	})
	return home, c
}

// voters waits until so many nodes keep the metadata.
func (n *network) voters(want int, machines ...*machine) *machine {
	n.t.Helper()
	var home *machine
	n.until(fmt.Sprintf("%d nodes keep the metadata", want), func() string {
		h, c := n.home(machines...)
		home = h
		votes := 0
		for _, v := range c.Nodes {
			if v.Voter && v.State == api.NodeOnline {
				votes++
			}
		}
		if votes == want {
			return ""
		}
		return fmt.Sprintf("%+v", c.Nodes)
	})
	return home
}

// mount mounts the files on a machine, which learns from the home who else can be it. first is the machine
// that made the store.
func (m *machine) mount(home, first *machine, more ...string) (dir string) {
	m.t.Helper()
	token, err := os.ReadFile(filepath.Join(first.data, "token"))
	if err != nil {
		m.t.Fatal(err)
	}
	dir = filepath.Join(m.t.TempDir(), "files")
	mount := m.command(m.t.Context(), append([]string{"mount", dir, "--data", dir + ".data", "--server", "http://" + home.address + ":7420", "--token", strings.TrimSpace(string(token))}, more...)...)
	if out, err := mount.CombinedOutput(); err != nil {
		m.t.Fatalf("mount: %v\n%s", err, out)
	}
	m.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		_ = m.command(ctx, "umount", "--force", dir).Run()
		_ = exec.Command("umount", "-l", dir).Run()
	})
	return dir
}

// TestHomeMoves: three nodes keep the metadata, and a fourth machine has the files mounted. Whichever node
// dies, what was acknowledged is there, once, and the client goes on without an error.
func TestHomeMoves(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	client := n.machine()
	one := all[0]
	for _, m := range all {
		m.config(door)
	}
	one.start()
	before := n.file(3 << 20)
	one.run("put", before, "/before")
	one.run("cluster", "init")
	one.refused("name three nodes", "cluster", "voters", "n1")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.refused("name three nodes", "cluster", "voters", "n1", "n2")
	one.refused("is named twice", "cluster", "voters", "n2", "n3", "n2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	home.holds("/before", before)
	home.drives(3)
	home.whole()

	dir := client.mount(home, one)
	w := newAppender(t, filepath.Join(dir, "log"))
	signal := func(s syscall.Signal) func(*machine) {
		return func(m *machine) {
			if err := m.server.Signal(s); err != nil {
				t.Fatal(err)
			}
		}
	}
	link := func(state string) func(*machine) {
		return func(m *machine) { n.bridge.IP("link set " + m.host + " " + state) }
	}
	for _, way := range []struct {
		what       string
		gone, back func(*machine)
	}{
		{"is killed", (*machine).kill, (*machine).start},
		{"freezes, and wakes late", signal(syscall.SIGSTOP), signal(syscall.SIGCONT)},
		{"is cut off", link("down"), link("up")},
		{"is stopped", (*machine).stop, (*machine).start},
	} {
		w.reach(20)
		home, _ = n.home(all...)
		t.Logf("after record %d %s %s", w.done(), home.host, way.what)
		w.longest.Store(0)
		way.gone(home)
		home.away = true
		w.reach(20)
		t.Logf("the pause was %v", time.Duration(w.longest.Load()))
		way.back(home)
		home.away = false
		n.voters(3, all...)
	}
	w.end()
	home, _ = n.home(all...)
	home.holds("/before", before)
	w.check(home.run("cat", "/log"))

	home.run("cluster", "move", map[bool]string{true: "n2", false: "n1"}[home.host == "n1"])
	n.until("the home has moved", func() string {
		if h, _ := n.home(all...); h == home {
			return h.host
		}
		return ""
	})
}

// TestOthersVote: a mount follows the home to a node that joined after it was made.
func TestOthersVote(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine(), n.machine()}
	client := n.machine()
	one, four := all[0], all[3]
	for _, m := range all {
		m.config(door)
	}
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all[:3]...)
	w := newAppender(t, filepath.Join(client.mount(home, one), "log"))
	four.join(home)
	home.drives(4)
	followers := slices.DeleteFunc(slices.Clone(all[:3]), func(m *machine) bool { return m == home })
	kept, replaced := followers[0].host, followers[1].host
	home.run("cluster", "voters", home.host, kept, "n4")
	home.until("any node may fail", func() string {
		v, code := home.check()
		if code != "" {
			return fmt.Sprintf("%s %+v", code, v.Findings)
		}
		if !home.on("n4").Voter {
			t.Fatal("the check says that all is safe, and n4 does not have the metadata yet")
		}
		return ""
	})
	n.until("n4 has the metadata, and "+replaced+" has not", func() string {
		_, c := n.home(all...)
		for _, v := range c.Nodes {
			if v.Voter != (v.Name != replaced) {
				return fmt.Sprintf("%+v", c.Nodes)
			}
		}
		return ""
	})
	w.reach(1)
	home.run("cluster", "move", "n4")
	n.until("n4 is the home", func() string {
		if h, _ := n.home(all...); h != four {
			return h.host
		}
		return ""
	})
	// The old nodes forward the mount, so its progress alone does not show that it has learned of n4.
	n.until("the mount has dialed n4", func() string {
		out, err := client.outside(t.Context(), "ss", "-Htan").CombinedOutput()
		if !strings.Contains(string(out), four.address+":7420") {
			return fmt.Sprint(string(out), err)
		}
		return ""
	})
	w.reach(20)
	w.end()
	w.check(four.run("cat", "/log"))
}

// TestMostAreLost: two of three nodes are gone for good, and the third goes on with what it has.
func TestMostAreLost(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	home, _ := n.home(all...)
	file := n.file(2 << 20)
	home.run("put", file, "/file")
	home.whole()

	// A commit needs only one follower, so the survivor may lack the file. Once the other follower is dead, any durable
	// change proves that the survivor has the log up to it.
	followers := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == home })
	survivor, other := followers[0], followers[1]
	other.kill()
	home.run("put", n.file(100), "/proof") // its bytes are in the log
	home.kill()
	survivor.stop()
	if text := survivor.run("cluster", "recover"); !strings.Contains(text, "node "+survivor.host+" has term") {
		t.Error(text)
	}
	survivor.run("cluster", "recover", "--alone")
	survivor.start()
	if h, c := n.home(survivor); h != survivor || len(c.Nodes) != 3+len(n.bystanders) {
		t.Errorf("%+v", c)
	}
	survivor.holds("/file", file)
	survivor.setCopies("hot:1") // there is one drive
	survivor.run("put", file, "/more")
	for _, lost := range []*machine{home, other} {
		survivor.run("cluster", "remove", lost.host)
	}
	for _, d := range told[api.Drives](survivor, "drive", "list").Drives {
		if strings.HasPrefix(d.Location, other.host+":") && (d.State != "retired" || d.Error != "") {
			t.Errorf("drive %s of a removed node is %s: %s", d.Name, d.State, d.Error)
		}
	}
	survivor.holds("/more", file)
}

// TestLeaderWithoutPort: a voter leads although another program has the port of its door, or its certificate is missing.
// Status says so.
func TestLeaderWithoutPort(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	if n.group != 0 {
		t.Skip("only group 0 has doors")
	}
	first, _ := n.home(all...)
	followers := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == first })
	next, broken := followers[0], followers[1]
	next.stop()
	var taken net.Listener
	if err := next.ns.Do(func() (err error) { taken, err = net.Listen("tcp", ":7420"); return err }); err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	next.start()
	n.voters(3, all...)
	first.run("cluster", "move", next.host)
	n.home(next)
	token := told[api.Token](first, "token", "create", "test", "--role", "admin").Secret
	first.prints(next.host, "cluster", "status", "--server", "http://"+first.address+":7420", "--token", token) // only the leader's door answers
	first.prints("another program has it", "status")

	broken.stop()
	broken.config(strings.Replace(door, "[s3]", "tls_cert = \"/missing\"\ntls_key = \"/missing\"\n[s3]", 1))
	broken.start()
	n.voters(3, all...)
	next.prints(broken.host+" lacks files that it needs as the leader: rest.tls_cert", "cluster", "check")
	next.run("cluster", "move", broken.host)
	n.home(broken)
	first.prints(broken.host+" cannot use a setting: rest.tls_cert", "status")
	first.run("put", n.file(2<<20), "/file")
	first.refused("speaks HTTPS only", "status", "--server", "http://"+broken.address+":7420", "--token", token) // open, but never in the clear
	n.home(broken)
}

// appender appends numbered lines to a file, each durable before the next.
type appender struct {
	t       *testing.T
	count   chan int
	now     int
	stop    chan struct{}
	ended   chan error
	longest atomic.Int64 // nanoseconds that a record took
}

func newAppender(t *testing.T, path string) *appender {
	a := &appender{t: t, count: make(chan int, 1), stop: make(chan struct{}), ended: make(chan error, 1)}
	go func() { a.ended <- a.run(path) }()
	return a
}

func (a *appender) run(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for i := 1; ; i++ {
		begin := time.Now()
		if _, err := fmt.Fprintf(f, "record %d\n", i); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		a.longest.Store(max(a.longest.Load(), int64(time.Since(begin))))
		select {
		case <-a.count:
		default:
		}
		a.count <- i
		select {
		case <-a.stop:
			return f.Close()
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func (a *appender) done() int { return a.now }

// reach waits for so many more records.
func (a *appender) reach(more int) {
	a.t.Helper()
	late := time.After(40 * time.Second)
	select {
	case a.now = <-a.count: // those that came since somebody looked
	default:
	}
	for to := a.now + more; a.now < to; {
		select {
		case a.now = <-a.count:
		case err := <-a.ended:
			a.t.Fatalf("after record %d: %v", a.now, err)
		case <-late:
			a.t.Fatalf("record %d takes more than 40 s", a.now+1)
		}
	}
}

func (a *appender) end() {
	a.t.Helper()
	close(a.stop)
	if err := <-a.ended; err != nil {
		a.t.Fatal(err)
	}
	select {
	case a.now = <-a.count:
	default:
	}
}

// check reads each record once, in order.
func (a *appender) check(text string) {
	a.t.Helper()
	lines := bufio.NewScanner(strings.NewReader(text))
	i := 0
	for lines.Scan() {
		if i++; lines.Text() != fmt.Sprintf("record %d", i) {
			a.t.Fatalf("line %d is %q", i, lines.Text())
		}
	}
	if i != a.now {
		a.t.Errorf("%d records were acknowledged, and %d are there", a.now, i)
	}
}

// TestRebuiltAmongVoters: three nodes kept the metadata, and one of them was made the home anew from its drive. The others come back
// with what they had, and are to keep the metadata again: they take that of the new home.
func TestRebuiltAmongVoters(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	home, _ := n.home(all...)
	file := n.file(5 << 20)
	home.run("put", file, "/file")
	home.whole()
	home.stop() // in peace: its drive has the newest names
	var others []*machine
	for _, m := range all {
		if m != home {
			m.kill()
			others = append(others, m)
		}
	}

	password := filepath.Join(t.TempDir(), "password")
	if err := os.Rename(filepath.Join(all[0].data, "password"), password); err != nil {
		t.Fatal(err)
	}
	disk := filepath.Join(home.data, "drives", "main")
	home.data += "-home"
	home.config(door + "[data]\npassword_file = \"" + password + "\"\n")
	if out, failure := home.try("fsck", "--rebuild", "--config", home.data+".toml", "--drive", disk); failure != "" && !strings.Contains(failure, "exit status 3") {
		t.Fatal(out, failure)
	}
	home.start()
	names := []string{told[api.Cluster](home, "cluster", "status").Self}
	for _, m := range others {
		names = append(names, m.host)
	}
	voters := append([]string{"cluster", "voters"}, names...)
	home.refused("is unreachable", voters...)
	for _, m := range others {
		m.config(door + "[data]\npassword_file = \"" + password + "\"\n")
		away := home.on(m.host).Since
		m.start()
		// The node restarts at once to put its log aside. The command waits for that only if the leader has seen the node.
		n.until("the leader has seen "+m.host, func() string {
			if now := home.on(m.host); away != nil && now.Since != nil && now.Since.Equal(*away) {
				return now.Error
			}
			return ""
		})
	}
	home.run(voters...)
	n.voters(3, all...).holds("/file", file)
}
