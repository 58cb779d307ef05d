package vm

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// most is how long a machine may run if the test has no deadline.
const most = 10 * time.Minute

// find is where tools/needs has put what machines need, or the test is skipped or fails,
// as New says.
func find(t testing.TB) string {
	t.Helper()
	harness.Slow(t)
	root, err := Root()
	if err != nil {
		t.Fatal(err)
	}
	_, err = os.Stat(root)
	_, noApt := exec.LookPath("apt-get")
	switch {
	case os.Geteuid() != 0:
		t.Skip("virtual machines and their network need root")
	case runtime.GOOS != "linux" || runtime.GOARCH != "amd64":
		t.Skip("user-mode Linux runs on Linux for amd64 only")
	case !tunnels():
		t.Skip("there is no /dev/net/tun")
	case errors.Is(err, fs.ErrNotExist) && noApt != nil:
		t.Skip("the kernel for virtual machines is a package of Debian")
	case err != nil:
		harness.Missing(t, root)
	}
	return root
}

func tunnels() bool {
	_, err := os.Stat("/dev/net/tun")
	return err == nil
}

// Machine is a virtual machine that runs a script.
type Machine struct {
	n     *Net
	dir   string // that it shares with the host
	cmd   *exec.Cmd
	ended chan struct{}
}

// Start boots a machine that runs a script of bash(1) as root, and ends with it, or with the
// test.
func (n *Net) Start(script string) *Machine {
	n.t.Helper()
	m := &Machine{n: n, dir: n.t.TempDir(), ended: make(chan struct{})}
	device, address := n.join()
	args, err := Boot{Root: n.root, Dir: m.dir, Device: device, Address: address, Script: script}.Prepare()
	if err != nil {
		n.t.Fatal(err)
	}
	cpu, err := anyCPU()
	if err != nil {
		n.t.Fatal(err)
	}
	// The kernel and its processes take turns at every system call, which costs a third less on one processor.
	m.cmd = n.Command("taskset", append([]string{"--cpu-list", strconv.Itoa(cpu)}, args...)...)
	console, err := os.Create(filepath.Join(m.dir, "console"))
	if err != nil {
		n.t.Fatal(err)
	}
	defer func() { _ = console.Close() }()
	m.cmd.Stdout, m.cmd.Stderr = console, console
	// Its processes are a group, which ends with the test, however that ends.
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	go func() {
		defer close(m.ended)
		// Pdeathsig is sent when the thread ends, and harness.Netns.Do would end any thread that is not locked.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := m.cmd.Start()
		if started <- err; err == nil {
			_ = m.cmd.Wait() // the code that the script ended with is in a file
		}
	}()
	if err := <-started; err != nil {
		n.t.Fatal(err)
	}
	go m.keepAwake(device)
	go m.keepTime()
	n.t.Cleanup(m.Kill)
	return m
}

// anyCPU picks one of the processors that this process may use.
func anyCPU() (int, error) {
	var set unix.CPUSet
	if err := unix.SchedGetaffinity(0, &set); err != nil {
		return 0, err
	}
	var cpus []int
	for cpu := 0; len(cpus) < set.Count(); cpu++ {
		if set.IsSet(cpu) {
			cpus = append(cpus, cpu)
		}
	}
	return cpus[rand.IntN(len(cpus))], nil
}

// Kill ends a machine as a power cut does.
func (m *Machine) Kill() {
	_ = syscall.Kill(-m.cmd.Process.Pid, syscall.SIGKILL)
	<-m.ended
}

// Ended reports whether the script has ended.
func (m *Machine) Ended() bool {
	select {
	case <-m.ended:
		return true
	default:
		return false
	}
}

// Wait waits for the end of the script, and returns what that has printed. ok says that it
// succeeded. A machine that dies, or goes on for too long, fails the test.
func (m *Machine) Wait() (output string, ok bool) {
	m.n.t.Helper()
	late := time.After(most)
	if t, is := m.n.t.(*testing.T); is {
		if end, has := t.Deadline(); has {
			late = time.After(time.Until(end) * 9 / 10)
		}
	}
	select {
	case <-m.ended:
	case <-late:
		m.Kill()
		m.booted()
		output = strings.TrimSpace(m.read("output"))
		last := output[strings.LastIndexByte(output, '\n')+1:] // first, as the summary of a run keeps only the first lines
		m.n.t.Fatalf("the script goes on for too long, after %q:\n%s\nits console:\n%s", last, output, m.read("console"))
	}
	output = m.read("output")
	code := strings.TrimSpace(m.read("code"))
	if code == "" {
		m.booted()
		m.n.t.Fatalf("the machine ended before its script did:\n%s\nits console:\n%s", output, m.read("console"))
	}
	return output, code == "0"
}

// booted skips the test where the machine did not come to its script: not every machine lets a
// kernel run as a process, which needs ptrace(2) or seccomp(2).
func (m *Machine) booted() {
	m.n.t.Helper()
	if !m.begun() {
		m.n.t.Skipf("user-mode Linux does not boot here:\n%s", m.read("console"))
	}
}

// begun reports whether the machine has come to its script.
func (m *Machine) begun() bool {
	_, err := os.Stat(filepath.Join(m.dir, "output"))
	return err == nil
}

func (m *Machine) read(name string) string {
	b, _ := os.ReadFile(filepath.Join(m.dir, name)) // none is nothing
	return string(b)
}

// Run runs a script on a machine of its own. It must succeed.
func (n *Net) Run(script string) (output string) {
	n.t.Helper()
	output, ok := n.Start(script).Wait()
	if !ok {
		n.t.Errorf("the script failed:\n%s", output)
	}
	return output
}
