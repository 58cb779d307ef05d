package pebble

import (
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// place is a directory that an engine is opened in again and again.
type place struct{ o Options }

func (p place) Open(t *testing.T) kv.Engine {
	t.Helper()
	e, err := Open(p.o)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func small(fs osfs.FS, dir string) Options {
	return Options{FS: fs, Dir: dir, MemTableBytes: 1 << 20, CacheBytes: 4 << 20}
}

func TestConformance(t *testing.T) {
	kvtest.Run(t, kvtest.Subject{
		Open: func(t *testing.T) kv.Engine { return place{small(osfs.OS{}, t.TempDir()+"/kv")}.Open(t) },
		Durable: func(t *testing.T) kvtest.Place {
			return place{small(osfstest.NewMem(osfstest.MemOptions{}), "/data/kv")}
		},
		Faulty: func(t *testing.T) (kv.Engine, func(fsapi.Kind)) {
			fault := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
			return place{tiny(fault)}.Open(t), func(k fsapi.Kind) { fault.SetRule(failing(k)) }
		},
	})
}

// failing has every change of files that are not tables fail, as a full or a
// broken disk does, and forgets what could not be synced.
func failing(k fsapi.Kind) osfstest.Rule {
	errno := map[fsapi.Kind]syscall.Errno{fsapi.NoSpace: syscall.ENOSPC, fsapi.IO: syscall.EIO}[k]
	if errno == 0 {
		return nil
	}
	return func(c osfstest.Call) osfstest.Outcome {
		if (c.Op == osfstest.OpWrite || c.Op == osfstest.OpSync) && !isTable(c.Name) {
			return osfstest.Outcome{Err: errno, Forget: true}
		}
		return osfstest.Outcome{}
	}
}

func BenchmarkPebble(b *testing.B) {
	kvtest.Bench(b, func(b *testing.B) kv.Engine {
		e, err := Open(Options{FS: osfs.OS{}, Dir: b.TempDir() + "/kv"})
		if err != nil {
			b.Fatal(err)
		}
		return e
	})
}
