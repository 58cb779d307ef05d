package csi

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/test/harness"
)

// TestKubelet does with volumes by FUSE what kubelet 1.34 and a container runtime do, with their mount propagation. The node is
// a set of namespaces, whose processes and mounts all end with the test.
func TestKubelet(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	node := exec.Command("unshare", "--mount", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-c", `ip link set lo up && "$0"`, got(os.Executable()))
	node.Env = append(os.Environ(), "STRAKE="+harness.Program(t), "STRAKE_CSI_SCRIPT=kubelet", "HOME=/run/home", "STRAKE_DATA="+t.TempDir())
	if out, err := node.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

const (
	kubeletDir = "/run/kubelet"
	mountsDir  = kubeletDir + "/plugins/strake/volumes"
	serverURL  = "http://127.0.0.1:7420"
)

func playKubelet(k *kube) {
	inherited := mountinfo.Table("self") // tests of other packages have mounts meanwhile
	k.boot()
	playGroup(k)
	playWholeVolume(k)
	playRepair(k)
	playUpgrade(k)
	playRestart(k)
	playLoss(k)
	for _, m := range mountinfo.Table("self") {
		if _, foreign := mountinfo.At(inherited, m.At); !foreign {
			want(m.Type != fusemount.Type || filepath.Dir(filepath.Dir(m.At)) == mountsDir, "%s is still mounted", m.At)
		}
	}
}

func shell(script string) {
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	want(err == nil, "%s: %v\n%s", script, err, out)
}

func eventually(try func() error) { must(harness.Poll(time.Minute, try)) }

// boot starts a server, and the driver with a mount namespace of its own that shares kubelet's directory. The node has a stub
// for systemd.
func (k *kube) boot() {
	shell(`mount -t tmpfs -o mode=755 run /run
mkdir -p /run/systemd/system /run/bin /run/home /run/container ` + kubeletDir + `
mount --bind ` + kubeletDir + ` ` + kubeletDir + `; mount --make-rshared ` + kubeletDir)
	must(os.WriteFile("/run/bin/systemd-run", []byte("#!/bin/sh\nwhile [ \"$1\" != -- ]; do shift; done; shift; exec \"$@\"\n"), 0o755))
	must(exec.Command(os.Getenv("STRAKE"), "serve", "--data", "/run/data", "--listen", "127.0.0.1:7420").Start())
	for name, value := range map[string]string{"PATH": "/run/bin:" + os.Getenv("PATH"), "STRAKE_SERVER": serverURL, "STRAKE_TOKEN_FILE": "/run/data/token"} {
		must(os.Setenv(name, value))
	}
	eventually(func() error { _, err := ask("GET", "/v1/status"); return err })
	k.program = slices.Concat([]string{"unshare", "--mount", "--propagation", "unchanged"}, k.program, []string{"--protocol", "fuse", "--apply-fs-group", "--mounts", mountsDir})
	k.dir, k.staging = kubeletDir+"/pods", kubeletDir+"/plugins/kubernetes.io/csi/strake"
	k.start()
}

// playGroup has pods with an fsGroup.
func playGroup(k *kube) {
	offers := got(k.NodeGetCapabilities(ctx(), &spec.NodeGetCapabilitiesRequest{})).GetCapabilities()
	want(slices.ContainsFunc(offers, func(c *spec.NodeServiceCapability) bool {
		return c.GetRpc().GetType() == spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP
	}), "kubelet walks the volume itself, as the driver offers only %v", offers)
	group := func(gid string) *spec.VolumeCapability {
		c := capability(false, spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER)
		c.GetMount().VolumeMountGroup = gid
		return c
	}
	is := func(path string, gid uint32, mode fs.FileMode) {
		info := got(os.Stat(path))
		has := info.Sys().(*syscall.Stat_t).Gid
		want(has == gid && info.Mode() == mode, "%s has group %d and %v, want %d and %v", path, has, info.Mode(), gid, mode)
	}
	v := k.create(claim("group", 16*mib, many, "mode", "0700"))
	at := k.give(v, many, "root", false)
	shell("cd " + at + "; umask 77; mkdir dir; touch dir/old /run/outside; ln -s /run/outside link")
	k.publish(v, group("2000"), "reader", true)
	is(at, 0, fs.ModeDir|0o700)

	pod := exec.Command("sh", "-ec", "echo more >>dir/old; umask 77; touch dir/new")
	pod.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000, Gid: 1000, Groups: []uint32{2000}}}
	must(os.Chdir(k.publish(v, group("2000"), "first", false))) // the user may not pass kubelet's directories
	out, err := pod.CombinedOutput()
	want(err == nil, "the pod cannot use its volume: %v\n%s", err, out)
	must(os.Chdir("/"))
	is(at, 2000, fs.ModeDir|fs.ModeSetgid|0o770)
	is("/run/outside", 0, 0o600)

	k.publish(v, group("2000"), "second", false)
	is(at+"/dir/new", 2000, 0o600) // a walk would have changed it
	k.publish(v, group("3000"), "third", false)
	is(at+"/dir/new", 3000, 0o660)

	existing := &spec.Volume{VolumeId: "existing", VolumeContext: map[string]string{"path": "/kubernetes/csi/volumes/group/data/dir", "protocol": "fuse"}}
	there := k.give(existing, group("4000"), "guest", false)
	is(there+"/new", 3000, 0o660)
	existing.VolumeContext["applyFSGroup"] = "true"
	k.publish(existing, group("4000"), "owner", false)
	is(there+"/new", 4000, 0o660)
	k.take(existing, "guest", "owner")
	k.take(v, "root", "reader", "first", "second", "third")
}

func wholeVolume() *spec.Volume {
	return &spec.Volume{VolumeId: "whole", VolumeContext: map[string]string{"path": "/kubernetes", "protocol": "fuse"}}
}

// playWholeVolume has a claim with the device and root of the driver's own mount.
func playWholeVolume(k *kube) {
	k.give(wholeVolume(), capability(false, spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER), "whole", false)
	k.take(wholeVolume(), "whole")
}

// subPaths are those of one pod: a directory, one within it, and a file.
var subPaths = []string{"sub", "sub/deep", "sub/f"}

// fill writes the file f into each directory of a volume.
func fill(at string) {
	must(os.MkdirAll(at+"/sub/deep", 0o755))
	for _, dir := range []string{"", "/sub", "/sub/deep"} {
		write(at+dir+"/f", "one")
	}
}

// bindSubPaths mounts subPaths as kubelet does, and returns where.
func bindSubPaths(volume string) (binds []string) {
	must(os.MkdirAll(kubeletDir+"/pods/volume-subpaths", 0o750))
	for i, sub := range subPaths {
		at := fmt.Sprint(kubeletDir, "/pods/volume-subpaths/", i)
		if got(os.Stat(volume + "/" + sub)).IsDir() {
			must(os.Mkdir(at, 0o750))
		} else {
			write(at, "")
		}
		must(syscall.Mount(volume+"/"+sub, at, "", syscall.MS_BIND, ""))
		binds = append(binds, at)
	}
	return binds
}

// cleanSubPaths unmounts each once, as kubelet does before it unpublishes the volume.
func cleanSubPaths(binds []string) {
	for _, at := range binds {
		eventually(func() error { return syscall.Unmount(at, 0) }) // it is busy while the driver probes it
		must(os.Remove(at))
	}
}

// readable requires that each path is the file f, or has it.
func readable(paths ...string) error {
	for _, path := range paths {
		b, err := os.ReadFile(path + "/f")
		if errors.Is(err, syscall.ENOTDIR) {
			b, err = os.ReadFile(path)
		}
		if err != nil || string(b) != "one" {
			return fmt.Errorf("%s has %q: %w", path, b, err)
		}
	}
	return nil
}

// repaired waits until each path has one mount, which works.
func repaired(paths ...string) {
	eventually(func() error {
		for _, path := range paths {
			stack, _ := mountinfo.Stack(mountinfo.Table("self"), path)
			want(len(stack) > 0, "%s shows the disk of the node", path)
			if err := syscall.Statfs(path, new(syscall.Statfs_t)); err != nil || len(stack) != 1 {
				return fmt.Errorf("%s has %d mounts: %w", path, len(stack), err)
			}
		}
		return readable(paths...)
	})
}

// container starts one that has a volume and none of kubelet's mounts. It returns the volume as the container sees it.
func container(volume string) (inside string, stop func()) {
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", "mount --rbind "+volume+" /run/container; umount -l "+kubeletDir+"; echo; exec sleep 1h")
	out := got(cmd.StdoutPipe())
	must(cmd.Start())
	got(bufio.NewReader(out).ReadString('\n'))
	return fmt.Sprintf("/proc/%d/root/run/container", cmd.Process.Pid), func() {
		must(cmd.Process.Kill())
		_ = cmd.Wait()
	}
}

// killMount kills the process behind all mounts and its keeper, which ends the connection. Nothing is unsaved then, or an unpublish would fail.
func killMount() {
	shell(os.Getenv("STRAKE") + " spool")
	killMountNow()
}

func killMountNow() {
	pid := mountProcess()
	must(syscall.Kill(pid, syscall.SIGSTOP)) // or it would start another keeper
	for _, keeper := range strings.Fields(string(got(exec.Command("pgrep", "-P", fmt.Sprint(pid)).Output()))) {
		killProcess(got(strconv.Atoi(keeper)))
	}
	killProcess(pid)
}

func killProcess(pid int) {
	must(syscall.Kill(pid, syscall.SIGKILL))
	awaitExit(pid)
}

func awaitExit(pid int) {
	eventually(func() error {
		if threads, _ := os.ReadDir(fmt.Sprint("/proc/", pid, "/task")); len(threads) > 1 {
			return fmt.Errorf("process %d is still there", pid)
		}
		return nil
	})
}

// playRestart has a pod keep a file open while the process behind its mount is killed, and then replaced by a driver of
// another generation. A token stands in for the program: both are part of the generation.
func playRestart(k *kube) {
	v, late := k.create(claim("restart", 16*mib, many)), k.create(claim("next", 16*mib, many))
	at := k.give(v, many, "a", false)
	log := got(os.Create(at + "/log"))
	add := func(word string) {
		got(log.WriteString(word))
		must(log.Sync())
	}
	add("one ")
	shell(os.Getenv("STRAKE") + " spool") // as in killMount
	killProcess(mountProcess())
	k.give(late, many, "next", false) // a call that waits for the mount must not keep the driver from continuing it
	add("two ")

	old := mountProcess()
	shell("STRAKE_SERVER= STRAKE_TOKEN_FILE= " + os.Getenv("STRAKE") + " token create next --role admin --data /run/data >/run/token")
	must(os.Setenv("STRAKE_TOKEN_FILE", "/run/token"))
	k.kill()
	k.start()
	awaitExit(old)
	add("three")
	must(log.Close())
	b := k.publish(v, many, "b", true)
	want(read(b+"/log") == "one two three", "the file has %q", read(b+"/log"))
	k.take(late, "next")
	k.give(late, many, "next", false)
	own := got(filepath.Glob(mountsDir + "/*/kubernetes"))
	want(len(own) == 1, "the volume has several caches: %q", own)
	k.take(v, "a", "b")
	k.take(late, "next")
}

// playRepair ends the connection behind the mounts. Pods come and go afterwards without harm to others.
func playRepair(k *kube) {
	v, late := k.create(claim("repair", 16*mib, many)), k.create(claim("late", 16*mib, many))
	a, b, s := k.give(v, many, "a", false), k.publish(v, many, "b", true), k.publish(v, many, "s", false)
	fill(a)
	binds := bindSubPaths(s)
	inside, stop := container(b)

	killMount()
	_, _ = os.Stat(s + "/sub/f")      // the kernel forgets the names that it cannot confirm
	k.give(late, many, "late", false) // another claim may be the first to notice
	repaired(append([]string{a, b, s}, binds...)...)
	eventually(func() error { return readable(inside) })

	killMount()
	c := k.publish(v, many, "c", false) // or a new pod
	must(readable(c, inside))
	repaired(append([]string{a, b, s}, binds...)...)

	k.unpublish(v, "a")
	must(readable(append([]string{b, c, s, inside}, binds...)...))
	cleanSubPaths(binds)
	k.unpublish(v, "s")
	must(readable(b, c, inside, k.publish(v, many, "d", false)))
	for _, at := range []string{b, inside} {
		err := os.WriteFile(at+"/g", nil, 0o644)
		want(errors.Is(err, syscall.EROFS), "a pod that may only read can write to %s: %v", at, err)
	}
	stop()
	k.take(v, "b", "c", "d")
	k.take(late, "late")
}

// playLoss kills the process behind the mounts after it has reported a loss. The pod's unpublish fails, but only once.
func playLoss(k *kube) {
	v := k.create(claim("loss", 16*mib, many))
	at := k.give(v, many, "a", false)
	fill(at)
	shell(os.Getenv("STRAKE") + " spool")
	for _, marker := range got(filepath.Glob(os.Getenv("STRAKE_DATA") + "/spool/*/clean")) {
		write(filepath.Dir(marker)+"/lost-1.txt", `"/letter" was not saved.`)
	}
	killMountNow()
	repaired(at)
	_, err := k.NodeUnpublishVolume(ctx(), &spec.NodeUnpublishVolumeRequest{VolumeId: v.GetVolumeId(), TargetPath: at})
	want(err != nil && strings.Contains(err.Error(), "/letter"), "unpublish after a loss: %v", err)
	k.take(v, "a")
}

// playUpgrade starts the driver on the mounts of release 0.8: they are at the staging path itself, all are peers, and a
// repair has put living ones on top of dead ones.
func playUpgrade(k *kube) {
	v := k.create(claim("upgrade", 16*mib, many))
	fill(k.give(v, many, "a", false))
	k.take(v, "a")
	k.kill()
	own := got(filepath.Glob(mountsDir + "/*/kubernetes"))[0]
	bind := func(from, to string) string {
		must(os.MkdirAll(to, 0o750))
		must(syscall.Mount(from, to, "", syscall.MS_BIND, ""))
		return to
	}
	data := own + "/csi/volumes/upgrade/data"
	staging := bind(data, k.stagingPath(v))
	a, b, s := bind(staging, k.dir+"/a"), bind(staging, k.dir+"/b"), bind(staging, k.dir+"/s")
	binds := bindSubPaths(s)

	killMount()
	shell(os.Getenv("STRAKE") + " mount --volume=kubernetes --options=fsname=csi.strakefs.github.io:kubernetes " + own)
	must(fusemount.Graft("self", data, mountinfo.Mount{At: staging}))
	must(fusemount.Graft("self", data+"/sub", mountinfo.Mount{At: binds[0]}))
	whole := bind(bind(own, k.stagingPath(wholeVolume())), k.dir+"/whole")
	want(otherRefs(k.stagingPath(wholeVolume())) != nil, "the test does not see why kubelet would not unstage")
	w := newWriter(whole + "/log")
	busy := got(os.Open(k.stagingPath(wholeVolume()))) // as while kubelet looks at it

	k.start()
	repaired(append([]string{a, b, s}, binds...)...)
	for _, v := range []*spec.Volume{v, wholeVolume()} {
		eventually(func() error {
			at := k.stagingPath(v)
			if _, ok := mountinfo.At(mountinfo.Table("self"), at+"/volume"); !ok {
				return fmt.Errorf("%s is as it was, and also mounted at %s", at, strings.Join(otherRefs(at), ", "))
			}
			return k.stage(v, many)
		})
		_ = busy.Close() // the second time it is closed already
	}
	k.unpublish(v, "a")
	cleanSubPaths(binds)
	must(readable(b, s, k.publish(v, many, "c", false)))
	k.take(v, "b", "c", "s")
	w.end(whole + "/log")
	k.take(wholeVolume(), "whole")
}
