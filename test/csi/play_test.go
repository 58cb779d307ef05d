package csi

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// kube does on a node, in a virtual machine, what Kubernetes does. What fails ends it.
type kube struct {
	spec.ControllerClient
	spec.NodeClient
	program []string // that is the driver
	socket  string
	driver  *exec.Cmd
	dir     string // of pods
	staging string
}

// plays are what machines run, by name.
var plays = map[string]func(k *kube){"files": playFiles, "second": playSecond, "disk": playDisk, "remote": playRemote, "kubelet": playKubelet}

// play runs one in this machine. The driver finds its server by its environment.
func play(name string) (code int) {
	defer func() {
		if r := recover(); r != nil {
			fmt.Println("FAILED:", r)
			code = 1
		}
	}()
	k := &kube{program: []string{os.Getenv("STRAKE"), "csi"}, socket: "/run/csi.sock", dir: "/pods", staging: "/staging"}
	if name != "kubelet" { // it prepares its node first
		k.start()
	}
	plays[name](k)
	return 0
}

// ctx ends what hangs.
func ctx() context.Context {
	c, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	context.AfterFunc(c, cancel)
	return c
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func got[T any](v T, err error) T {
	must(err)
	return v
}

// want requires something of what was seen.
func want(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf(format, args...))
	}
}

// refused requires a code, and words of the message.
func refused(err error, code codes.Code, words string) {
	want(status.Code(err) == code && strings.Contains(status.Convert(err).Message(), words), "%v; want %v with %q", err, code, words)
}

// start starts the driver, as after it was killed.
func (k *kube) start() {
	k.driver = exec.Command(k.program[0], append(k.program[1:], "--endpoint", "unix://"+k.socket)...)
	k.driver.Stdout, k.driver.Stderr = os.Stdout, os.Stderr
	must(k.driver.Start())
	for { // gRPC would wait for longer and longer
		c, err := net.Dial("unix", k.socket)
		if err == nil {
			must(c.Close())
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	c := got(grpc.NewClient("unix://"+k.socket, grpc.WithTransportCredentials(insecure.NewCredentials())))
	k.ControllerClient, k.NodeClient = spec.NewControllerClient(c), spec.NewNodeClient(c)
	got(spec.NewIdentityClient(c).Probe(ctx(), &spec.ProbeRequest{}, grpc.WaitForReady(true)))
}

// kill kills it.
func (k *kube) kill() {
	must(k.driver.Process.Kill())
	_ = k.driver.Wait()
}

const mib = 1 << 20

func capability(disk bool, mode spec.VolumeCapability_AccessMode_Mode) *spec.VolumeCapability {
	c := &spec.VolumeCapability{AccessMode: &spec.VolumeCapability_AccessMode{Mode: mode}}
	if c.AccessType = (&spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}}); disk {
		c.AccessType = &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}}
	}
	return c
}

var (
	many = capability(false, spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER)
	disk = capability(true, spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER)
)

func claim(name string, size int64, c *spec.VolumeCapability, class ...string) *spec.CreateVolumeRequest {
	r := &spec.CreateVolumeRequest{Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: size}, VolumeCapabilities: []*spec.VolumeCapability{c}, Parameters: map[string]string{}}
	for i := 0; i < len(class); i += 2 {
		r.Parameters[class[i]] = class[i+1]
	}
	return r
}

func (k *kube) create(r *spec.CreateVolumeRequest) *spec.Volume {
	return got(k.CreateVolume(ctx(), r)).GetVolume()
}

// stagingPath makes that of a volume, with kubelet's note beside it.
func (k *kube) stagingPath(v *spec.Volume) string {
	dir := filepath.Join(k.staging, fmt.Sprintf("%x", sha256.Sum256([]byte(v.GetVolumeId()))))
	must(os.MkdirAll(dir, 0o750))
	if _, err := os.Stat(dir + "/vol_data.json"); err != nil { // a starting driver must not find it truncated
		write(dir+"/vol_data.json", fmt.Sprintf(`{"driverName":"csi.strakefs.github.io","volumeHandle":%q}`, v.GetVolumeId()))
	}
	_ = os.Mkdir(dir+"/globalmount", 0o750) // it may be there, with a dead mount
	return dir + "/globalmount"
}

// otherRefs are the mounts for which kubelet does not unstage a volume: those with the device and root of its staging path.
func otherRefs(path string) (refs []string) {
	table := mountinfo.Table("self")
	var dev, root string
	for _, m := range table {
		if rest, ok := strings.CutPrefix(path+"/", strings.TrimSuffix(m.At, "/")+"/"); ok {
			dev, root = m.Dev, filepath.Join(m.Root, rest)
		}
	}
	for _, m := range table {
		if m.Dev == dev && m.Root == root && !strings.Contains(m.At, path) {
			refs = append(refs, m.At)
		}
	}
	return refs
}

func (k *kube) stage(v *spec.Volume, c *spec.VolumeCapability) error {
	at := k.stagingPath(v)
	_, err := k.NodeStageVolume(ctx(), &spec.NodeStageVolumeRequest{VolumeId: v.GetVolumeId(), StagingTargetPath: at, VolumeCapability: c, VolumeContext: v.GetVolumeContext()})
	return err
}

// give shows a volume to a pod, and returns where.
func (k *kube) give(v *spec.Volume, c *spec.VolumeCapability, pod string, readOnly bool) string {
	must(k.stage(v, c))
	return k.publish(v, c, pod, readOnly)
}

// publish is give for a volume that is staged: kubelet stages it only once.
func (k *kube) publish(v *spec.Volume, c *spec.VolumeCapability, pod string, readOnly bool) string {
	at := filepath.Join(k.dir, pod)
	got(k.NodePublishVolume(ctx(), &spec.NodePublishVolumeRequest{
		VolumeId: v.GetVolumeId(), StagingTargetPath: k.stagingPath(v), TargetPath: at,
		VolumeCapability: c, VolumeContext: v.GetVolumeContext(), Readonly: readOnly,
	}))
	return at
}

// take takes a volume from pods, and from the node.
func (k *kube) take(v *spec.Volume, pods ...string) {
	for _, pod := range pods {
		k.unpublish(v, pod)
	}
	at := k.stagingPath(v)
	want(otherRefs(at) == nil, "kubelet does not unstage %s: it is also mounted at %q", at, otherRefs(at))
	got(k.NodeUnstageVolume(ctx(), &spec.NodeUnstageVolumeRequest{VolumeId: v.GetVolumeId(), StagingTargetPath: at}))
	must(os.Remove(at))
}

// unpublish takes a volume from a pod.
func (k *kube) unpublish(v *spec.Volume, pod string) {
	at := filepath.Join(k.dir, pod)
	got(k.NodeUnpublishVolume(ctx(), &spec.NodeUnpublishVolumeRequest{VolumeId: v.GetVolumeId(), TargetPath: at}))
	_, err := os.Lstat(at)
	want(errors.Is(err, os.ErrNotExist), "%s is still there: %v", at, err)
}

// ask sends a request to the server. A program that starts takes seconds in such a machine.
func ask(method, path string) (string, error) {
	token, err := os.ReadFile(os.Getenv("STRAKE_TOKEN_FILE"))
	if err != nil {
		return "", err
	}
	r, err := http.NewRequestWithContext(ctx(), method, os.Getenv("STRAKE_SERVER")+path, nil)
	if err != nil {
		return "", err
	}
	r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

// await waits until another node has written a file.
func await(path, content string) {
	for end := time.Now().Add(5 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		b, err := os.ReadFile(path)
		if err == nil && string(b) == content {
			return
		}
		want(time.Now().Before(end), "%s has %q, %v", path, b, err)
	}
}

func read(path string) string { return string(got(os.ReadFile(path))) }

func write(path, content string) { must(os.WriteFile(path, []byte(content), 0o644)) }
