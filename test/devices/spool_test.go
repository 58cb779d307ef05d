package devices

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/test/harness"
)

// spoolRig is a machine that mounts from a server on its loopback interface.
type spoolRig struct {
	*machine
	server    *harness.Process
	data, url string
}

func newSpoolRig(t *testing.T) *spoolRig {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	t.Parallel()
	r := &spoolRig{machine: newMachine(t, harness.Program(t))}
	r.serve("first", "127.0.0.1:7420")
	return r
}

func (r *spoolRig) serve(store, address string) {
	r.data, r.url = r.Path(store), "http://"+address
	r.server = harness.Serve(r.T, r.Command(r.strake, "serve", "--data", r.data, "--listen", address))
}

func (r *spoolRig) mount(name string, flags ...string) *harness.Process {
	args := []string{"mount", r.Path(name), "--foreground", "--server", r.url, "--token-file", filepath.Join(r.data, "token")}
	r.Cleanup(func() { _ = r.Command(r.strake, "umount", "--force", r.Path(name)).Run() }) // after the process is killed
	p := harness.Start(r.T, r.Command(r.strake, append(args, flags...)...))
	harness.Until(r.T, "the mount", func() bool { return strings.Contains(p.Output(), "mounted at") })
	return p
}

func (r *spoolRig) reports() []mount.Report {
	out, _ := r.Command(r.strake, "spool", "--json").Output() // it fails while something is unsent
	var got struct{ Mounts []mount.Report }
	must(r.T, json.Unmarshal(out, &got))
	return got.Mounts
}

var letter = strings.Repeat("Dear Anna, this is the only copy.\n", 9000)

// strand writes a file into dir, and kills the server before it has saved that. It returns the file's name once the
// spool has it.
func (r *spoolRig) strand(dir string) string {
	for try := range 10 {
		name := fmt.Sprint("letter", try)
		must(r.T, os.WriteFile(filepath.Join(dir, name), []byte(letter), 0o644))
		r.server.Kill()
		reports := r.reports()
		if i := slices.IndexFunc(reports, func(m mount.Report) bool { return !m.Saved }); i >= 0 {
			harness.Until(r.T, "the file is on the disk", func() bool {
				st, err := mount.OfflineDir(reports[i].Spool).Status()
				return err == nil && st.UnsentFiles > 0 && len(st.Lost) == 0
			})
			return name
		}
		r.serve("first", "127.0.0.1:7420") // the server was faster
	}
	r.Fatal("the server saved each file before it was killed")
	return ""
}

func (r *spoolRig) hasLetter(name string) {
	r.Helper()
	if got, err := os.ReadFile(name); string(got) != letter {
		r.Fatalf("%s has %d of %d bytes: %v", name, len(got), len(letter), err)
	}
}

func (r *spoolRig) noLitter() {
	r.Helper()
	for _, dir := range []string{".local/state/strake/spool", ".config/strake/spool-keys"} {
		if left, err := os.ReadDir(r.Path(dir)); err != nil || len(left) > 0 {
			r.Errorf("%s: %v, %v", dir, left, err)
		}
	}
}

// The spool of a killed mount goes to its own volume of its own store, wherever that is mounted next.
func TestSpoolOfKilledMount(t *testing.T) {
	r := newSpoolRig(t)
	r.run("", "volume", "create", "other", "--data", r.data)
	killed := r.mount("a")
	name := r.strand(r.Path("a"))
	killed.Kill()
	r.refused(name, "umount", r.Path("a"))
	r.refused(name, "status")
	staysEmpty := func(flags ...string) {
		t.Helper()
		r.mount("a", flags...)
		if got, _ := filepath.Glob(r.Path("a/letter*")); len(got) > 0 {
			t.Fatalf("%s %v has received %v", r.data, flags, got)
		}
		r.run("unmounted", "umount", r.Path("a"))
	}
	r.serve("second", "127.0.0.1:7420")
	staysEmpty()
	r.serve("first", "127.0.0.1:7430")
	staysEmpty("--volume", "other")
	r.refused(name, "status", "--check", "--server", r.url, "--token-file", filepath.Join(r.data, "token"))

	r.mount("b")
	r.hasLetter(r.Path("b/" + name))
	r.run("everything is saved", "spool")
	r.run("unmounted", "umount", r.Path("b"))
	r.noLitter()
}

func TestSpoolOfGoneServer(t *testing.T) {
	r := newSpoolRig(t)
	r.mount("a", "-o", "spool="+r.Path("chosen"))
	name := r.strand(r.Path("a"))
	r.refused(r.Path("chosen"), "umount", "--force", r.Path("a"))
	var got struct{ Files []string }
	must(t, json.Unmarshal([]byte(r.run(name, "spool", "extract", "--json", r.reports()[0].Spool)), &got))
	r.hasLetter(got.Files[0])
	r.refused("move it elsewhere", "spool")
	must(t, os.Remove(got.Files[0]))
	r.run("no spool has unsent files", "spool")
}

// A running mount delivers what another one leaves, and the helper of umount(8) reports a dead mount's files.
func TestSpoolOfSibling(t *testing.T) {
	harness.NightlyOnly(t)
	r := newSpoolRig(t)
	killed := r.mount("a")
	r.mount("b")
	name := r.strand(r.Path("a"))
	r.refused("a mount uses", "spool", "extract", r.reports()[0].Spool)
	killed.Kill()
	helper := r.Path("umount.fuse.strake")
	must(t, os.Symlink(r.strake, helper))
	if out, err := r.Command(helper, r.Path("a")).CombinedOutput(); err == nil || !strings.Contains(string(out), name) {
		t.Errorf("the helper: %v: %s", err, out)
	}
	must(t, os.Remove(r.Path("a"))) // it is unmounted
	r.serve("first", "127.0.0.1:7420")
	harness.Until(t, "the delivery", func() bool { return len(r.reports()) == 1 })
	r.hasLetter(r.Path("b/" + name))
	r.run("unmounted", "umount", r.Path("b"))
	r.noLitter()
}

// While the server cannot take an earlier mount's file, the next mount does not call that file or itself saved.
func TestSpoolThatCannotBeSent(t *testing.T) {
	harness.NightlyOnly(t)
	r := newSpoolRig(t)
	r.mount("a")
	name := r.strand(r.Path("a"))
	r.refused(name, "umount", "--force", r.Path("a"))
	r.serve("first", "127.0.0.1:7420")
	if r.run("", "cat", "/"+name, "--data", r.data) == letter {
		t.Skip("the server saved the file just before it was killed")
	}
	r.run("", "quota", "set", "/", "--bytes", "64KiB", "--data", r.data)
	r.mount("a")
	file := r.Path("a/" + name)
	must(t, os.WriteFile(r.Path("a/good"), nil, 0o644))
	if r.Command("sync", file).Run() == nil || os.Rename(file, r.Path("a/good")) == nil {
		t.Fatal("an incomplete file was synced, or has replaced another")
	}
	r.refused(name, "umount", r.Path("a"))
	r.mount("a")
	r.run("", "quota", "set", "/", "--bytes", "1GiB", "--data", r.data)
	harness.Eventually(t, "the delivery", func() error { return r.Command(r.strake, "spool", "sync", r.Path("a")).Run() })
	must(t, os.Rename(file, r.Path("a/good")))
	r.hasLetter(r.Path("a/good"))
	r.run("unmounted", "umount", r.Path("a"))
}

// A stop does not wait for ever for a dead server.
func TestSpoolAtShutdown(t *testing.T) {
	harness.NightlyOnly(t)
	r := newSpoolRig(t)
	stopped := r.mount("a")
	name := r.strand(r.Path("a"))
	must(t, stopped.Signal(syscall.SIGTERM))
	harness.Until(t, "the end of the mount", stopped.Exited)
	r.serve("first", "127.0.0.1:7420")
	r.mount("a")
	r.hasLetter(r.Path("a/" + name))
}

// Docker's unmount returns when the container's files are durable, and fails if they stay in a spool.
func TestSpoolOfDocker(t *testing.T) {
	harness.NightlyOnly(t)
	harness.Tool(t, "curl")
	r := newSpoolRig(t)
	socket, dir := r.Path("docker.sock"), r.Path("docker/data")
	r.Cleanup(func() {
		_ = syscall.Unmount(dir, syscall.MNT_DETACH)
		for _, m := range r.reports() {
			_ = r.Command(r.strake, "umount", "--force", m.Dir).Run()
		}
	})
	start := func() *harness.Process {
		return harness.Start(t, r.Command(r.strake, "docker", "--name", "spooltest", "--socket", socket, "--mounts", r.Path("docker"),
			"--via", "fuse", "--server", r.url, "--token-file", filepath.Join(r.data, "token")))
	}
	plugin := start()
	call := func(name string) error {
		out, err := r.Command("curl", "-sS", "--fail-with-body", "--unix-socket", socket, "-d", `{"Name": "data", "ID": "1"}`,
			"http://plugin/VolumeDriver."+name).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%s: %w: %s", name, err, out)
		}
		return nil
	}
	harness.Eventually(t, "the plugin", func() error { return call("Create") })
	must(t, call("Mount"))
	must(t, os.WriteFile(filepath.Join(dir, "saved"), []byte(letter), 0o644))
	must(t, call("Unmount"))
	r.server.Kill()
	r.run("", "spool")
	r.serve("first", "127.0.0.1:7420")

	must(t, call("Mount"))
	name := r.strand(dir)
	volume := r.reports()[0].Dir
	r.refused("", "umount", "--force", volume)
	if err := call("Unmount"); err == nil {
		t.Error("the unmount has succeeded, although a file is unsent")
	}
	r.serve("first", "127.0.0.1:7420")
	plugin.Kill()
	start()
	harness.Eventually(t, "the delivery, without a container", func() error { return r.Command(r.strake, "spool").Run() })
	must(t, call("Mount"))
	r.hasLetter(filepath.Join(dir, name))
	must(t, call("Unmount"))
}

// A server delivers the spools in its data directory, as a node has them after it has turned failover off.
func TestSpoolOfOwnServer(t *testing.T) {
	r := newSpoolRig(t)
	r.run("", "volume", "create", "other", "--data", r.data)
	killed := r.mount("a", "--volume", "other", "-o", "spool="+filepath.Join(r.data, mount.SpoolName))
	name := r.strand(r.Path("a"))
	killed.Kill()
	r.serve("first", "127.0.0.1:7420")
	if got := r.run("", "cat", "/"+name, "--volume", "other", "--data", r.data); got != letter {
		t.Errorf("the server has %d of %d bytes", len(got), len(letter))
	}
	r.run("no spool has unsent files", "spool", "--data", r.data)
}

// A laptop whose state is in memory does not call a file closed that only its spool has.
func TestSpoolOfLaptopInMemory(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	harness.FUSE(t)
	t.Parallel()
	strake := harness.Program(t)
	nas, laptop := newMachine(t, strake), newMachine(t, strake)
	nas.link("lan", "10.98.0.1/24", laptop, "10.98.0.2/24")
	laptop.IP("link set lan up")
	server := harness.Serve(t, nas.Command(strake, "serve"))
	nas.run("", "network", "open")
	nas.addPerson("Anna")
	state, dir := laptop.Path(".local/state"), laptop.Path("Strake")
	must(t, os.MkdirAll(state, 0o700))
	must(t, syscall.Mount("tmpfs", state, "tmpfs", 0, "size=1g"))
	t.Cleanup(func() {
		_ = laptop.Command(strake, "umount", "--force", dir).Run()
		_ = syscall.Unmount(state, syscall.MNT_DETACH)
	})
	laptop.run("", "connect", "--no-login", nas.code().Code, "10.98.0.1")
	must(t, os.WriteFile(filepath.Join(dir, "home/anna/letter"), []byte(letter), 0o644))
	server.Kill()
	nas.IP("link set lan down")
	harness.Serve(t, nas.Command(strake, "serve"))
	if got := nas.run("", "cat", "/home/anna/letter"); got != letter {
		t.Errorf("the server has %d of %d bytes", len(got), len(letter))
	}
}
