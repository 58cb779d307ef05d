//go:build linux

package disk

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/test/harness"
)

// TestQEMUAfterCrash: of the processes at the socket, only the one that has lost a write gets an error, and an exclusive
// disk waits only for one that still runs.
func TestQEMUAfterCrash(t *testing.T) {
	harness.NightlyOnly(t)
	harness.Tool(t, "qemu-io")
	data, err := os.MkdirTemp("", "disk") // a socket's path is bounded
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(data) })
	qemu := func(export string, args ...string) *exec.Cmd {
		image := "driver=nbd,server.type=unix,reconnect-delay=60,server.path=" + socket(data) + ",export=" + export
		return exec.CommandContext(t.Context(), "qemu-io", append(args, "-t", "writeback", "--image-opts", image)...)
	}
	server := serve(t, data)
	for _, name := range []string{"shared", "exclusive", "exited"} {
		change := api.DeviceChange{Name: name, Size: diskSize, Exclusive: name != "shared"}
		if _, err := client.Invoke(t.Context(), client.Dial("", "", data), apiv1.CreateDevice, change); err != nil {
			t.Fatal(err)
		}
		guest := qemu(name)
		in, errIn := guest.StdinPipe()
		out, errOut := guest.StdoutPipe()
		if err := errors.Join(errIn, errOut, guest.Start()); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(in, "write -P 7 0 64k")
		if line, err := bufio.NewReader(out).ReadString('\n'); !strings.Contains(line, "wrote") {
			t.Fatal(line, err)
		}
		_ = guest.Process.Signal(syscall.SIGSTOP)
		_, _ = server.Process.Kill(), server.Wait()
		if name == "exited" {
			_, _ = guest.Process.Kill(), guest.Wait()
		}
		server = serve(t, data)

		said, err := qemu(name, "-c", "write 1M 4k", "-c", "flush").CombinedOutput()
		if refused := strings.Contains(string(said), "in use"); refused != (name == "exclusive") || err != nil && !refused {
			t.Errorf("%s: another process: %v: %s", name, err, said)
		}
		if name == "exited" {
			continue
		}
		_ = guest.Process.Signal(syscall.SIGCONT)
		fmt.Fprintln(in, "flush")
		_ = in.Close()
		if guest.Wait() == nil && qemu(name, "-c", "read -P 7 0 64k").Run() != nil {
			t.Errorf("%s: the flush succeeded, and the write is lost", name)
		}
	}
	_, _ = server.Process.Kill(), server.Wait()
}
