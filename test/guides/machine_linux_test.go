package guides

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// boot is the first process of a machine. It hides the directories that the
// guides use behind empty ones, so nothing is written to the real machine.
// Arguments: the host name, the program, README.md, the content of /etc/hosts.
const boot = `set -eu
mount --make-rprivate /
mount -t proc proc /proc
echo "$1" >/proc/sys/kernel/hostname
mount -t tmpfs tmpfs /run
mkdir -p /run/home/bin /run/etc
touch /run/home/bin/strake
mount --bind "$2" /run/home/bin/strake
cp "$3" /run/home/
cd /
mount --rbind /etc /run/etc
mount -o remount,bind,ro /run/etc
for dir in /etc /mnt /srv /var/lib; do mount -t tmpfs -o size=8g,mode=755 tmpfs "$dir"; done
ln -s /run/etc/* /etc/
ln -sfn /proc/self/mounts /etc/mtab
rm -f /etc/hosts /etc/resolv.conf /etc/strake
printf %s "$4" >/etc/hosts
mkdir /etc/strake
ip link set lo up
echo ready
while :; do sleep 3600 & wait; done
`

// machine has its own processes, mounts, host name and network. All its
// processes are killed when the test ends.
type machine struct {
	t      *testing.T
	name   string
	pid    string // of its first process
	server *harness.Process
	shown  *[]string // the commands of all the test's machines, each with its output
}

// needMachines skips a test that cannot boot machines.
func needMachines(t *testing.T) {
	t.Helper()
	harness.Slow(t)
	harness.FUSE(t)
	harness.Tool(t, "ip")
	harness.Tool(t, "nsenter")
	if out, err := exec.Command("unshare", "--mount", "--net", "--uts", "--pid", "--fork", "true").CombinedOutput(); err != nil {
		t.Skipf("needs namespaces: %v: %s", err, out)
	}
}

// machines boots one machine for each name. They reach each other by name, and nothing else.
func machines(t *testing.T, names ...string) []*machine {
	t.Helper()
	needMachines(t)
	t.Parallel()
	strake := harness.Shipped(t)
	readme, err := filepath.Abs("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	hosts := "127.0.0.1 localhost\n"
	for i, name := range names {
		hosts += fmt.Sprintf("10.0.0.%d %s\n", i+1, name)
	}
	var shown []string
	t.Cleanup(func() { t.Log(strings.Join(shown, "")) }) // last, so that a failure heads the log
	var all []*machine
	for i, name := range names {
		cmd := exec.Command("bash", "-s", name, strake, readme, hosts)
		cmd.Stdin = strings.NewReader(boot)
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID}
		m := &machine{t: t, name: name, shown: &shown, pid: strconv.Itoa(harness.Serve(t, cmd).Pid())}
		all = append(all, m)
		if i == 0 {
			m.run("ip link add eth0 type bridge")
		} else {
			// Only the network namespace is entered: the process id is one of the real machine.
			cable := exec.Command("nsenter", "--target", all[0].pid, "--net",
				"ip", "link", "add", name, "up", "master", "eth0", "type", "veth", "peer", "name", "eth0", "netns", m.pid)
			if out, err := cable.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", cable, err, out)
			}
		}
		m.run(fmt.Sprintf("ip address add 10.0.0.%d/24 dev eth0; ip link set eth0 up", i+1))
	}
	return all
}

func (m *machine) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", m.pid, "--mount", "--net", "--uts", "--pid",
		"bash", "-euo", "pipefail", "-c", "cd\n"+script)
	cmd.Env = []string{"HOME=/run/home", "PATH=/run/home/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.WaitDelay = time.Second // after a timeout, the shell outlives nsenter
	return cmd
}

// try runs a script as root in its home directory. It stops at the first command that fails.
func (m *machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(m.t.Context(), harness.Timeout)
	defer cancel()
	out, err := m.command(ctx, script).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("on %s: %w\n%s\nIt printed:\n%s", m.name, err, script, out)
	}
	*m.shown = append(*m.shown, fmt.Sprintf("%s$ %s\n%s", m.name, strings.TrimSpace(script), out))
	return string(out), nil
}

// run is try for a script that must succeed, and print each of want.
func (m *machine) run(script string, want ...string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err != nil {
		m.t.Fatal(err)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			m.t.Fatalf("on %s: %s\ndoes not print %q, but:\n%s", m.name, script, text, out)
		}
	}
	return out
}

// await repeats a script until it succeeds and prints want. It is for an event that a reader has to wait for, too, such as
// a drive that returns. The script must change nothing: a reader types a command once.
func (m *machine) await(script, want string) {
	m.t.Helper()
	harness.Eventually(m.t, fmt.Sprintf("%q prints %q", script, want), func() error {
		out, err := m.try(script)
		if err == nil && !strings.Contains(out, want) {
			return errors.New(out)
		}
		return err
	})
}

// later is a prefix for a script, where the guide lets background work finish first.
const later = "strake debug quiesce\n"

// write creates a file.
func (m *machine) write(name, content string) {
	m.t.Helper()
	m.run(fmt.Sprintf("cat >%s <<'END'\n%s\nEND", name, content))
}

// disks mounts a new, empty file system at each directory.
func (m *machine) disks(dirs ...string) {
	m.t.Helper()
	for _, dir := range dirs {
		m.run("mkdir -p " + dir + "; mount -t tmpfs -o size=8g tmpfs " + dir)
	}
}

// serve starts a "strake serve" command and waits until it is ready.
func (m *machine) serve(command string) {
	m.t.Helper()
	m.server = harness.Serve(m.t, m.command(context.Background(), "echo $$ >/run/strake.pid; exec "+command))
}

// stop sends a signal to the server and waits for it to exit. nsenter would not pass the signal on.
func (m *machine) stop(signal string) {
	m.t.Helper()
	m.run("kill -" + signal + " $(cat /run/strake.pid)")
	harness.Until(m.t, "the server has exited", m.server.Exited)
}

// secret finds a token or an invite in the output of the command that made it.
func secret(t *testing.T, out string) string {
	t.Helper()
	s := regexp.MustCompile(`strake-[\w-]{16,}`).FindString(out)
	if s == "" {
		t.Fatalf("there is no secret in:\n%s", out)
	}
	return s
}
