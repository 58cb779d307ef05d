//go:build linux

package fuse

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// TestSetOptions reads options as people have them in fstab(5).
func TestSetOptions(t *testing.T) {
	for list, want := range map[string]Options{
		"": {}, "defaults,nofail,_netdev,x-systemd.requires=strake.service,comment=ours": {},
		"ro": {ReadOnly: true}, "ro,rw": {}, "suid, dev": {Suid: true, Dev: true}, "suid,nosuid": {},
		"rw,nosuid,nodev,noexec,noatime,allow_other": {NoExec: true, NoAtime: true, AllowOther: true},
		"noatime,nodiratime,lazytime":                {NoAtime: true, NoDirAtime: true},
		"sync,acl,user_xattr":                        {Sync: true}, "sync,async": {},
		"fsname=/var/lib/strake,ro": {ReadOnly: true, Name: "/var/lib/strake"},
	} {
		var o Options
		if err := o.Set(list); err != nil || o.Suid != want.Suid || o.Dev != want.Dev || o.NoExec != want.NoExec ||
			o.NoAtime != want.NoAtime || o.NoDirAtime != want.NoDirAtime || o.ReadOnly != want.ReadOnly || o.AllowOther != want.AllowOther || o.Name != want.Name || o.Sync != want.Sync {
			t.Errorf("%s: %+v, %v", list, o, err)
		}
	}
	for _, list := range []string{"norw", "noro", "no", "sui", "ro;suid", "size=1g"} {
		if err := new(Options).Set(list); fsapi.KindOf(err) != fsapi.Invalid {
			t.Errorf("%s: %v", list, err)
		}
	}
}

// TestRefusedOptions checks that a usual option that a mount cannot have comes with what to do instead.
func TestRefusedOptions(t *testing.T) {
	for list, want := range map[string]string{"ro,strictatime": "atime=strictatime", "noacl": "always on", "dirsync": "fsync", "umask=022": "chmod"} {
		if err := new(Options).Set(list); fsapi.KindOf(err) != fsapi.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", list, err)
		}
	}
}

// TestOptionsHold asks the kernel for the options of a mount.
func TestOptionsHold(t *testing.T) {
	for list, want := range map[string]int64{
		"":                  unix.ST_NOSUID | unix.ST_NODEV,
		"suid,dev":          0,
		"suid,dev,sync":     unix.ST_SYNCHRONOUS,
		"ro,noexec,noatime": unix.ST_NOSUID | unix.ST_NODEV | unix.ST_RDONLY | unix.ST_NOEXEC | unix.ST_NOATIME,
	} {
		s := mountFS(t, model.New(model.Options{}), func(o *Options) { must(t, o.Set(list)) })
		var st unix.Statfs_t
		must(t, unix.Statfs(s.Dir(), &st))
		const all = unix.ST_SYNCHRONOUS | unix.ST_NOSUID | unix.ST_NODEV | unix.ST_RDONLY | unix.ST_NOEXEC | unix.ST_NOATIME
		if got := st.Flags & all; got != want {
			t.Errorf("%q: flags %#x, want %#x", list, got, want)
		}
	}
}

// TestListingLeavesTheTime lists a directory that was last read long ago.
func TestListingLeavesTheTime(t *testing.T) {
	old := time.Unix(1000, 0)
	for _, c := range []struct {
		options string
		flags   int
		leaves  bool
	}{{"", 0, false}, {"", unix.O_NOATIME, true}, {"noatime", 0, true}, {"nodiratime", 0, true}} {
		s := mountFS(t, model.New(model.Options{}), func(o *Options) { must(t, o.Set(c.options)) })
		dir := filepath.Join(s.Dir(), "d")
		must(t, os.Mkdir(dir, 0o755))
		must(t, os.Chtimes(dir, old, time.Time{}))
		d, err := os.OpenFile(dir, os.O_RDONLY|c.flags, 0)
		must(t, err)
		_, err = d.ReadDir(-1)
		must(t, err)
		must(t, d.Close())
		var st unix.Statx_t
		must(t, unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_FORCE_SYNC, unix.STATX_ATIME, &st))
		if leaves := st.Atime.Sec == old.Unix(); leaves != c.leaves {
			t.Errorf("%+v: the access time stays: %v", c, leaves)
		}
	}
}

// TestNameIsTheSource looks for a mount's name where df(1) does.
func TestNameIsTheSource(t *testing.T) {
	s := mountFS(t, model.New(model.Options{}), func(o *Options) { must(t, o.Set("fsname=/srv/store")) })
	list, err := os.ReadFile("/proc/self/mounts")
	must(t, err)
	if want := "/srv/store " + s.Dir() + " fuse.strake "; !strings.Contains(string(list), want) {
		t.Errorf("no %q in\n%s", want, list)
	}
}

// TestUnmountLeavesOthersMount ends a server whose mount somebody took away while it
// was in use, after another had taken its place.
func TestUnmountLeavesOthersMount(t *testing.T) {
	first := mountFS(t, model.New(model.Options{}), nil)
	dir := first.Dir()
	f, err := os.Create(filepath.Join(dir, "f"))
	must(t, err)
	if !first.Attached() {
		t.Error("a mount counts as taken away")
	}
	must(t, unix.Unmount(dir, unix.MNT_DETACH))
	if first.Attached() {
		t.Error("a mount that was taken away counts as there")
	}
	second, err := Mount(Options{FS: model.New(model.Options{}), Dir: dir, Log: quiet()})
	must(t, err)
	if _, err := f.WriteString("still works"); err != nil {
		t.Errorf("the first, in use: %v", err)
	}
	must(t, f.Close())
	first.Wait()
	must(t, first.Unmount(t.Context()))
	if _, err := os.Stat(filepath.Join(dir, "f")); !errors.Is(err, os.ErrNotExist) || !second.Attached() {
		t.Errorf("the second mount: %v", err)
	}
	must(t, second.Unmount(t.Context()))
}

// TestHides mounts over files.
func TestHides(t *testing.T) {
	harness.FUSE(t)
	dir := mountPoint(t)
	for _, files := range []bool{false, true} {
		if files {
			must(t, os.WriteFile(filepath.Join(dir, "below"), nil, 0o644))
		}
		s, err := Mount(Options{FS: model.New(model.Options{}), Dir: dir, Log: quiet()})
		must(t, err)
		if s.Hides() != files {
			t.Errorf("files below: %v, said: %v", files, s.Hides())
		}
		must(t, s.Unmount(t.Context()))
	}
}
