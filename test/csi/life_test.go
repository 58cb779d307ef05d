package csi

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/test/vm"
)

// play starts a machine that does one of plays.
func (r *rig) play(name string) *vm.Machine {
	r.t.Helper()
	self, err := os.Executable()
	if err != nil {
		r.t.Fatal(err)
	}
	return r.Start(`set -e
export STRAKE=` + r.strake + ` STRAKE_SERVER=http://server:7420 STRAKE_TOKEN_FILE=` + r.dir + `/data/token STRAKE_CSI_SCRIPT=` + name + `
modprobe -a nbd nfs nfsv3 nfsv4 9p 9pnet_fd
rpcbind
rpc.statd --no-notify # by which nodes share locks
` + self)
}

// end waits for machines, which must succeed.
func (r *rig) end(machines ...*vm.Machine) {
	r.t.Helper()
	for _, m := range machines {
		if out, ok := m.Wait(); !ok {
			r.t.Errorf("it failed:\n%s", out)
		}
	}
}

// TestFiles has two nodes with volumes of files.
func TestFiles(t *testing.T) {
	r := newRig(t)
	r.end(r.play("files"), r.play("second"))

	// What was deleted is in the trash, as the class says, and nothing else is left.
	run := func(args ...string) string {
		out, err := exec.Command(r.strake, append(args, "--volume", "kubernetes", "--data", filepath.Join(r.dir, "data"))...).CombinedOutput()
		if err != nil {
			t.Errorf("strake %q: %v\n%s", args, err, out)
		}
		return string(out)
	}
	run("trash", "restore", "/csi/volumes/pvc-1")
	if got := run("cat", "/csi/volumes/pvc-1/data/f"); got != "three" {
		t.Errorf("the trash has %q", got)
	}
	if got := run("policy", "show", "/csi/volumes/pvc-1/data"); !strings.Contains(got, "compression=zstd-3 trash=7d") {
		t.Errorf("it lacks its policy:\n%s", got)
	}
	if got := run("trash", "list"); strings.Contains(got, "pvc-3") || strings.Contains(got, "snap-1") {
		t.Errorf("what was to be deleted for good is in the trash:\n%s", got)
	}
	if got := run("ls", "/csi/new") + run("ls", "/csi/snapshots") + run("snapshot", "list"); strings.Contains(got, "csi-") || strings.Contains(got, "pvc") {
		t.Errorf("something is left:\n%s", got)
	}
}

// TestDisk kills the server under a disk that is in use. It does not come back where it was, as when a node of a cluster
// dies.
func TestDisk(t *testing.T) {
	r := newRig(t)
	m := r.play("disk")
	r.configure(strings.Replace(configuration, ":10809", ":10810", 1))
	r.killWhenAsked(m)
	r.end(m)
}

// killWhenAsked kills the server when a machine has made the file kill, and starts it again.
func (r *rig) killWhenAsked(m *vm.Machine) {
	r.t.Helper()
	data := filepath.Join(r.dir, "data")
	for end := time.Now().Add(3 * time.Minute); exec.Command(r.strake, "stat", "/kill", "--data", data).Run() != nil; time.Sleep(time.Second) {
		if time.Now().After(end) || m.Ended() {
			m.Kill()
			out, _ := m.Wait()
			r.t.Fatalf("the machine does not come that far:\n%s", out)
		}
	}
	r.server.Kill()
	r.start()
}
