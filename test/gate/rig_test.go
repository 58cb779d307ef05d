//go:build linux

package gate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestMain runs the tests again in namespaces of their own, whose end takes all processes and mounts along.
func TestMain(m *testing.M) {
	if isolated() || exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "ip", "link", "set", "lo", "up").Run() != nil {
		os.Exit(m.Run())
	}
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), childEnv+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		log.Fatal(err)
	}
}

// childEnv marks the process that has the namespaces.
const childEnv = "STRAKE_GATE_CHILD"

func isolated() bool { return os.Getenv(childEnv) != "" && os.Getpid() == 1 }

// Addresses of the server.
const (
	restURL = "http://127.0.0.1:7420"
	s3URL   = "http://127.0.0.1:7421"
	davURL  = "http://127.0.0.1:7422"
)

// The machines that NFS and 9P clients call from.
const (
	trustedHost = "127.0.0.1" // may mount everything
	teamHost    = "127.0.0.2" // may mount team only
)

const configuration = `
[s3]
listen = "127.0.0.1:7421"
[webdav]
listen = "127.0.0.1:7422"
[nfs]
listen = "127.0.0.1:2049"
locks = false
portmap = "off"
[ninep]
listen = "127.0.0.1:564"
`

// The exports are shared settings, so that one can be taken away.
var (
	wholeExport = `{path = "/", clients = ["` + trustedHost + `"], squash = "none", any_port = true}`
	teamExport  = `{path = "` + prefix("/") + team + `", clients = ["` + teamHost + `"], squash = "none", any_port = true}`
)

func (r *rig) setExports(exports ...string) {
	post(r, "/v1/admin/config", api.SettingsChange{Set: map[string]string{"export": "[" + strings.Join(exports, ", ") + "]"}})
}

// The buckets, and the name of a second volume.
const (
	team           = "/team"    // every user may work here
	history        = "/history" // the same, with versions
	private        = "/private" // made by the owner, and in no policy
	privateHistory = "/private-history"
	otherVolume    = "backups"
)

// rig is the server, and its administrator, who prepares the cells and observes their effects.
type rig struct {
	t       *testing.T // the test that runs now
	program string
	root    string
	socket  *rest.Client
	s3      s3Client
	nfs4    nfs4Client
	closers []func()      // of clients
	serial  int           // for names
	hosts   atomic.Uint32 // loopback addresses handed out

	versioned bool // see versionVolume
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// run is t.Run, during which the rig reports to the subtest.
func (r *rig) run(name string, test func()) {
	outer := r.t
	defer func() { r.t = outer }()
	outer.Run(name, func(t *testing.T) {
		r.t = t
		test()
	})
}

func (r *rig) unique(prefix string) string {
	r.serial++
	return fmt.Sprintf("%s-%05d", prefix, r.serial)
}

// newHost is a loopback address that no client has used. The server slows down an address that
// sent wrong secrets, and that must not be the reason of a refusal.
func (r *rig) newHost() net.IP {
	n := r.hosts.Add(1)
	return net.IPv4(127, 1, byte(n>>8), byte(n))
}

func (r *rig) data() string       { return r.root + "/data" }
func (r *rig) localMount() string { return r.root + "/local" }

// serve starts the server on a tmpfs.
func serve(t *testing.T) *rig {
	if _, err := os.Stat("/dev/fuse"); err != nil || !isolated() {
		t.Skip("needs root, FUSE and namespaces")
	}
	r := &rig{t: t}
	r.must(errors.Join(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), unix.Mount("proc", "/proc", "proc", 0, "")))
	// The namespace began with copies of other tests' mounts, and would keep them from ending.
	for dir, kind := range r.mounts() {
		if kind == "fuse.strake" || kind == "nsfs" || strings.HasPrefix(dir, os.TempDir()+"/Test") {
			_ = unix.Unmount(dir, unix.MNT_DETACH) // it may have gone with the one above it
		}
	}
	var err error
	r.program = harness.Program(t)
	r.root, err = os.MkdirTemp("", "gate") // t.TempDir is too long for the path of a socket
	r.must(err)
	t.Cleanup(func() { r.must(errors.Join(unix.Unmount(r.root, unix.MNT_DETACH), os.Remove(r.root))) })
	r.must(errors.Join(
		exec.Command("ip", "link", "set", "lo", "up").Run(),
		unix.Mount("disk", r.root, "tmpfs", 0, "size=8g,mode=755"),
		os.WriteFile(r.root+"/strake.toml", []byte(configuration+nodeConfig(1)), 0o600),
	))

	args := []string{"serve", "--data", r.data(), "--config", r.root + "/strake.toml"}
	r.socket = rest.Dial("", "", r.data())
	if harness.InGroup() {
		harness.Serve(t, exec.Command(r.program, args...))
		r.enterGroup()
	} else {
		harness.Serve(t, exec.Command(r.program, append(args, "--mount", r.localMount())...))
	}
	r.setExports(wholeExport, teamExport)
	r.nfs4 = newNFS4Client(r, &identity{})
	t.Cleanup(func() {
		for _, closeClient := range r.closers {
			closeClient()
		}
	})
	return r
}

// mounts are the types of all file systems, by mount point.
func (r *rig) mounts() map[string]string {
	text, err := os.ReadFile("/proc/self/mounts")
	r.must(err)
	kinds := map[string]string{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		kinds[fields[1]] = fields[2]
	}
	return kinds
}

// call is a request of the administrator.
func call[Resp, Req any](r *rig, method, route string, req Req) (Resp, error) {
	resp, err := rest.Call[Resp](r.t.Context(), r.socket, method, route, inVolume(req))
	if err != nil {
		err = fmt.Errorf("%s %s %+v: %w", method, route, req, err)
	}
	return resp, err
}

// post is a change that the administrator makes.
func post[Req any](r *rig, route string, req Req) {
	r.t.Helper()
	_, err := call[api.Empty](r, http.MethodPost, route, req)
	r.must(err)
}

func (r *rig) batch(ops ...api.BatchOp) {
	r.t.Helper()
	post(r, "/v1/batch", api.Batch{Ops: ops})
}

// Fixtures are open to every uid, so that only a guard stands in the way.
func openDir(p string) api.BatchOp {
	return api.BatchOp{Op: "mkdir", Path: p, Mode: new(uint32(0o777))}
}

func openFile(p string, data []byte) api.BatchOp {
	return api.BatchOp{Op: "put", Path: p, Data: data, Mode: new(uint32(0o666))}
}

func chmod(p string, mode uint32) api.BatchOp {
	return api.BatchOp{Op: "setattr", Path: p, Mode: &mode}
}

func (r *rig) stat(p string) (api.Meta, bool) {
	meta, err := call[api.Meta](r, http.MethodGet, rest.FilePath("/v1/meta", p), api.VolumeReq{})
	return meta, err == nil
}

// has reports whether a path is a file with this content.
func (r *rig) has(p string, content []byte) bool {
	resp, err := r.socket.Do(r.t.Context(), http.MethodGet, rest.FilePath("/v1/files", p), url.Values{"volume": {prefix("")}}, nil, nil)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	r.must(err)
	return bytes.Equal(data, content)
}

// find is the path of the file below dir that has this content.
func (r *rig) find(dir string, content []byte) (found string) {
	r.t.Helper()
	r.must(filepath.WalkDir(r.localMount()+dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !strings.Contains(name, secretName) || !d.Type().IsRegular() {
			return err
		}
		data, err := os.ReadFile(name)
		if bytes.Equal(data, content) {
			found = strings.TrimPrefix(name, r.localMount())
			return fs.SkipAll
		}
		return err
	}))
	if found == "" {
		r.t.Fatalf("no file below %s has the content %q", dir, content)
	}
	return found
}
