package daemon

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// mountNAS mounts a directory so that the mount table shows another machine's.
func mountNAS(t *testing.T) string {
	t.Helper()
	harness.Root(t)
	harness.FUSE(t)
	dir := t.TempDir()
	root, err := fs.NewLoopbackRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fs.Mount(dir, root, &fs.Options{MountOptions: fuse.MountOptions{Name: "sshfs", FsName: "nas:/share", DirectMount: true}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // Server.Unmount would wait for the copies that other tests' mount namespaces have
		if err := syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func TestReplacingNASByDiskWarns(t *testing.T) {
	t.Parallel()
	nas := mountNAS(t)
	f := newFamily(t)
	for name, c := range map[string]struct {
		by   string
		warn bool
	}{"stays": {nas, false}, "leaves": {t.TempDir(), true}} {
		f.as("", 200, "", "POST /v1/admin/drives", fmt.Sprintf(`{"name": %q, "path": %q, "tier": "warm"}`, name, filepath.Join(nas, name)))
		req := fmt.Sprintf(`{"name": %q, "path": %q, "same_disk": true}`, name, filepath.Join(c.by, "new"))
		if got := answer[api.DriveReplaced](f, "", "POST /v1/admin/drives/replace", req).Warning; (got != "") != c.warn {
			t.Errorf("a drive that %s: the warning is %q", name, got)
		}
	}
}
