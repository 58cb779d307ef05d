package csi

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// ownToken is where a rig has a token for the Strake volume of the driver alone.
const ownToken = "own-token"

// TestRemote has volumes that processes of Strake mount. They outlive the driver, which runs in a container, and wait for a
// server that was killed. The driver's token is for its own Strake volume.
func TestRemote(t *testing.T) {
	r := newRig(t)
	run := func(args ...string) string {
		out, err := exec.Command(r.strake, append(args, "--data", filepath.Join(r.dir, "data"))...).Output()
		if err != nil {
			t.Fatalf("strake %q: %v", args, err)
		}
		return string(out)
	}
	run("volume", "create", "kubernetes")
	token := run("token", "create", "kubernetes", "--role", "admin", "--volume", "kubernetes")
	if err := os.WriteFile(filepath.Join(r.dir, ownToken), []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	m := r.play("remote")
	r.killWhenAsked(m)
	r.end(m)
}

// podGroup begins the names of the control groups of the driver's pods, by the process that begins each.
const podGroup = "/sys/fs/cgroup/pod-"

// contain lets the driver run in a container: with mounts of its own, of which the machine sees those below /var/lib/kubelet,
// and in a control group.
func (k *kube) contain() {
	must(k.driver.Process.Kill())
	_ = k.driver.Wait()
	const kubelet = "/var/lib/kubelet"
	must(os.MkdirAll(kubelet, 0o755))
	for _, command := range []string{
		"mount --bind /var/lib/kubelet /var/lib/kubelet && mount --make-shared /var/lib/kubelet",
		"mount -t cgroup2 none /sys/fs/cgroup",
		"modprobe fuse",
	} {
		out, err := exec.Command("sh", "-c", command).CombinedOutput()
		want(err == nil, "%s: %v %s", command, err, out)
	}
	k.program = append([]string{"sh", "-c", "mkdir " + podGroup + "$$ && echo $$ >" + podGroup + `$$/cgroup.procs && exec unshare -m --propagation unchanged "$@"`, "sh"}, k.program...)
	k.dir, k.staging = kubelet+"/pods", kubelet+"/staging"
	k.start()
}

// replace ends all processes of the driver's pod, as Kubernetes does, and starts another.
func (k *kube) replace() {
	must(os.WriteFile(fmt.Sprint(podGroup, k.driver.Process.Pid, "/cgroup.kill"), []byte("1"), 0))
	_ = k.driver.Wait()
	k.start()
}

// writer is a program in a pod that keeps a file open, and appends to it.
type writer struct {
	stop  chan struct{}
	ended chan error
	lines int
}

func newWriter(path string) *writer {
	w := &writer{stop: make(chan struct{}), ended: make(chan error, 1)}
	f := got(os.Create(path))
	go func() {
		err := w.run(f)
		w.ended <- errors.Join(err, f.Close()) // an open file would keep its volume from being unmounted
	}()
	return w
}

func (w *writer) run(f *os.File) error {
	for {
		_, err := fmt.Fprintf(f, "%d\n", w.lines)
		if err == nil {
			err = f.Sync()
		}
		if err != nil {
			return err
		}
		w.lines++
		select {
		case <-w.stop:
			return nil
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// end requires that no write failed, and that all are there.
func (w *writer) end(path string) {
	close(w.stop)
	must(<-w.ended)
	var all bytes.Buffer
	for i := range w.lines {
		fmt.Fprintln(&all, i)
	}
	want(read(path) == all.String(), "%d lines were written, and the file differs", w.lines)
}

// playRemote is the life of a volume of files that is mounted by FUSE.
func playRemote(k *kube) {
	data := filepath.Dir(os.Getenv("STRAKE_TOKEN_FILE"))
	k.program = append([]string{"env", "STRAKE_TOKEN_FILE=" + filepath.Join(filepath.Dir(data), ownToken)}, k.program...)
	k.contain()
	_, err := k.CreateVolume(ctx(), claim("elsewhere", mib, many, "volume", "main"))
	refused(err, codes.PermissionDenied, "this token is not for volume main: it is for kubernetes alone")
	v := k.create(claim("pvc-1", 16*mib, many, "protocol", "fuse"))
	a, reader := k.give(v, many, "a", false), k.give(v, many, "reader", true)
	err = os.WriteFile(reader+"/g", nil, 0o644)
	want(errors.Is(err, syscall.EROFS), "a pod that may only read can write: %v", err)
	st := got(k.NodeGetVolumeStats(ctx(), &spec.NodeGetVolumeStatsRequest{VolumeId: v.GetVolumeId(), VolumePath: a})).GetUsage()
	want(st[0].GetTotal() == 16*mib, "the usage is %v", st)

	// Neither a new driver nor a server that is killed breaks what a pod does.
	w := newWriter(a + "/log")
	k.replace()
	write(a+"/f", "one")
	before := started()
	_, _ = ask("PUT", "/v1/files/kill") // the test kills the server when it sees this, perhaps before it answers, and starts it again
	for now := before; now == "" || now == before; now = started() {
		time.Sleep(100 * time.Millisecond)
	}
	w.end(a + "/log")
	want(read(reader+"/f") == "one", "pods see different files")

	// The process behind the mount dies with its keeper: new programs of running containers go on, as they had it.
	pod := exec.Command("unshare", "-m", "--propagation", "private", "sh", "-c",
		"exec 2>&1; mount --bind "+reader+" /mnt; echo; read killed; for i in $(seq 600); do cat /mnt/f 2>/dev/null && break; sleep 0.2; done; touch /mnt/g")
	stdin, stdout := got(pod.StdinPipe()), got(pod.StdoutPipe())
	must(pod.Start())
	got(stdout.Read(make([]byte, 1)))
	old := got(os.Open(a)) // stays on the dead connection, however soon the driver mounts again
	killMountNow()
	want(syscall.Fstatfs(int(old.Fd()), new(syscall.Statfs_t)) != nil, "the process is still there")
	_ = old.Close()
	must(stdin.Close())
	said := string(got(io.ReadAll(stdout)))
	_ = pod.Wait()
	want(strings.HasPrefix(said, "one") && strings.HasSuffix(said, "Read-only file system\n"), "the container says %q", said)
	write(a+"/f", "two")

	// A volume that was made for NFS, and a path that an administrator gives.
	by := &spec.Volume{VolumeId: "files", VolumeContext: map[string]string{"path": "/kubernetes/csi/volumes/pvc-1/data", "protocol": "fuse"}}
	want(read(k.give(by, many, "by-path", true)+"/f") == "two", "the path shows something else")
	k.take(by, "by-path")
	k.take(v, "a", "reader")
	for end := time.Now().Add(time.Minute); strings.Contains(read("/proc/mounts"), "fuse.strake"); time.Sleep(100 * time.Millisecond) {
		want(time.Now().Before(end), "still mounted: %s", read("/proc/mounts"))
	}
}

// mountProcess is the one behind all mounts.
func mountProcess() int {
	dirs, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, d := range dirs {
		if b, err := os.ReadFile(d); err == nil && bytes.Contains(b, []byte("\x00mount\x00--foreground\x00")) {
			return got(strconv.Atoi(filepath.Base(filepath.Dir(d))))
		}
	}
	panic("nothing is mounted")
}
