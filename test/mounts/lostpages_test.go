//go:build linux

package mounts

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// overQuota is the size of a file that the quota of TestRefusedPages has no room for. It takes several requests.
const overQuota = 4 << 20

// fillMapping writes a whole file through a memory map, and returns the result of msync(2).
func fillMapping(t *testing.T, path string) error {
	t.Helper()
	f := open(t, "", path, 0)
	defer f.Close()
	must(t, f.Truncate(overQuota))
	m, err := unix.Mmap(int(f.Fd()), 0, overQuota, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(m)
	copy(m, bytes.Repeat([]byte("x"), overQuota))
	return unix.Msync(m, unix.MS_SYNC)
}

func TestRefusedPages(t *testing.T) {
	for _, kind := range []string{"local", "writeback", "remote"} {
		t.Run(kind, func(t *testing.T) { testRefusedPages(t, kind) })
	}
}

func testRefusedPages(t *testing.T, kind string) {
	t.Setenv("XDG_STATE_HOME", t.TempDir()) // the last report outlives its mount
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	r := serve(t, map[string]string{"writeback": "[fuse]\nwriteback = true\n"}[kind])
	dir, spool := t.TempDir(), t.TempDir()
	mount, status := []string{"mount", dir}, "status"
	if kind == "remote" {
		mount, status = append(mount, "--server", r.url, "--token-file", r.data+"/../token", "-o", "spool="+spool), "spool"
	}
	r.run(mount...)
	t.Cleanup(func() {
		r.try("umount", dir)
		r.try("flush", "--accept-loss") // or the server's stop fails
	})
	path, good := dir+"/mapped", dir+"/good"
	must(t, os.WriteFile(good, nil, 0o644))
	lose := func(path string) {
		t.Helper()
		r.run("quota", "set", "/", "--bytes", "64KiB")
		if err := fillMapping(t, path); err == nil {
			t.Fatal("msync succeeds beyond the quota")
		}
		r.run("quota", "set", "/", "--bytes", "1GiB")
	}
	reports := func() []string {
		found, _ := filepath.Glob(spool + "/*/lost-*.txt")
		return found
	}
	expect := func(when string, lost bool) {
		t.Helper()
		if out, _ := r.try(status); strings.Contains(out, "/mapped") != lost {
			t.Errorf("%s, %s says: %s", when, status, out)
		}
		if err := exec.Command("sync", dir).Run(); (err != nil) != lost {
			t.Errorf("%s, sync: %v", when, err)
		}
		if n := len(reports()); kind == "remote" && (n > 1 || (n == 1) != lost) {
			t.Errorf("%s, there are %d reports", when, n)
		}
	}

	for name, repair := range map[string]func() error{
		"a retry":      func() error { return fillMapping(t, path) },
		"a truncation": func() error { return os.Truncate(path, 0) },
		"O_TRUNC":      func() error { return os.WriteFile(path, nil, 0o644) },
		"a deletion":   func() error { return errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o644)) },
	} {
		lose(path)
		expect("before "+name, true)
		if err := errors.Join(repair(), os.Rename(path, good)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		expect("after "+name, false)
	}

	scratch := open(t, "", path, 0)
	must(t, os.Remove(path))
	lose(fmt.Sprint("/proc/self/fd/", scratch.Fd()))
	expect("for a file without a name", false)
	scratch.Close()

	if kind == "remote" {
		lose(path)
		expect("before the report is deleted", true)
		for _, report := range reports() {
			must(t, os.Remove(report))
		}
		expect("after the report is deleted", false)
	}

	lose(path)
	f := open(t, "", path, 0)
	_, err := f.WriteAt(make([]byte, 4096), overQuota/2) // it repairs only a part
	must(t, err)
	if first, second := f.Sync(), f.Sync(); first == nil || second != nil {
		t.Errorf("fsync by a new descriptor: %v, and then %v", first, second)
	}
	f.Close()
	for range 2 {
		r.try("flush")
		expect("after a flush", true)
		if os.Rename(path, good) == nil {
			t.Error("the incomplete file has replaced another")
		}
	}
	umount := []string{"umount", dir}
	if kind == "writeback" {
		umount = append(umount, "--force")
	}
	if out, err := r.try(umount...); err == nil || !strings.Contains(out, "/mapped") {
		t.Errorf("umount: %v: %s", err, out)
	}
	if out, _ := r.try(status); !strings.Contains(out, "/mapped") {
		t.Errorf("after the unmount, %s says: %s", status, out)
	}
}
