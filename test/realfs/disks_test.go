//go:build linux

package realfs

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/test/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// try runs a command line, whose words have no spaces.
func try(t *testing.T, format string, args ...any) (string, error) {
	t.Helper()
	words := strings.Fields(fmt.Sprintf(format, args...))
	out, err := exec.Command(harness.Tool(t, words[0]), words[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", words, err, out)
	}
	return string(bytes.TrimSpace(out)), err
}

func run(t *testing.T, format string, args ...any) string {
	t.Helper()
	out, err := try(t, format, args...)
	must(t, err)
	return out
}

// tempDir is short enough for a socket, and has no character that a mount option would mind.
func tempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "realfs")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func mountPoint(t *testing.T) string {
	dir := tempDir(t)
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// disk is a mounted file system with a cable.
type disk struct {
	drive string // the directory for a drive
	at    string // the mount point that depends on the cable
	// cut makes every request fail. mend undoes that for the same mount; it is nil if the mount cannot survive a cut.
	cut, mend func()
	// hangs is set if requests may wait for the end of a cut instead. Only a server has timeouts for that.
	hangs bool
	// mount mounts it again after a cut, as a new device.
	mount func() error
	// flip inverts a bit of the stored file that contains text, where no cache of this machine sees it.
	flip func(text []byte)
}

// fileSystem makes disks.
type fileSystem struct {
	name string
	make func(*testing.T) *disk
}

var (
	ext4 = onLoop("ext4", "mkfs.ext4 -q -m 0", "mount -o noinit_itable")
	xfs  = onLoop("xfs", "mkfs.xfs -q", "mount")
)

// fileSystems lists those that this kernel has. TestShares adds NFS and SMB.
func fileSystems() []fileSystem {
	if share, ok := shareOfGuest(); ok {
		return []fileSystem{share}
	}
	return []fileSystem{
		ext4, xfs,
		onLoop("btrfs", "mkfs.btrfs -q --mixed", "mount"),
		withoutJournal(onLoop("exfat", "mkfs.exfat", "mount.exfat-fuse")),
		withoutJournal(onLoop("ntfs", "mkfs.ntfs --quick", "ntfs-3g")),
		{"mergerfs", newUnion}, {"sshfs", newSSHFS},
		{"rclone", func(t *testing.T) *disk { return newRclone(t, "off") }},
	}
}

func onLoop(name, mkfs, mount string) fileSystem {
	return fileSystem{name, func(t *testing.T) *disk {
		harness.Slow(t)
		harness.FUSE(t)
		if _, err := os.Stat("/dev/loop-control"); err != nil {
			t.Skip("needs loop devices")
		}
		image, loop := filepath.Join(tempDir(t), "image"), (*os.File)(nil)
		run(t, "truncate -s 600M %s", image)
		// Closing the descriptor leaves the device to its mount.
		attach := func() {
			loop.Close()
			var err error
			loop, err = os.Open(run(t, "losetup --find --show %s", image))
			must(t, err)
			limitLoop(t, loop, 0)
		}
		attach()
		t.Cleanup(func() { loop.Close() })
		run(t, "%s %s", mkfs, loop.Name())
		d := &disk{at: mountPoint(t)}
		d.drive = d.at + "/drive"
		d.cut, d.mend = func() { limitLoop(t, loop, 512) }, func() { limitLoop(t, loop, 0) }
		d.flip = func(text []byte) { flipIn(t, image, text) }
		d.mount = func() error {
			attach()
			_, err := try(t, "%s %s %s", mount, loop.Name(), d.at)
			return err
		}
		run(t, "%s %s %s", mount, loop.Name(), d.at)
		return d
	}}
}

// withoutJournal cuts and mends the disks of a FUSE driver only between its requests. Half of a rename would damage the file
// system itself, which then loses later changes or refuses them until it is repaired.
func withoutJournal(f fileSystem) fileSystem {
	return fileSystem{f.name, func(t *testing.T) *disk {
		d := f.make(t)
		cut, mend := d.cut, d.mend
		d.cut, d.mend = func() { betweenRequests(t, d.at, cut) }, func() { betweenRequests(t, d.at, mend) }
		return d
	}}
}

// betweenRequests calls f while the single-threaded driver of a mount is stopped in its read(2) of /dev/fuse.
func betweenRequests(t *testing.T, at string, f func()) {
	pid, err := strconv.Atoi(run(t, "pgrep --newest --full /dev/loop[0-9]+.%s$", at))
	must(t, err)
	defer unix.Kill(pid, unix.SIGCONT)
	harness.Eventually(t, "the driver waits for a request", func() error {
		if call := stop(t, pid); !strings.HasPrefix(call, fmt.Sprint(unix.SYS_READ, " ")) {
			must(t, unix.Kill(pid, unix.SIGCONT))
			return fmt.Errorf("its system call is %s", call)
		}
		return nil
	})
	f()
}

// stop stops a process, and returns its line in /proc/PID/syscall. The signal first wakes it, and it counts as running until
// it gets a processor.
func stop(t *testing.T, pid int) string {
	must(t, unix.Kill(pid, unix.SIGSTOP))
	harness.Eventually(t, "the driver has stopped", func() error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		must(t, err)
		if !bytes.Contains(status, []byte("\nState:\tT")) {
			return errors.New("its state is not T")
		}
		return nil
	})
	call, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", pid))
	must(t, err)
	return string(call)
}

// limitLoop makes a loop device fail all requests beyond size bytes, or none if that is 0. The device ends with its last user.
func limitLoop(t *testing.T, loop *os.File, size uint64) {
	info, err := unix.IoctlLoopGetStatus64(int(loop.Fd()))
	must(t, err)
	info.Sizelimit, info.Flags = size, info.Flags|unix.LO_FLAGS_AUTOCLEAR
	harness.Eventually(t, "the loop device has its new size", func() error { return unix.IoctlLoopSetStatus64(int(loop.Fd()), info) })
}

// flipIn inverts a bit wherever the files at or below root have text. It keeps their times.
func flipIn(t *testing.T, root string, text []byte) {
	flipped := false
	must(t, filepath.Walk(root, func(name string, info fs.FileInfo, err error) error {
		if osfs.Absent(err) || err == nil && info.Size() < 64<<10 {
			return nil
		}
		must(t, err)
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		must(t, err)
		defer f.Close()
		piece := make([]byte, 1<<20+len(text)-1)
		for off, end := f.Seek(0, unix.SEEK_DATA); end == nil; off, end = f.Seek(off+1<<20, unix.SEEK_DATA) {
			n, _ := f.ReadAt(piece, off)
			for i := bytes.Index(piece[:n], text); i >= 0; i = bytes.Index(piece[:n], text) {
				piece[i] ^= 1
				_, err := f.WriteAt(piece[i:i+1], off+int64(i))
				must(t, err)
				flipped = true
			}
		}
		return os.Chtimes(name, info.ModTime(), info.ModTime())
	}))
	if !flipped {
		t.Fatalf("%s does not have the bytes to damage", root)
	}
}

// newUnion returns a pool of two disks with the policy that keeps a directory on one disk. The drive's private directory is on the
// first, which is then closed to new directories. The cable is that of the second.
func newUnion(t *testing.T) *disk {
	first, second := ext4.make(t), ext4.make(t)
	must(t, os.MkdirAll(first.drive+"/.strake", 0o700))
	must(t, os.Mkdir(second.drive, 0o700))
	run(t, "fallocate -l 400M %s/ballast", first.at)
	pool := mountPoint(t)
	run(t, "mergerfs -o category.create=epmfs,minfreespace=1M %s:%s %s", first.at, second.at, pool)
	second.drive = pool + "/drive"
	return second
}

// newServed returns a FUSE mount of another directory. A cut kills its process.
func newServed(t *testing.T, command func(far, at string) *exec.Cmd) *disk {
	harness.Slow(t)
	harness.FUSE(t)
	far, d := tempDir(t), &disk{at: mountPoint(t)}
	d.drive = d.at + "/drive"
	var p *harness.Process
	d.cut = func() { p.Kill() }
	d.flip = func(text []byte) { flipIn(t, far, text) }
	d.mount = func() (err error) {
		p, err = harness.Launch(command(far, d.at))
		must(t, err)
		return p.Await(func() error {
			if !device.Mounted(d.at) {
				return fs.ErrNotExist
			}
			return nil
		})
	}
	must(t, d.mount())
	t.Cleanup(d.cut)
	return d
}

func newRclone(t *testing.T, cacheMode string) *disk {
	home := tempDir(t)
	return newServed(t, func(far, at string) *exec.Cmd {
		return exec.Command(harness.Tool(t, "rclone"), "mount", far, at, "--config", "", "--cache-dir", home, "--vfs-cache-mode", cacheMode)
	})
}

// newSSHFS returns a mount that reconnects, and so survives a cut while its open files do not.
func newSSHFS(t *testing.T) *disk {
	home := tempDir(t)
	script := fmt.Sprintf("#!/bin/sh\necho $$ >%s/pid\n[ -e %[1]s/cut ] || exec %s\n", home, harness.Tool(t, "/usr/lib/openssh/sftp-server"))
	must(t, os.WriteFile(home+"/ssh", []byte(script), 0o600))
	d := newServed(t, func(far, at string) *exec.Cmd {
		os.Remove(home + "/cut")
		return exec.Command(harness.Tool(t, "sshfs"), "-f", "-o", "reconnect,ssh_command=sh "+home+"/ssh", "localhost:"+far, at)
	})
	d.mend = func() { must(t, os.Remove(home+"/cut")) }
	d.cut = func() {
		must(t, os.WriteFile(home+"/cut", nil, 0o600))
		run(t, "pkill -KILL --pidfile %s/pid", home)
	}
	return d
}

// outage is a way for a disk to go, and to come back.
type outage struct {
	name       string
	begin, end func(*testing.T, *disk)
	unnoticed  bool // nobody waits between the two
}

var outages = []outage{
	{name: "reset", begin: func(_ *testing.T, d *disk) { d.cut() }, end: mendOrRemount},
	{name: "pulled", begin: pull, end: remount},
	{name: "detached", begin: detach, end: remount},
	{name: "unnoticed", begin: detach, end: remount, unnoticed: true},
	{name: "other-disk", begin: func(t *testing.T, d *disk) {
		detach(t, d)
		run(t, "mount -t tmpfs other %s", d.at)
	}, end: func(t *testing.T, d *disk) {
		expectEmpty(t, d.at)
		must(t, unix.Unmount(d.at, unix.MNT_DETACH))
		remount(t, d)
	}},
}

// pull is followed by an operator's umount, which needs Strake to let go.
func pull(t *testing.T, d *disk) {
	if d.hangs { // a waiting call keeps it busy
		detach(t, d)
		return
	}
	d.cut()
	unmount(t, d)
}

// unmount waits until nothing keeps the disk busy.
func unmount(t *testing.T, d *disk) {
	harness.Eventually(t, "the disk can be unmounted", func() error { return unix.Unmount(d.at, 0) })
}

// detach is followed by a lazy unmount, as udisks and systemd make it.
func detach(t *testing.T, d *disk) {
	d.cut()
	must(t, unix.Unmount(d.at, unix.MNT_DETACH))
}

func remount(t *testing.T, d *disk) {
	expectEmpty(t, d.at)
	harness.Eventually(t, "the disk can be mounted", d.mount)
}

// mendOrRemount mounts the disk anew only if the file system has given up.
func mendOrRemount(t *testing.T, d *disk) {
	if d.mend != nil {
		if d.mend(); osfs.ReplaceFile(osfs.OS{}, d.at+"/alive", []byte("alive"), 0o600) == nil {
			return
		}
	}
	unmount(t, d)
	remount(t, d)
}

func expectEmpty(t *testing.T, dir string) {
	t.Helper()
	if names, err := (osfs.OS{}).ReadDir(dir); err != nil || len(names) > 0 {
		t.Fatalf("the mount point has %q, %v", names, err)
	}
}

// forEach runs a test in parallel on each file system.
func forEach(t *testing.T, list []fileSystem, test func(*testing.T, fileSystem)) {
	for _, f := range list {
		t.Run(f.name, func(t *testing.T) {
			if f.name != "rclone" { // it fails the writes during which another test starts a program
				t.Parallel()
			}
			test(t, f)
		})
	}
}
