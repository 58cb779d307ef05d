package disk

import (
	"fmt"
	"os/exec"
	"testing"
)

// A new process is spared the loss of an earlier one only if it cannot be continuing that one's session.
func TestWhoMayBeTheWriter(t *testing.T) {
	const wait = "echo $BASHPID; read"
	start := func(program, script string) Client {
		cmd := exec.Command("bash", "-c", script)
		cmd.Args[0] = program
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Skip(err)
		}
		defer cmd.Wait()
		defer in.Close()
		var pid int
		if _, err := fmt.Fscan(out, &pid); err != nil {
			t.Fatal(err)
		}
		return Process(pid)
	}
	for _, c := range []struct {
		program, script string
		want            bool
	}{
		{"/usr/bin/qemu-system-x86_64", wait, false},
		{"nbd-client", wait, false},
		{"nbd-client", "(" + wait + "); true", true}, // its daemon
		{"qemu-nbd", wait, true},
		{"sshd", wait, true},
	} {
		lost := State{Attachment: Attachment{Client: start(c.program, wait), Unflushed: true}}
		if got := lost.HasUnflushedWritesOf(start(c.program, c.script)); got != c.want {
			t.Errorf("%s, %q: got %v", c.program, c.script, got)
		}
	}
}
