//go:build linux || darwin

package host

import (
	"bytes"
	"os/exec"
	"runtime"
	"testing"
	"time"
)

func TestIdentity(t *testing.T) {
	if BootID() == "" || PIDNamespace() == "" {
		t.Errorf("boot %q, namespace %q", BootID(), PIDNamespace())
	}
	// A Linux container may see no hardware.
	if id := HardwareID(); !bytes.Equal(id, HardwareID()) || len(id) == 0 && runtime.GOOS == "darwin" {
		t.Errorf("the hardware is %x, and then %x", id, HardwareID())
	}
}

func TestProcessStart(t *testing.T) {
	child := exec.CommandContext(t.Context(), "sleep", "600")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	pid := child.Process.Pid
	start, zombie := ProcessStart(pid)
	if start == "" || zombie {
		t.Fatalf("a running process: start %q, zombie %v", start, zombie)
	}
	if err := child.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for ; !zombie; time.Sleep(time.Millisecond) {
		var now string
		if now, zombie = ProcessStart(pid); now != start {
			t.Fatalf("the start changed from %q to %q", start, now)
		}
	}
	_ = child.Wait() // it was killed
	if now, _ := ProcessStart(pid); now == start {
		t.Error("a reaped process still has its start")
	}
}
