package keyspace

import (
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
)

// maxDeletedFolders limits the entries of DeletedFolders, which take about 200 bytes each.
const maxDeletedFolders = 1 << 17

// DeletedFolders remembers the directories that hold nothing but the history of deleted keys, so that listings enter each
// only once. The zero value is ready, and nil remembers nothing. Safe for concurrent use.
type DeletedFolders struct {
	mu    sync.Mutex
	known lru.Cache[dirVersion, struct{}] // guarded by mu
}

// dirVersion identifies a directory with one set of names: every change of a name advances its counter. The times tell
// volumes apart, and counters that repeat after a failover.
type dirVersion struct {
	ino          fsapi.Ino
	change       uint64
	btime, ctime int64
}

func versionOf(dir *fsapi.Attr) dirVersion {
	return dirVersion{dir.Ino, dir.Change, dir.Btime.UnixNano(), dir.Ctime.UnixNano()}
}

// add remembers a directory. It must have had the version v both before and after it was read.
func (d *DeletedFolders) add(v dirVersion) {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known.Limit = maxDeletedFolders
	d.known.Put(v, struct{}{}, 1)
}

func (d *DeletedFolders) has(v dirVersion) bool {
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.known.Get(v)
	return ok
}
