package datadir

import (
	"path/filepath"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Usage is the bytes that parts of a data directory take on the disk.
type Usage struct {
	Logs         int64 // write-ahead and Raft logs, with what is preallocated
	Reserve      int64
	ReserveLimit int64
	Audit        int64
	History      int64
	Notices      int64
	Replaced     int64 // metadata that a restore has moved aside
}

// Usage measures the directory. It skips files that it cannot read.
func (l Layout) Usage(fs osfs.FS) Usage {
	prefix := func(path string) func(string) bool {
		return func(name string) bool { return strings.HasPrefix(name, filepath.Base(path)) }
	}
	isLog := func(name string) bool { return strings.HasSuffix(name, ".log") }
	return Usage{
		Logs:         allocated(fs, l.Meta(), isLog) + allocated(fs, filepath.Join(l.Raft(), "log"), isLog),
		Reserve:      allocated(fs, l.Reserve(), nil),
		ReserveLimit: reserveUnits * osfs.UnitOf(fs, l.Path),
		Audit:        allocated(fs, l.Path, prefix(l.Audit())),
		History:      allocated(fs, l.Path, prefix(l.History())),
		Notices:      allocated(fs, l.Path, prefix("notices")),
		Replaced:     allocated(fs, l.Path, prefix(l.Meta()+".before-")),
	}
}

// allocated returns the disk space of the entries of dir that satisfy match, including their subtrees. A nil
// match selects all.
func allocated(fs osfs.FS, dir string, match func(name string) bool) (sum int64) {
	names, _ := fs.ReadDir(dir)
	for _, name := range names {
		if match != nil && !match(name) {
			continue
		}
		path := filepath.Join(dir, name)
		info, err := fs.Stat(path)
		if err != nil {
			continue
		}
		if info.IsDir() {
			sum += allocated(fs, path, nil)
		} else if st, ok := info.Sys().(*syscall.Stat_t); ok {
			sum += st.Blocks * 512
		} else {
			sum += info.Size()
		}
	}
	return sum
}
