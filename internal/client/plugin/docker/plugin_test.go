package docker_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

type object = map[string]any

// An invalid option is rejected with a description of the valid values, and creates nothing.
func TestOptions(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		name  string
		opts  object
		wants string
	}{
		{"v", object{"color": "red"}, `there is no option "color"; there are gid, inodes, mode, path, policy, quota, size, uid, volume`},
		{"v", object{"quota": "much"}, "want a size such as 10GiB"},
		{"v", object{"quota": "1G", "size": "2G"}, "give only one"},
		{"v", object{"path": "media"}, "such as /media"},
		{"v", object{"path": "/docker/x"}, "under their own names"},
		{"v", object{"mode": "9"}, "permissions such as 0770"},
		{"v", object{"policy": "copies=hot:9"}, "needs at least 8 drives"},
		{"v", object{"volume": "other", "policy": "copies=hot:9"}, "needs at least 8 drives"},
		{"../v", nil, "not a valid volume name"},
	} {
		if _, failed := r.ask("Create", object{"Name": c.name, "Opts": c.opts}); !strings.Contains(failed, c.wants) {
			t.Errorf("%s %v: %q, want %q", c.name, c.opts, failed, c.wants)
		}
	}
	if a := r.must("List", nil); len(a["Volumes"].([]any)) != 0 {
		t.Errorf("left: %v", a)
	}
	if out := r.run("volume", "list"); strings.Contains(out, "other") {
		t.Errorf("left: %s", out)
	}
	if _, failed := r.ask("Mount", object{"Name": "v", "ID": "1"}); !strings.Contains(failed, "there is no volume v") {
		t.Errorf("mounted: %q", failed)
	}
}

// A container keeps its open files though the plugin and the server are killed. It gets its volume back after a crash that has
// also ended the keeper. The volume stays while anybody uses it.
func TestKilled(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.must("Create", object{"Name": "data", "Opts": object{"quota": "10MiB", "policy": "trash=7d", "uid": "1000"}})
	r.must("Create", object{"Name": "data", "Opts": object{"quota": "20MiB"}}) // as a second machine would
	if out := r.run("quota", "show", "/docker/data") + r.run("policy", "show", "/docker/data"); !strings.Contains(out, "20 MiB") && !strings.Contains(out, "20.0 MiB") || !strings.Contains(out, "trash=7d") {
		t.Errorf("quota and policy: %s", out)
	}
	at := r.must("Mount", object{"Name": "data", "ID": "one"})["Mountpoint"].(string)
	c := newContainer(t)
	dir := t.TempDir()
	if said := c.run("mount --bind " + at + " " + dir + " && mount -o remount,bind,ro " + dir + " && cd / && touch " + dir + "/f"); !strings.Contains(said, "Read-only") {
		t.Fatalf("the container can write: %s", said)
	}
	if err := os.WriteFile(filepath.Join(at, "f"), []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}

	r.run("flush")
	c.open("<" + dir + "/f")
	r.plugin.Kill()
	r.server.Kill()
	c.start("cat <&3")
	r.serve()
	if said := c.output(); said != "hello" {
		t.Errorf("after a crash: %s", said)
	}

	r.killWithKeepers()
	if said := c.run("cat " + dir + "/f"); said == "hello" {
		t.Error("the server is still there")
	}
	if err := syscall.Unmount(filepath.Join(r.dir, "mounts/.volumes/main"), syscall.MNT_DETACH); err != nil { // as a stop does
		t.Fatal(err)
	}
	r.serve()
	r.run("mount", filepath.Join(r.dir, "mnt")) // the plugin prefers it to the mount that the container has had
	r.plug()
	if said := c.run("for i in $(seq 1200); do cat " + dir + "/f 2>/dev/null && break; sleep 0.1; done; touch " + dir + "/g"); !strings.HasPrefix(said, "hello") || !strings.Contains(said, "Read-only") {
		t.Errorf("after a restart: %s", said)
	}

	if _, failed := r.ask("Remove", object{"Name": "data"}); !strings.Contains(failed, "in use by 1 container") {
		t.Errorf("removed: %q", failed)
	}
	c.end()
	r.must("Unmount", object{"Name": "data", "ID": "one"})
	r.run("umount", filepath.Join(r.dir, "mnt"))
	if table, err := os.ReadFile("/proc/self/mounts"); err != nil || strings.Contains(string(table), r.dir) {
		t.Errorf("still mounted: %v, %s", err, table)
	}
	r.must("Remove", object{"Name": "data"})
	if out := r.run("trash", "list"); !strings.Contains(out, "/docker/data") {
		t.Errorf("it is not in the trash: %s", out)
	}
	r.run("trash", "restore", "/docker/data")
	if a := r.must("Get", object{"Name": "data"}); a["Volume"] == nil || r.run("cat", "/docker/data/f") != "hello" {
		t.Errorf("it is not back: %v", a)
	}
}

// dropConnection returns when a client has tried to reach the killed server, and failed.
func (r *rig) dropConnection() {
	r.t.Helper()
	l, err := net.Listen("tcp", r.listen)
	if err != nil {
		r.t.Fatal(err)
	}
	defer l.Close()
	_ = l.(*net.TCPListener).SetDeadline(time.Now().Add(harness.Timeout))
	conn, err := l.Accept()
	if err != nil {
		r.t.Fatal(err)
	}
	_ = conn.Close()
}

// With --via fuse and --server, a program in a container keeps its files open though the plugin and the server are killed,
// and the plugin is upgraded.
func TestRemote(t *testing.T) {
	harness.Slow(t)
	r := prepareRig(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r.listen = l.Addr().String()
	l.Close()
	r.serve()
	r.via = []string{"--server", "http://" + r.listen, "--token-file", filepath.Join(r.data(), "token"), "--via", "fuse", "--data", filepath.Join(r.dir, "client")}
	r.plug()
	r.must("Create", object{"Name": "data"})
	at := r.must("Mount", object{"Name": "data", "ID": "one"})["Mountpoint"].(string)
	c := newContainer(t)
	dir := t.TempDir()
	if said := c.run("mount --bind " + at + " " + dir + " && echo one >" + dir + "/f"); said != "" {
		t.Fatal(said)
	}
	c.open(">>" + dir + "/f")
	r.plugin.Kill()
	r.server.Kill()
	c.start("echo two >&3 && sync " + dir + "/f && cat " + dir + "/f")
	r.dropConnection()
	r.serve()
	r.plug()
	if said := c.output(); said != "one two" {
		t.Errorf("after a restart: %q", said)
	}

	// A token stands in for the program: both are part of the generation.
	r.via[3] = filepath.Join(r.dir, "token")
	if err := os.WriteFile(r.via[3], []byte(r.run("token", "create", "next", "--role", "admin")), 0o600); err != nil {
		t.Fatal(err)
	}
	r.plugin.Kill()
	r.plug()
	harness.Until(t, "the plugin has taken the mount over", func() bool { return strings.Contains(r.plugin.Output(), "has taken over") })
	if said := c.run("echo three >&3 && sync " + dir + "/f && cat " + dir + "/f"); said != "one two three" {
		t.Errorf("after an upgrade: %q", said)
	}
	if _, failed := r.ask("Remove", object{"Name": "data"}); !strings.Contains(failed, "in use by 1 container") {
		t.Errorf("removed: %q", failed)
	}
	c.end()
	r.must("Unmount", object{"Name": "data", "ID": "one"})
	harness.Eventually(t, "the volume is unmounted", func() error {
		table, err := os.ReadFile("/proc/self/mounts")
		if strings.Contains(string(table), r.dir) {
			return fmt.Errorf("still mounted: %s", table)
		}
		return err
	})
	r.must("Remove", object{"Name": "data"})
}

// Containers share the page cache of the server's mount, unless its options would restrict or widen what they may do.
func TestServerMount(t *testing.T) {
	r := newRig(t)
	device := func(path string) uint64 {
		t.Helper()
		var st syscall.Stat_t
		if err := syscall.Stat(path, &st); err != nil {
			t.Fatal(err)
		}
		return st.Dev
	}
	mount := func(name string, args ...string) string {
		dir := filepath.Join(r.dir, name)
		r.run(append([]string{"mount", dir}, args...)...)
		return dir
	}
	start := func(name string, options object) uint64 {
		r.must("Create", object{"Name": name, "Opts": options})
		return device(r.must("Mount", object{"Name": name, "ID": "1"})["Mountpoint"].(string))
	}
	end := func(name string) { r.must("Unmount", object{"Name": name, "ID": "1"}) }

	r.run("volume", "create", "other")
	other := mount("other", "--volume", "other")
	unfit := []uint64{device(other)}
	for _, option := range []string{"ro", "noexec", "suid", "noallow_other"} {
		unfit = append(unfit, device(mount(option, "-o", option)))
	}
	own := start("a", nil)
	if slices.Contains(unfit, own) {
		t.Fatalf("a container has the mount %d of %d", own, unfit)
	}
	suits := mount("suits")
	if start("b", nil) != own {
		t.Error("two containers have different mounts")
	}
	end("a")
	end("b")
	if start("a", nil) != device(suits) || start("c", object{"volume": "other"}) != device(other) {
		t.Error("a container does not have the server's mount")
	}
	end("a")
	if err := os.WriteFile(filepath.Join(suits, "docker/a/f"), nil, 0o600); err != nil {
		t.Errorf("the server's mount has ended with the container: %v", err)
	}
	end("c")
}

// A symlink that a container has created cannot redirect a mount to another directory of the host.
func TestSymlinkOut(t *testing.T) {
	r := newRig(t)
	r.must("Create", object{"Name": "all", "Opts": object{"path": "/"}})
	at := r.must("Mount", object{"Name": "all", "ID": "1"})["Mountpoint"].(string)
	r.must("Create", object{"Name": "media", "Opts": object{"path": "/a/media"}})
	if err := os.Rename(filepath.Join(at, "a"), filepath.Join(at, "b")); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/etc", filepath.Join(at, "a")); err != nil {
		t.Fatal(err)
	}
	if a, failed := r.ask("Mount", object{"Name": "media", "ID": "1"}); failed == "" {
		t.Errorf("mounted: %v", a)
	}
	r.must("Unmount", object{"Name": "all", "ID": "1"})
	r.must("Remove", object{"Name": "all"})
	if out := r.run("ls", "/"); !strings.Contains(out, "b") {
		t.Errorf("a volume that points elsewhere took that along: %s", out)
	}
}

// Two machines use one volume of a server elsewhere, by NFS. Neither can remove it from under
// the other. The second one has no mount(8), as a managed plugin.
func TestInUseOnAnotherMachine(t *testing.T) {
	n := vm.New(t)
	bin := harness.Program(t)
	dir := t.TempDir()
	cfg := filepath.Join(dir, "c.toml")
	if err := os.WriteFile(cfg, []byte("[rest]\nlisten = \""+vm.Server+":7420\"\n[nfs]\nlisten = \""+vm.Server+":2049\"\n[[export]]\npath = \"/\"\nclients = [\""+vm.Server+"/24\"]\nsquash = \"none\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(dir, "data")
	harness.Serve(t, n.Command(bin, "serve", "--data", data, "--config", cfg))
	script := `
export STRAKE_SERVER=http://server:7420 STRAKE_TOKEN_FILE=` + data + `/token
PATH=$plugin_path ` + bin + ` docker --socket /tmp/p.sock &
until [ -S /tmp/p.sock ]; do sleep 0.1; done
ask() { curl -sS --unix-socket /tmp/p.sock -d "$2" http://plugin/VolumeDriver.$1; }
`
	first := n.Start("plugin_path=$PATH\n" + script + `
ask Create '{"Name": "data"}'
ask Mount '{"Name": "data", "ID": "1"}'
unshare -m --propagation private sh -c '
	mount --bind /run/strake/strake/data /mnt && echo hello > /mnt/f
	until curl -sf -H "Authorization: Bearer $(cat $STRAKE_TOKEN_FILE)" $STRAKE_SERVER/v1/ls/done >/dev/null; do sleep 1; done' &
until [ -s /run/strake/strake/data/f ]; do sleep 0.1; done
ask Remove '{"Name": "data"}'
wait $!
ask Unmount '{"Name": "data", "ID": "1"}'
`)
	out := n.Run("plugin_path=/nowhere; mv /usr/sbin/mount.nfs /usr/sbin/mount.nfs.away\n" + script + `
until ask Get '{"Name": "data"}' | grep data; do sleep 0.2; done
until ask Mount '{"Name": "data", "ID": "2"}' | grep Mountpoint; do sleep 0.2; done
until cat /run/strake/strake/data/f; do sleep 0.2; done
ask Unmount '{"Name": "data", "ID": "2"}'
ask Remove '{"Name": "data"}'
ask Mount '{"Name": "data", "ID": "3"}'
` + bin + ` mkdir /done
ask Unmount '{"Name": "data", "ID": "3"}'
until ask Remove '{"Name": "data"}' | grep '{}'; do sleep 0.2; done
`)
	if !strings.Contains(out, "hello") || !strings.Contains(out, "volume data is in use on ") {
		t.Errorf("the second machine: %s", out)
	}
	if out, ok := first.Wait(); !ok || !strings.Contains(out, "in use by 1 container") {
		t.Errorf("the first machine: %s", out)
	}
}
