package dir_test

import (
	"errors"
	"path"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/dir"
	"github.com/strakefs/strake/internal/backend/object/objecttest"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

func opened(t *testing.T, o dir.Options) object.Store {
	t.Helper()
	s, err := dir.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// refusing is a file system that does not have an operation.
func refusing(op osfstest.Op, why error) osfs.FS {
	return osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), func(c osfstest.Call) osfstest.Outcome {
		if c.Op == op {
			return osfstest.Outcome{Err: why}
		}
		return osfstest.Outcome{}
	})
}

func TestConformance(t *testing.T) {
	small := provider.Options{PartSize: 1 << 20}
	variants := map[string]struct {
		options func(t *testing.T) dir.Options
		has     object.Capabilities
	}{
		"OS": {func(t *testing.T) dir.Options { return dir.Options{Path: t.TempDir(), Options: small} }, objecttest.All()},
		"Mem": {func(*testing.T) dir.Options {
			return dir.Options{FS: osfstest.NewMem(osfstest.MemOptions{}), Path: "/b", Options: small}
		}, objecttest.All()},
		"without links": {func(*testing.T) dir.Options {
			return dir.Options{FS: refusing(osfstest.OpLink, syscall.EPERM), Path: "/b", Options: small}
		}, objecttest.All()},
		"without locks": {func(*testing.T) dir.Options {
			return dir.Options{FS: refusing(osfstest.OpLock, errors.ErrUnsupported), Path: "/b", Options: small}
		},
			object.Capabilities{IfAbsent: true, Parts: true}},
	}
	for name, v := range variants {
		t.Run(name, func(t *testing.T) {
			var o dir.Options
			objecttest.Run(t, func(t *testing.T) object.Store {
				o = v.options(t)
				return opened(t, o)
			}, objecttest.Capabilities{Has: v.has, Keys: 1100, Unfinished: func(t *testing.T) int { return temps(t, o) }})
		})
	}
}

// temps counts the bodies on their way.
func temps(t *testing.T, o dir.Options) int {
	t.Helper()
	if o.FS == nil {
		o.FS = osfs.OS{}
	}
	names, err := o.FS.ReadDir(filepath.Join(o.Path, "~tmp"))
	if err != nil {
		t.Fatal(err)
	}
	return len(names)
}

// TestTwoStores opens a directory twice, as two machines do: no increment of a
// counter is lost.
func TestTwoStores(t *testing.T) {
	at := t.TempDir()
	one, two := opened(t, dir.Options{Path: at}), opened(t, dir.Options{Path: at})
	v, err := object.PutBytes(t.Context(), one, "x", []byte("1"), object.IfAbsent())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := object.PutBytes(t.Context(), two, "x", []byte("2"), object.IfVersion(v)); err != nil {
		t.Fatal(err)
	}
	if _, err := object.PutBytes(t.Context(), one, "x", []byte("3"), object.IfVersion(v)); !errors.Is(err, fsapi.Precondition) {
		t.Errorf("a stale version was replaced: %v", err)
	}
}

// TestLitter lists a directory that people have looked into from their desktops.
func TestLitter(t *testing.T) {
	m := osfstest.NewMem(osfstest.MemOptions{})
	s := opened(t, dir.Options{FS: m, Path: "/b"})
	if _, err := object.PutBytes(t.Context(), s, "a/x", []byte("1"), object.IfAbsent()); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{".DS_Store", "a/._x", "a/Thumbs.db", "@eaDir/a@SynoEAStream", "#recycle/old", "New Folder/x"} {
		if err := m.MkdirAll(path.Dir("/b/"+name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := osfs.WriteSynced(m, "/b/"+name, []byte("not an object"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var keys []string
	if err := s.List(t.Context(), "", "", func(o object.Object) error { keys = append(keys, o.Key); return nil }); err != nil || len(keys) != 1 {
		t.Errorf("listed %q, %v", keys, err)
	}
}

// TestForeignFile refuses what Strake has not written, and says so.
func TestForeignFile(t *testing.T) {
	m := osfstest.NewMem(osfstest.MemOptions{})
	s := opened(t, dir.Options{FS: m, Path: "/b"})
	if err := errors.Join(m.MkdirAll("/b", 0o700), osfs.WriteSynced(m, "/b/foreign", []byte("not an object"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Stat(t.Context(), "foreign"); !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("stat of a foreign file: %v", err)
	}
}

// A listing that silently skipped a directory would make its objects seem lost.
func TestListFailsWithUnreadableDirectory(t *testing.T) {
	disk := osfstest.NewMem(osfstest.MemOptions{})
	healthy := opened(t, dir.Options{FS: disk, Path: "/b"})
	if _, err := object.PutBytes(t.Context(), healthy, "log/1", []byte("x"), object.Condition{}); err != nil {
		t.Fatal(err)
	}
	failing := opened(t, dir.Options{Path: "/b", FS: osfstest.NewFault(disk, func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpStat && c.Name == "/b/log" {
			return osfstest.Outcome{Err: syscall.ETIMEDOUT}
		}
		return osfstest.Outcome{}
	})})
	err := failing.List(t.Context(), "log/", "", func(object.Object) error { return nil })
	if !errors.Is(err, fsapi.TimedOut) {
		t.Errorf("list: %v, want the error of stat", err)
	}
}
