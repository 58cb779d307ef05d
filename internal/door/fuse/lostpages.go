//go:build linux

package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// lostPages records the files whose cached pages the FS has refused. The FS takes such an error for delivered, but
// the writer of a mapping may never see it. It is safe for concurrent use.
type lostPages struct {
	latest atomic.Pointer[error] // for the next barrier or the unmount
	files  sync.Map              // fsapi.Ino to the fuse.Status of its next fsync or replacing rename
	count  atomic.Int64          // of files
}

// maxLostFiles bounds lostPages.files. Further losses fail only the barrier.
const maxLostFiles = 1 << 16

// noteLostPages records that a write-back of a file has failed.
func (r *raw) noteLostPages(i fsapi.Ino, st fuse.Status) {
	err := fsapi.Errorf(fsapi.Lost, "changes of a file in %s were not stored (%v): 'find %[1]s -inum %[3]d' names the file",
		r.o.Dir, syscall.Errno(st), i.Serial())
	r.lost.keep(err)
	if r.lost.count.Load() >= maxLostFiles {
		return
	}
	if _, known := r.lost.files.LoadOrStore(i, st); !known {
		r.lost.count.Add(1)
		r.log.Warn("the kernel's write-back failed", "err", err)
	}
}

func (l *lostPages) keep(err error) { l.latest.Store(&err) }

// take returns and resets the latest loss.
func (l *lostPages) take() error {
	if err := l.latest.Swap(nil); err != nil {
		return *err
	}
	return nil
}

// takeFile returns and resets the loss of one file, or returns fuse.OK.
func (l *lostPages) takeFile(i fsapi.Ino) fuse.Status {
	st, ok := l.files.LoadAndDelete(i)
	if !ok {
		return fuse.OK
	}
	l.count.Add(-1)
	return st.(fuse.Status)
}

// checkReplacement fails, once, a rename that would put a file with lost pages in the place of another.
func (r *raw) checkReplacement(ctx context.Context, c *fsapi.Cred, from, to entry) fuse.Status {
	if r.lost.count.Load() == 0 {
		return fuse.OK
	}
	if _, err := r.fs.Lookup(ctx, c, to.dir, to.name); fsapi.KindOf(err) == fsapi.NotExist {
		return fuse.OK
	}
	source, err := r.fs.Lookup(ctx, c, from.dir, from.name)
	if err != nil {
		return errno(err)
	}
	return r.lost.takeFile(source.Ino)
}
