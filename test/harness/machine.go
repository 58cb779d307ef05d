package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Machine is a network namespace with a home directory, until the test ends. It needs Linux and root.
type Machine struct {
	*Netns
	Home string
}

// NewMachine returns a machine that has only its loopback interface.
func NewMachine(t testing.TB) *Machine {
	t.Helper()
	return &Machine{NewNetns(t), t.TempDir()}
}

// Command runs a program on the machine, with nothing of the test's environment but PATH and GORACE.
func (m *Machine) Command(program string, args ...string) *exec.Cmd {
	c := m.Netns.Command(program, args...)
	c.Env = []string{
		"PATH=" + os.Getenv("PATH"), "GORACE=" + os.Getenv("GORACE"),
		"HOME=" + m.Home, "XDG_DATA_HOME=" + m.Path("data"), "XDG_RUNTIME_DIR=" + m.Path("run"),
	}
	return c
}

// Path is that of a name in the home directory.
func (m *Machine) Path(name string) string { return filepath.Join(m.Home, name) }
