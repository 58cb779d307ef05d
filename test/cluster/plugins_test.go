package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// plugin runs a driver of containers on a machine until the test ends. It listens at a socket.
func (m *machine) plugin(socket string, args ...string) {
	m.t.Helper()
	cmd := m.command(context.Background(), args...)
	cmd.Stdout, cmd.Stderr = m.log, m.log
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	})
	m.until("a plugin listens", func() string {
		conn, err := net.Dial("unix", socket) // the file exists before the plugin listens
		if err != nil {
			return err.Error()
		}
		_ = conn.Close()
		return ""
	})
}

// docker asks the plugin of Docker.
func (n *network) docker(socket, call string, q map[string]any) (answer map[string]any) {
	n.t.Helper()
	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	b, err := json.Marshal(q)
	if err != nil {
		n.t.Fatal(err)
	}
	resp, err := c.Post("http://plugin/VolumeDriver."+call, "application/json", bytes.NewReader(b))
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || answer["Err"] != nil && answer["Err"] != "" {
		n.t.Fatalf("%s: %v, %v", call, answer, err)
	}
	return answer
}

// TestPlugins: containers and pods have volumes of a cluster whose home is killed. They go on without an error, though nobody
// chose how volumes are mounted.
func TestPlugins(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	client := n.machine()
	one := all[0]
	var urls []string
	for _, m := range all {
		m.config(door)
		urls = append(urls, "http://"+m.address+":7420")
	}
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...)

	dir, err := os.MkdirTemp("", "p") // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		n.unmountBelow(client, dir)
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	server := []string{"--server", strings.Join(urls, ","), "--token-file", filepath.Join(one.data, "token")}
	docker, csi := filepath.Join(dir, "docker.sock"), filepath.Join(dir, "csi.sock")
	client.plugin(docker, append([]string{"docker", "--socket", docker, "--mounts", filepath.Join(dir, "docker")}, server...)...)
	client.plugin(csi, append([]string{"csi", "--endpoint", "unix://" + csi, "--mounts", filepath.Join(dir, "csi")}, server...)...)

	n.docker(docker, "Create", map[string]any{"Name": "data"})
	container := n.docker(docker, "Mount", map[string]any{"Name": "data", "ID": "1"})["Mountpoint"].(string)
	pod := n.pod(csi, dir)
	home, _ := n.home(all...)
	node := all[slices.IndexFunc(all, func(m *machine) bool { return m != home })]
	own := filepath.Join(dir, "node.sock") // on a node, the plugin finds its server by itself
	node.plugin(own, "docker", "--name", "node", "--socket", own, "--mounts", filepath.Join(dir, "node"), "--data", node.data)
	onNode := n.docker(own, "Mount", map[string]any{"Name": "data", "ID": "1"})["Mountpoint"].(string)
	writers := []*appender{newAppender(t, filepath.Join(container, "log")), newAppender(t, filepath.Join(pod, "log")), newAppender(t, filepath.Join(onNode, "log-of-node"))}
	reach := func() {
		for _, w := range writers {
			w.reach(20)
		}
	}
	reach()
	home.kill()
	reach()
	for _, w := range writers {
		w.end()
	}
	home, _ = n.home(all...)
	writers[0].check(home.run("cat", "/docker/data/log"))
	writers[2].check(home.run("cat", "/docker/data/log-of-node"))
	writers[1].check(home.run("cat", "--volume", "kubernetes", "/csi/volumes/pvc-1/data/log"))

	// The driver finds the new home, too.
	n.docker(docker, "Create", map[string]any{"Name": "more"})

	// What ends need not wait for a server.
	for _, m := range all {
		m.kill()
	}
	begin := time.Now()
	n.endPod(csi, dir)
	n.docker(docker, "Unmount", map[string]any{"Name": "data", "ID": "1"})
	t.Logf("a pod and a container ended within %v while all nodes were away", time.Since(begin))
}

// csi connects to the driver of Kubernetes.
func (n *network) csi(socket string) *grpc.ClientConn {
	n.t.Helper()
	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// endPod takes the volume from the pod, and from its node. Kubernetes would not wait for long.
func (n *network) endPod(socket, dir string) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 30*time.Second)
	defer cancel()
	node := spec.NewNodeClient(n.csi(socket))
	if _, err := node.NodeUnpublishVolume(ctx, &spec.NodeUnpublishVolumeRequest{VolumeId: "kubernetes/pvc-1", TargetPath: filepath.Join(dir, "pod")}); err != nil {
		n.t.Error(err)
	}
	if _, err := node.NodeUnstageVolume(ctx, &spec.NodeUnstageVolumeRequest{VolumeId: "kubernetes/pvc-1", StagingTargetPath: filepath.Join(dir, "staging")}); err != nil {
		n.t.Error(err)
	}
}

// pod gives a new volume to a pod, as Kubernetes does.
func (n *network) pod(socket, dir string) (at string) {
	n.t.Helper()
	conn := n.csi(socket)
	files := &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}
	made, err := spec.NewControllerClient(conn).CreateVolume(n.t.Context(), &spec.CreateVolumeRequest{Name: "pvc-1", VolumeCapabilities: []*spec.VolumeCapability{files}})
	if err != nil {
		n.t.Fatal(err)
	}
	v, node := made.GetVolume(), spec.NewNodeClient(conn)
	staging, at := filepath.Join(dir, "staging"), filepath.Join(dir, "pod")
	if _, err := node.NodeStageVolume(n.t.Context(), &spec.NodeStageVolumeRequest{VolumeId: v.GetVolumeId(), VolumeContext: v.GetVolumeContext(), StagingTargetPath: staging, VolumeCapability: files}); err != nil {
		n.t.Fatal(err)
	}
	if _, err := node.NodePublishVolume(n.t.Context(), &spec.NodePublishVolumeRequest{VolumeId: v.GetVolumeId(), StagingTargetPath: staging, TargetPath: at, VolumeCapability: files}); err != nil {
		n.t.Fatal(err)
	}
	return at
}

// unmountBelow ends all mounts in a directory, whatever they have not saved.
func (n *network) unmountBelow(m *machine, dir string) {
	table, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		n.t.Error(err)
		return
	}
	lines := strings.Split(string(table), "\n")
	for _, line := range slices.Backward(lines) {
		f := strings.Fields(line)
		if len(f) < 2 || !strings.HasPrefix(f[1], dir+"/") {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		if m.command(ctx, "umount", "--force", f[1]).Run() != nil { // it is no volume, but a directory of one
			_ = syscall.Unmount(f[1], syscall.MNT_DETACH)
		}
		cancel()
	}
}
