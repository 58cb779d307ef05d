package cluster

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// netShell changes the network while clients of this process have files open. A child of this process would inherit those files,
// and close them in execve(2). On a mount that is cut off, that waits for the very command that is to end the cut.
type netShell struct {
	t   *testing.T
	in  io.Writer
	out *bufio.Reader
}

// newNetShell must be called before any file of a mount is open.
func newNetShell(t *testing.T) *netShell {
	t.Helper()
	cmd := exec.Command("sh")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { in.Close(); cmd.Wait() })
	return &netShell{t, in, bufio.NewReader(out)}
}

// ip is harness.Netns.IP for one command.
func (s *netShell) ip(ns *harness.Netns, command string) {
	s.t.Helper()
	fmt.Fprintf(s.in, "ip -n %s %s 2>&1; printf 'exit %%s\\0' $?\n", ns.Name, command) // a failure shows in the read
	if out, err := s.out.ReadString(0); err != nil || !strings.HasSuffix(out, "exit 0\x00") {
		s.t.Fatalf("ip -n %s %s: %q, %v", ns.Name, command, out, err)
	}
}
