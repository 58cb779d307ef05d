package dir_test

import (
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// smb is a rule of a mount of SMB: there are no hard links, and no file is replaced or
// removed while it is open.
func smb() osfstest.Rule {
	var mu sync.Mutex
	open := map[string]int{}
	return func(c osfstest.Call) osfstest.Outcome {
		mu.Lock()
		defer mu.Unlock()
		if strings.Contains(c.Name, "/.strake/") { // the drive opens some that are not there
			return osfstest.Outcome{}
		}
		switch c.Op {
		case osfstest.OpOpen:
			open[c.Name]++
		case osfstest.OpClose:
			open[c.Name]--
		case osfstest.OpLink:
			return osfstest.Outcome{Err: syscall.EOPNOTSUPP}
		case osfstest.OpRename, osfstest.OpRemove:
			if open[c.Name] > 0 {
				return osfstest.Outcome{Err: syscall.EACCES}
			}
		}
		return osfstest.Outcome{}
	}
}

// TestSMB replaces and deletes blobs that were read before.
func TestSMB(t *testing.T) {
	f := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), smb())
	d := made(t, dir.Options{FS: f, Path: "/drive"})
	read := func(name, want string) {
		t.Helper()
		p := make([]byte, len(want))
		if _, err := d.ReadAt(t.Context(), name, 0, p); err != nil || string(p) != want {
			t.Errorf("%s: %q, %v", name, p, err)
		}
	}
	for _, text := range []string{"one", "two", "three"} {
		must(t, d.Replace(t.Context(), "pointer", []byte(text)))
		read("pointer", text)
	}
	must(t, drivetest.Put(t.Context(), d, "a/b", []byte("blob"), 0, 4))
	read("a/b", "blob")
	must(t, d.Delete(t.Context(), "a/b"))
	must(t, d.DeleteMany(t.Context(), []string{"pointer"}))
	must(t, d.Close())
}

// TestNotSupportedByNFS uses a file server that has neither hard links nor locks: the
// kernel says so with an error of its own.
func TestNotSupportedByNFS(t *testing.T) {
	f := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpLink || c.Op == osfstest.OpLock {
			return osfstest.Outcome{Err: syscall.Errno(524)}
		}
		return osfstest.Outcome{}
	})
	d := made(t, dir.Options{FS: f, Path: "/drive"})
	must(t, drivetest.Put(t.Context(), d, "a/b", []byte("blob"), 0, 4))
	must(t, d.Close())
}

// A commit fails, and leaves no blob, if the file server reports ENOSPC only at close.
func TestFullAtClose(t *testing.T) {
	f := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
	d := made(t, dir.Options{FS: f, Path: "/drive"})
	f.SetRule(osfstest.FailOp(osfstest.OpClose, "/drive/.strake/tmp/*", syscall.EDQUOT))
	wantKind(t, drivetest.Put(t.Context(), d, "a/b", []byte("blob"), 0, 4), fsapi.NoSpace)
	f.SetRule(nil)
	_, err := d.Stat(t.Context(), "a/b")
	wantKind(t, err, fsapi.NotExist)
	must(t, drivetest.Put(t.Context(), d, "a/b", []byte("blob"), 0, 4))
	must(t, d.Close())
}
