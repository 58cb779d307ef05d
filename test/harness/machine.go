package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Machine is a network namespace with a home directory, until the test ends. It needs Linux and root.
type Machine struct {
	Home string
	Pid  int // of the process that holds the namespace, by which ip(8) names it

	t  testing.TB
	ns string
}

// NewMachine returns a machine that has only its loopback interface.
func NewMachine(t testing.TB) *Machine {
	t.Helper()
	for _, tool := range []string{"ip", "unshare", "nsenter"} {
		Tool(t, tool)
	}
	pid := Start(t, exec.Command("unshare", "--net", "sleep", "900")).Pid()
	m := &Machine{Home: t.TempDir(), Pid: pid, t: t, ns: fmt.Sprintf("/proc/%d/ns/net", pid)}
	own, _ := os.Readlink("/proc/self/ns/net")
	Until(t, "a network of its own", func() bool {
		now, err := os.Readlink(m.ns)
		return err == nil && now != own
	})
	m.IP("link set lo up")
	return m
}

// Command runs a program on the machine, with nothing of the test's environment but PATH.
func (m *Machine) Command(program string, args ...string) *exec.Cmd {
	c := exec.Command("nsenter", append([]string{"--net=" + m.ns, program}, args...)...)
	c.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + m.Home, "XDG_DATA_HOME=" + m.Path("data"), "XDG_RUNTIME_DIR=" + m.Path("run")}
	return c
}

// Path is that of a name in the home directory.
func (m *Machine) Path(name string) string { return filepath.Join(m.Home, name) }

// IP runs commands of ip(8) on the machine, which must succeed.
func (m *Machine) IP(commands ...string) {
	m.t.Helper()
	for _, c := range commands {
		if out, err := m.Command("ip", strings.Fields(c)...).CombinedOutput(); err != nil {
			m.t.Fatalf("ip %s: %v: %s", c, err, out)
		}
	}
}
