package chaos

import (
	"context"
	"io"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/test/teststore"
)

// bucketsURL is the parent of all bucket URLs. Code that bypasses datadir.Machine can neither reach nor create them.
const bucketsURL = "file:///dev/null/"

// launch makes a new process the current one, and returns the options that connect a store to its hardware.
func (s *sim) launch() store.Options {
	p := s.newProcess()
	s.proc = p
	s.disks.system = cloneDisk(s.disks.system)
	// The drives are copied at first use. By then the process has fenced any predecessor that still runs, so the
	// copy has every segment that the predecessor has recorded.
	mounted := mounts{system: s.disks.system, drives: sync.OnceValue(func() osfs.FS {
		s.disks.drives = cloneDisk(s.disks.drives)
		return s.disks.drives
	})}
	o := s.options
	o.Log = s.log
	o.Machine.FS = osfstest.NewFault(mounted, func(c osfstest.Call) osfstest.Outcome { return s.diskOutcome(p, c) })
	o.Machine.Buckets = func(_ context.Context, where string, _ provider.Options) (object.Store, error) {
		if d := s.driveOf(where); d != nil {
			return d.connect(p)
		}
		return s.metaBucket.connect(p, path.Base(where))
	}
	o.WrapDrive = func(opened drive.Drive) drive.Drive { return s.wrapDrive(p, opened) }
	o.TuneBlob = func(b *blob.Options) {
		s.options.TuneBlob(b)
		p.meta.Store(b.Index.(*meta.Store)) // before the first deletion, also in tools
		p.awaitsCommit.Store(false)         // a restore opens the store only after its commit
	}
	return o
}

// diskOutcome is the osfstest.Rule of a process.
func (s *sim) diskOutcome(p *process, c osfstest.Call) osfstest.Outcome {
	p.beginCall(teststore.ChangesDisk(c))
	if d := s.driveOf(c.Name); d != nil {
		if d.fault() == offline && c.Op != osfstest.OpClose {
			return osfstest.Outcome{Err: syscall.ENOTCONN}
		}
		return osfstest.Outcome{}
	}
	if s.metaBucket != nil {
		return s.metaBucket.cacheOutcome(p, c)
	}
	return p.logFault.Load().outcome(c)
}

// driveOf returns the drive that has a URL or contains a path, or nil. Safe for concurrent use.
func (s *sim) driveOf(where string) *simDrive {
	if below, ok := strings.CutPrefix(where, teststore.DrivesDir+"/"); ok {
		if i := strings.IndexByte(below, '/'); i >= 0 {
			where = strings.TrimSuffix(where, below[i:])
		}
	}
	found, _ := s.driveAt.Load(where)
	d, _ := found.(*simDrive)
	return d
}

// mounts implements osfs.FS with the disk of the drives mounted at teststore.DrivesDir.
type mounts struct {
	system osfs.FS
	drives func() osfs.FS
}

func (m mounts) at(name string) osfs.FS {
	if strings.HasPrefix(name, teststore.DrivesDir) {
		return m.drives()
	}
	return m.system
}

func (m mounts) OpenFile(name string, flag int, perm os.FileMode) (osfs.File, error) {
	return m.at(name).OpenFile(name, flag, perm)
}
func (m mounts) MkdirAll(name string, perm os.FileMode) error { return m.at(name).MkdirAll(name, perm) }
func (m mounts) Remove(name string) error                     { return m.at(name).Remove(name) }
func (m mounts) RemoveAll(name string) error                  { return m.at(name).RemoveAll(name) }
func (m mounts) Rename(from, to string) error                 { return m.at(to).Rename(from, to) }
func (m mounts) Link(from, to string) error                   { return m.at(to).Link(from, to) }
func (m mounts) Stat(name string) (os.FileInfo, error)        { return m.at(name).Stat(name) }
func (m mounts) ReadDir(name string) ([]string, error)        { return m.at(name).ReadDir(name) }
func (m mounts) SyncDir(name string) error                    { return m.at(name).SyncDir(name) }
func (m mounts) Lock(name string) (io.Closer, error)          { return m.at(name).Lock(name) }
func (m mounts) StatFS(name string) (osfs.Capacity, error)    { return m.at(name).StatFS(name) }
