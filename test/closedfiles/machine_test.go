//go:build linux

package closedfiles

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// network is a switch with machines, which reach nothing else.
type network struct {
	t        *testing.T
	dir      string // holds the home directories and the programs' sources
	bridge   *harness.Netns
	machines []*machine
}

func newNetwork(t *testing.T) *network {
	dir, err := os.MkdirTemp("", "closed") // a socket's path is bounded
	must(t, err)
	t.Cleanup(func() {
		detachBelow(dir)
		os.RemoveAll(dir)
	})
	must(t, os.Chmod(dir, 0o755))
	n := &network{t: t, dir: dir, bridge: harness.NewNetns(t)}
	n.bridge.IP("link add br0 type bridge", "link set br0 up")
	return n
}

// detachBelow removes all mounts at or below dir, without waiting for their servers.
func detachBelow(dir string) {
	table, _ := os.ReadFile("/proc/self/mounts")
	for _, line := range slices.Backward(strings.Split(string(table), "\n")) {
		if f := strings.Fields(line); len(f) > 1 && (f[1] == dir || strings.HasPrefix(f[1], dir+"/")) {
			unix.Unmount(f[1], unix.MNT_DETACH)
		}
	}
}

// machine is a host that runs one server, mount or plugin.
type machine struct {
	harness.Machine
	t       *testing.T
	bridge  *harness.Netns
	name    string // also of its port on the switch
	address string
	program string
	log     *os.File
	process *harness.Process
}

func (n *network) addMachine(name, program string) *machine {
	t := n.t
	log, err := os.OpenFile(filepath.Join(t.ArtifactDir(), name+".log"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	must(t, err)
	t.Cleanup(func() {
		log.Close()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("the log of %s ends with:\n%s", name, text[max(0, len(text)-3<<10):])
		}
	})
	m := &machine{
		Machine: harness.Machine{Netns: harness.NewNetns(t), Home: filepath.Join(n.dir, name)},
		t:       t, bridge: n.bridge, name: name, address: fmt.Sprint("10.20.0.", len(n.machines)+1), program: program, log: log,
	}
	must(t, os.Mkdir(m.Home, 0o755))
	n.bridge.IP("link add name "+name+" type veth peer name eth0 netns "+m.Name, "link set dev "+name+" master br0 up")
	m.IP("addr add "+m.address+"/24 dev eth0", "link set eth0 up")
	n.machines = append(n.machines, m)
	return m
}

func (m *machine) data() string { return m.Path("store") }

func (m *machine) command(args ...string) *exec.Cmd {
	cmd := m.Command(m.program, args...)
	cmd.Env = append(cmd.Env, "STRAKE_DATA="+m.data(), "XDG_STATE_HOME="+m.Path("state"), "GOGC="+os.Getenv("GOGC"),
		"STRAKE_MACHINE_SYNC=off", // another program's sync(2) must neither save the files nor wait for the fault
		"AWS_ACCESS_KEY_ID="+bucketKey, "AWS_SECRET_ACCESS_KEY="+bucketSecret, "AWS_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true")
	return cmd
}

// try runs the machine's program, and returns its standard output.
func (m *machine) try(args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := m.command(args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: strake %s: %w: %s%s", m.name, strings.Join(args, " "), err, out, &stderr)
	}
	return out, nil
}

func (m *machine) run(args ...string) []byte {
	m.t.Helper()
	out, err := m.try(args...)
	must(m.t, err)
	return out
}

func runJSON[T any](m *machine, args ...string) (v T) {
	m.t.Helper()
	must(m.t, json.Unmarshal(m.run(append(args, "--json")...), &v))
	return v
}

// launch starts the machine's program in the background. The end of the namespace kills it.
func (m *machine) launch(args ...string) {
	m.t.Helper()
	var err error
	m.process, err = harness.LaunchLogged(m.command(args...), m.log)
	must(m.t, err)
}

// signalAll sends a signal to every process of the machine, and returns their number.
func (m *machine) signalAll(signal syscall.Signal) int {
	out, _ := exec.Command("ip", "netns", "pids", m.Name).Output()
	count := 0
	for field := range strings.FieldsSeq(string(out)) {
		if pid, err := strconv.Atoi(field); err == nil && pid != os.Getpid() {
			syscall.Kill(pid, signal)
			count++
		}
	}
	return count
}

// kill ends all processes of the machine. Its disks keep what was written.
func (m *machine) kill() {
	m.process.Kill()
	harness.Until(m.t, "the processes of "+m.name+" have ended", func() bool { return m.signalAll(syscall.SIGKILL) == 0 })
}

// setCable plugs or pulls the machine's cable. It does not run ip(8), which takes longer than a mount needs to send its changes.
func (m *machine) setCable(plugged bool) {
	must(m.t, m.bridge.Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		port, err := unix.NewIfreq(m.name)
		if err != nil {
			return err
		}
		flags := uint16(unix.IFF_BROADCAST | unix.IFF_MULTICAST)
		if plugged {
			flags |= unix.IFF_UP
		}
		port.SetUint16(flags)
		return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, port)
	}))
}

// limitUpload gives the machine a slow line, so that its mount has a backlog when a program ends.
func (m *machine) limitUpload() {
	m.tc(m.Netns, "qdisc add dev eth0 root tbf rate 20mbit burst 32k latency 200ms")
}

// deafen drops the packets to the machine for a moment, and then pulls its cable. The server thus carries out the last requests,
// but their replies are lost.
func (m *machine) deafen() {
	m.tc(m.bridge, "qdisc add dev "+m.name+" root pfifo limit 0")
	time.Sleep(100 * time.Millisecond)
	m.setCable(false)
	m.tc(m.bridge, "qdisc del dev "+m.name+" root")
}

func (m *machine) tc(in *harness.Netns, command string) {
	if out, err := in.Command("tc", strings.Fields(command)...).CombinedOutput(); err != nil {
		m.t.Fatalf("tc %s: %v: %s", command, err, out)
	}
}
