package live

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// host is a machine with disks, a NAS or a bucket, in a network that reaches nothing else.
type host struct {
	*testing.T
	*harness.Machine
	server *harness.Process
	files  int
}

func newHost(t *testing.T) *host {
	t.Parallel()
	return &host{T: t, Machine: harness.NewMachine(t)}
}

// neighbour returns a host in the same network.
func (h *host) neighbour() *host {
	return &host{T: h.T, Machine: &harness.Machine{Netns: h.Netns, Home: h.TempDir()}}
}

func (h *host) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// strake splits its arguments at spaces.
func (h *host) strake(args string) *exec.Cmd {
	cmd := h.Command(harness.Program(h.T), strings.Fields(args)...)
	cmd.Dir = h.Home
	cmd.Env = append(cmd.Env, "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret")
	if _, err := os.Stat(h.Path("conf")); err == nil { // a connected computer has no data directory
		cmd.Env = append(cmd.Env, "STRAKE_DATA="+h.Path("d"))
	}
	return cmd
}

// run runs commands that must succeed, and returns the output of the last.
func (h *host) run(commands ...string) (out string) {
	h.Helper()
	for _, args := range commands {
		text, err := h.strake(args).CombinedOutput()
		if out = string(text); err != nil {
			h.Fatalf("strake %s: %v: %s", args, err, out)
		}
	}
	return out
}

// onTerminal is run on a terminal of 80 columns.
func (h *host) onTerminal(args string) string {
	h.Helper()
	master, slave := terminal(h.T)
	h.must(unix.IoctlSetWinsize(int(master.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: 80}))
	cmd := h.strake(args)
	cmd.Stdout, cmd.Stderr = slave, slave
	h.must(cmd.Start())
	slave.Close()
	out, _ := io.ReadAll(master) // ends with EIO
	if err := cmd.Wait(); err != nil {
		h.Fatalf("strake %s: %v: %s", args, err, out)
	}
	return strings.ReplaceAll(string(out), "\r", "")
}

func (h *host) configure(text string) { h.must(os.WriteFile(h.Path("conf"), []byte(text), 0o600)) }

func (h *host) serve(flags string) {
	h.server = harness.Serve(h.T, h.strake("serve --config conf "+flags))
}

// start serves a store with these copies and drives.
func (h *host) start(copies string, drives ...string) {
	h.configure(fmt.Sprintf("[volume]\npolicy = \"copies=%s\"\n%s", copies, strings.Join(drives, "")))
	h.serve("")
}

// mountPoint returns a new directory that is unmounted when the test ends.
func (h *host) mountPoint(name string) string {
	dir := h.Path(name)
	h.must(os.Mkdir(dir, 0o755))
	h.Cleanup(func() { unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) })
	return dir
}

func driveConfig(name, tier, path string) string {
	return fmt.Sprintf("[[drive]]\nname = %q\ntier = %q\npath = %q\n", name, tier, path)
}

// disk mounts a disk, and returns the configuration of a drive on it.
func (h *host) disk(name string) string {
	dir := h.mountPoint(name)
	h.must(unix.Mount("strake-test", dir, "tmpfs", 0, "size=2G"))
	return driveConfig(name, "hot", filepath.Join(dir, "s"))
}

// nas is like disk, for a file system that the mount table shows as another machine's.
func (h *host) nas() string {
	harness.FUSE(h.T)
	h.disk("export")
	root, err := fs.NewLoopbackRoot(h.Path("export"))
	h.must(err)
	dir := h.mountPoint("nas")
	_, err = fs.Mount(dir, root, &fs.Options{MountOptions: fuse.MountOptions{Name: "sshfs", FsName: "nas:/share", DirectMount: true}})
	h.must(err)
	return driveConfig("nas", "warm", filepath.Join(dir, "s"))
}

// bucket starts an S3 server at an address that counts as outside the house, and returns the URL of a bucket.
func (h *host) bucket() string {
	const address = "198.51.100.1"
	h.IP("addr add " + address + "/32 dev lo")
	h.must(os.MkdirAll(h.Path("s3/family"), 0o755))
	p := harness.Start(h.T, h.Command(servers.Find(h.T, "versitygw"), "--access", "key", "--secret", "secret", "--port", address+":9000", "--quiet", "posix", h.Path("s3")))
	h.must(p.Await(func() error {
		return h.Do(func() error {
			c, err := net.Dial("tcp", address+":9000")
			if err == nil {
				c.Close()
			}
			return err
		})
	}))
	return "s3://family/s?region=us-east-1&path-style=true&endpoint=http://" + address + ":9000"
}

// unplug takes the directory of a drive away.
func (h *host) unplug(name string) { h.must(os.Rename(h.Path(name+"/s"), h.Path(name+"/gone"))) }

// put stores a new file of 2 MiB.
func (h *host) put() {
	h.Helper()
	h.files++
	data := make([]byte, 2<<20)
	rand.Read(data)
	h.must(os.WriteFile(h.Path("file"), data, 0o600))
	h.run(fmt.Sprint("put file /file", h.files))
}

func (h *host) saveKit() {
	h.Helper()
	h.run("kit -o kit.txt")
	text, err := os.ReadFile(h.Path("kit.txt"))
	h.must(err)
	h.run("kit saved " + strings.Fields(string(text))[3])
}
