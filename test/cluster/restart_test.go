package cluster

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

const holderEnv = "STRAKE_TEST_HOLDER"

// TestHolderProcess is the process of a holder. The test's own must have no file of a parked mount open: it could not
// start the server then, since a child's exec closes the files, and waits for the mount.
func TestHolderProcess(t *testing.T) {
	path := os.Getenv(holderEnv)
	if path == "" {
		t.Skip("other tests start it")
	}
	must := func(what string, err error) {
		if err != nil {
			fmt.Printf("%s: %v\n", what, err)
			t.FailNow()
		}
	}
	open := func(suffix string) *os.File {
		f, err := os.OpenFile(path+suffix, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
		must("open", err)
		return f
	}
	kept, deleted := open(""), open(".deleted")
	must("flock", patient(func() error { return unix.Flock(int(kept.Fd()), unix.LOCK_EX) }))
	must("fcntl", patient(func() error { return unix.FcntlFlock(kept.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}) }))
	must("unlink", os.Remove(deleted.Name()))
	written := ""
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("ok") {
		written += lines.Text()
		for _, f := range []*os.File{kept, deleted} {
			_, err := f.WriteString(lines.Text())
			must("write "+f.Name(), errors.Join(err, f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)))
			got := make([]byte, len(written))
			if _, err = f.ReadAt(got, 0); err == nil && string(got) != written {
				err = fmt.Errorf("%q, want %q", got, written)
			}
			must("read "+f.Name(), err)
		}
	}
	must("close", errors.Join(kept.Close(), deleted.Close()))
}

// lockHolder is a program with a locked file and a deleted one open.
type lockHolder struct {
	t     *testing.T
	name  string
	cmd   *exec.Cmd
	input *os.File
	out   *os.File
	lines *bufio.Reader
}

func newLockHolder(t *testing.T, dir, name string) *lockHolder {
	t.Helper()
	h := &lockHolder{t: t, name: name, cmd: exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestHolderProcess$")}
	stdin, input, inErr := os.Pipe()
	out, stdout, outErr := os.Pipe()
	h.input, h.out, h.lines = input, out, bufio.NewReader(out)
	h.cmd.Env, h.cmd.Stdin, h.cmd.Stdout = append(os.Environ(), holderEnv+"="+filepath.Join(dir, name)), stdin, stdout
	if err := errors.Join(inErr, outErr, h.cmd.Start(), stdin.Close(), stdout.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = input.Close(), out.Close() })
	h.step("start")
	return h
}

// begin has the holder write to both files, sync them, and read them back. await waits for that.
func (h *lockHolder) begin(what string) { _, _ = fmt.Fprintln(h.input, what) } // await reports a failure

func (h *lockHolder) await(what string) {
	h.t.Helper()
	_ = h.out.SetReadDeadline(time.Now().Add(harness.Timeout))
	if line, err := h.lines.ReadString('\n'); line != "ok\n" {
		h.t.Fatalf("%s, the program of %s: %q, %v", what, h.name, line, err)
	}
}

func (h *lockHolder) step(what string) {
	h.t.Helper()
	h.begin(what)
	h.await(what)
}

// excludes checks that both locks of the holder are refused at a mount.
func (h *lockHolder) excludes(what, dir string) {
	h.t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, h.name), os.O_RDWR, 0)
	if err != nil {
		h.t.Fatal(err)
	}
	defer f.Close()
	flock := patient(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) })
	fcntl := patient(func() error { return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}) })
	if !errors.Is(flock, unix.EAGAIN) || !errors.Is(fcntl, unix.EAGAIN) {
		h.t.Fatalf("%s, another's flock of %s gives %v, and its fcntl %v", what, h.name, flock, fcntl)
	}
}

func (h *lockHolder) end() {
	h.t.Helper()
	if err := errors.Join(h.input.Close(), h.cmd.Wait()); err != nil {
		line, _ := h.lines.ReadString('\n')
		h.t.Fatalf("the program of %s: %v: %s", h.name, err, line)
	}
}

// ownMount configures a mount in the machine's server, and returns its directory.
func (m *machine) ownMount(settings ...string) string {
	m.t.Helper()
	dir := m.data + ".mount"
	m.config(fmt.Sprintf("%s[fuse]\nmount = %q\n%s", door, dir, strings.Join(settings, "")))
	m.t.Cleanup(func() {
		if m.t.Failed() {
			_ = exec.Command("umount", "-f", dir).Run() // programs may be waiting
		}
		_ = exec.Command("umount", "-l", dir).Run()
	})
	return dir
}

func (n *network) awaitMount(dir string) {
	n.t.Helper()
	n.until(dir+" is mounted", func() string {
		if text, err := os.ReadFile("/proc/self/mounts"); !strings.Contains(string(text), " "+dir+" ") {
			return fmt.Sprint(string(text), err)
		}
		return ""
	})
}

// TestMountOutlivesNode: a program on a server's own mount keeps its open files and locks while that server becomes a
// cluster, and while the leader and a follower are stopped or killed, and started again. CI leaves out what a slow
// machine can fail: a leader must be back within the grace period, and a follower within the lease of a lock that others want.
func TestMountOutlivesNode(t *testing.T) {
	harness.FUSE(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	dirs, holders := map[*machine]string{}, map[*machine]*lockHolder{}
	for _, m := range all {
		dirs[m] = m.ownMount()
	}
	one := all[0]
	one.start()
	holders[one] = newLockHolder(t, dirs[one], one.host)
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	n.voters(3, all...)
	for _, m := range all[1:] {
		n.awaitMount(dirs[m])
		holders[m] = newLockHolder(t, dirs[m], m.host)
	}
	check := func(what string) {
		for i, m := range all {
			holders[m].step(what)
			holders[m].excludes(what, dirs[all[(i+1)%len(all)]])
		}
	}
	check("in the new cluster")

	for _, c := range []struct {
		what   string
		leader bool
		waits  bool // all clients wait for the node, but only for seconds
		end    func(*machine)
	}{
		{"after a follower's stop", false, false, (*machine).stop},
		{"after a follower's death", false, false, (*machine).kill},
		{"after the leader's stop", true, false, (*machine).stop},
		{"after the leader's death", true, true, (*machine).kill},
	} {
		if c.waits && !harness.Nightly() {
			continue
		}
		leader := n.voters(3, all...)
		m := all[slices.IndexFunc(all, func(m *machine) bool { return (m == leader) == c.leader })]
		began := time.Now()
		c.end(m)
		holders[m].begin(c.what)
		if !c.waits && harness.Nightly() {
			holders[m].excludes("before the start "+c.what, dirs[all[(slices.Index(all, m)+1)%len(all)]])
		}
		m.start()
		holders[m].await(c.what)
		t.Logf("%s, the program went on %v after the signal", c.what, time.Since(began).Round(time.Millisecond))
		check(c.what)
	}
	for _, h := range holders {
		h.end()
	}
}

// TestVotersTakeMountAlong: in a manual cluster, 'cluster voters' hands the server's mount over while a program uses it.
func TestVotersTakeMountAlong(t *testing.T) {
	harness.FUSE(t)
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	dir, other := one.ownMount(), all[1].ownMount()
	one.start()
	h := newLockHolder(t, dir, "file")
	one.run("cluster", "init", "--manual")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...)
	h.step("among voters")
	n.awaitMount(other)
	h.excludes("among voters", other)
	h.end()
}

// TestFourthNodeRestarts is TestMountOutlivesNode for a node that does not vote.
func TestFourthNodeRestarts(t *testing.T) {
	harness.FUSE(t)
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	leader, _ := n.home(all...)
	four := n.machine()
	dir, other := four.ownMount(), n.machine().mount(leader, all[0])
	four.join(leader)
	n.awaitMount(dir)
	h := newLockHolder(t, dir, "file")
	for what, end := range map[string]func(){"after a stop": four.stop, "after a kill": four.kill} {
		end()
		h.begin(what)
		four.start()
		h.await(what)
		h.excludes(what, other)
	}
	h.end()
}
