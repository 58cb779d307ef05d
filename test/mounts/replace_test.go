//go:build linux

package mounts

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// A program keeps an open file, a deleted one and a lock while the process of a remote mount is stopped, killed and replaced.
func TestReplace(t *testing.T) {
	harness.Slow(t)
	r := serve(t, "")
	dir := filepath.Join(t.TempDir(), "mnt")
	args := []string{"mount", dir, "--server", r.url, "--token", r.token}
	start := func() *harness.Process {
		p := harness.Start(t, exec.Command(r.strake, append(args, "--foreground", "--data", r.data)...))
		must(t, p.Await(func() error {
			if !strings.Contains(p.Output(), "mounted") {
				return errors.New("it has not mounted")
			}
			return nil
		}))
		return p
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // after a failure
	p := start()

	// The files are not this process's own: a child that it starts would close them, and wait for the parked mount.
	program := exec.Command("sh", "-ec", `cd "$0"; exec 3>open 4>deleted; rm deleted; flock 3
while read -r word; do echo $word >&3; echo $word >&4; sync open /dev/fd/4; cmp open /dev/fd/4; echo "$word is written"; done`, dir)
	words, err := program.StdinPipe()
	must(t, err)
	user := harness.Start(t, program)
	var written string
	kept := func(event string) {
		t.Helper()
		_, err := words.Write([]byte(event + "\n"))
		must(t, err)
		must(t, user.Await(func() error {
			if !strings.Contains(user.Output(), event+" is written") {
				return errors.New("no write after: " + event)
			}
			return nil
		}))
		written += event + "\n"
		if got := r.rest(t, "GET", "open", ""); got != written {
			t.Fatalf("the file has %q, want %q", got, written)
		}
		other := open(t, r.local[0], "open", 0)
		defer other.Close()
		if err := syscall.Flock(int(other.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			t.Fatalf("another program locks the file after %s: %v", event, err)
		}
	}
	kept("start")

	must(t, p.Stop())
	p = start()
	kept("stop")

	p.Kill()
	p = start()
	kept("kill")

	r.run("volume", "create", "other")
	for want, more := range map[string][]string{"already": nil, "another store, volume or user": {"--replace", "--volume", "other"}} {
		if out, err := r.try(append(args, more...)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("mount %q: %v, %s; want %q", more, err, out, want)
		}
	}
	kept("refusal")

	r.run(append(args, "--replace")...)
	harness.Until(t, "the replaced process has exited", p.Exited)
	must(t, p.Stop())
	kept("replacement")

	must(t, words.Close())
	harness.Until(t, "the program has exited", user.Exited)
	r.run("umount", dir)
}

// A script with an unsynced file open mounts again after the mount's process was killed. The command starts a child,
// which must not get the file: its close would wait for the mount that the command has yet to continue.
func TestMountInheritsOpenFile(t *testing.T) {
	harness.Slow(t)
	r := serve(t, "")
	dir := filepath.Join(t.TempDir(), "mnt")
	args := []string{"mount", dir, "--server", r.url, "--token", r.token, "--data", r.data}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // after a failure
	first := harness.Start(t, exec.Command(r.strake, append(args, "--foreground")...))
	harness.Until(t, "it has mounted", func() bool { return strings.Contains(first.Output(), "mounted") })
	synced, unsynced := open(t, dir, "synced", 0), open(t, dir, "unsynced", 0)
	write(t, synced, "x")
	must(t, synced.Sync())
	write(t, unsynced, "x")
	first.Kill()

	again := exec.Command(r.strake, args...)
	again.ExtraFiles = []*os.File{unsynced}
	if out, err := again.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	_ = unsynced.Close() // it fails if the kill has lost the write
	write(t, synced, "y")
	must(t, synced.Close())
	wantFile(t, synced.Name(), "xy")
	r.run("umount", dir)
}
