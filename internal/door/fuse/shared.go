//go:build linux

package fuse

import (
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Where others may change files without this mount hearing of it at once (Options.Shared), who opens a file sees
// what was in it when somebody else closed it: close-to-open, as of NFS (nfs(5)). The kernel keeps the pages of a file only if the file
// is as it was when the kernel got them.

// attributed is a file that knows what it was when it was opened.
type attributed interface{ OpenAttr() fsapi.Attr }

// maxSeen bounds the files that are remembered; beyond it their pages are read again.
const maxSeen = 1 << 16

// seen remembers what the kernel knows of files. Safe for concurrent use.
type seen struct {
	mu sync.Mutex
	// These are by Attr.Change: when it was told of attributes last, and when it got pages last. Guarded by mu.
	told, read map[fsapi.Ino]uint64
}

// tell notes attributes that the kernel gets.
func (s *seen) tell(a *fsapi.Attr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	note(&s.told, a)
}

// note notes how a file is, and reports whether it was so before.
func note(m *map[fsapi.Ino]uint64, a *fsapi.Attr) bool {
	if *m == nil || len(*m) >= maxSeen {
		*m = map[fsapi.Ino]uint64{}
	}
	was, known := (*m)[a.Ino]
	(*m)[a.Ino] = a.Change
	return known && was == a.Change
}

// opened notes how a file is that is opened, and reports whether the attributes and the pages that the kernel may have are still
// right.
func (s *seen) opened(f vfs.File) (attrs, pages bool) {
	at, ok := f.(attributed)
	if !ok {
		return false, false
	}
	a := at.OpenAttr()
	s.mu.Lock()
	defer s.mu.Unlock()
	return note(&s.told, &a), note(&s.read, &a)
}

// keepShared is keep for a mount whose files others change. The kernel asks for the attributes of a file that
// changed, as it would read no further than its old size. It holds no lock that this takes
// (fuse_reverse_inval_inode in fs/fuse/inode.c, without pages).
func (r *raw) keepShared(f *fileHandle) bool {
	attrs, pages := r.seen.opened(f.file)
	if !attrs {
		r.inval.k.InodeNotify(uint64(f.ino), -1, 0)
	}
	return pages && r.inval.settled(f.ino)
}

// appends reports whether a file is only appended to, by the flags of open(2). Then the kernel is to send each write(2) as it
// is: of what goes through its pages, it makes one for each part, and lines of other machines can come between these.
func appends(flags uint32) bool {
	return flags&syscall.O_APPEND != 0 && flags&syscall.O_ACCMODE == syscall.O_WRONLY
}
