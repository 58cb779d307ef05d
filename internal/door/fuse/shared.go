//go:build linux

package fuse

import (
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// On a shared mount (Options.Shared), the changes of other clients may be reported late. The mount then
// provides close-to-open consistency, as NFS does (nfs(5)): an open sees all data that another client wrote
// before closing the file. The kernel may keep a file's pages only if its change counter is the same as at the
// previous open.

// openAttrFile is a file that remembers its attributes at the time of the open.
type openAttrFile interface{ OpenAttr() fsapi.Attr }

// maxSeen bounds the files in cachedVersions. Forgetting a file only makes the kernel read its pages again.
const maxSeen = 1 << 16

// cachedVersions records which version of each file the kernel has cached. It is safe for concurrent use.
type cachedVersions struct {
	mu sync.Mutex
	// These hold the Attr.Change of the attributes last sent to the kernel, and that of the last open. Guarded
	// by mu.
	attrs, pages map[fsapi.Ino]uint64
}

// noteAttr records attributes that are sent to the kernel.
func (s *cachedVersions) noteAttr(a *fsapi.Attr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	swapVersion(&s.attrs, a)
}

// swapVersion stores the change counter of a in m, and reports whether m already had that value.
func swapVersion(m *map[fsapi.Ino]uint64, a *fsapi.Attr) bool {
	if *m == nil || len(*m) >= maxSeen {
		*m = map[fsapi.Ino]uint64{}
	}
	was, known := (*m)[a.Ino]
	(*m)[a.Ino] = a.Change
	return known && was == a.Change
}

// opened records the version of a file that is being opened, and reports whether the kernel's cached attributes
// and pages are still valid.
func (s *cachedVersions) opened(f vfs.File) (attrs, pages bool) {
	at, ok := f.(openAttrFile)
	if !ok {
		return false, false
	}
	a := at.OpenAttr()
	s.mu.Lock()
	defer s.mu.Unlock()
	return swapVersion(&s.attrs, &a), swapVersion(&s.pages, &a)
}

// mayKeepSharedPages implements mayKeepPages for a shared mount. It also invalidates the attributes of a
// changed file, because the kernel would stop reading at the old size. This cannot deadlock: invalidating only
// attributes takes no lock that OPEN holds (fuse_reverse_inval_inode in fs/fuse/inode.c).
func (r *raw) mayKeepSharedPages(f *fileHandle) bool {
	attrs, pages := r.versions.opened(f.file)
	if !attrs {
		r.inval.k.InodeNotify(uint64(f.ino), -1, 0)
	}
	return pages && r.inval.awaitInode(f.ino)
}

// appends reports whether the flags of open(2) allow only appending. A shared mount opens such a file for
// direct I/O, so that each write(2) arrives as one request. The page cache would split it, and the appends of
// other machines could land between the parts.
func appends(flags uint32) bool {
	return flags&syscall.O_APPEND != 0 && flags&syscall.O_ACCMODE == syscall.O_WRONLY
}
