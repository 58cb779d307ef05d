package offline

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
)

// shadows has the small files that this mount is changing, as its programs see them. The conflict copy of one is then
// this computer's version, and not its writes on top of another's. Safe for concurrent use.
type shadows struct {
	mu    sync.Mutex
	files lru.Cache[fsapi.Ino, []byte] // guarded by mu
}

// Bounds in bytes. The session reads a file of maxShadow from its cache, or in one call.
const (
	maxShadow    = 64<<10 - 1
	shadowsLimit = 16 << 20
)

// open follows an open for writing that has found the attributes a. A file that the user cannot read gets no shadow.
func (s *shadows) open(ctx context.Context, fs vfs.FS, c *fsapi.Cred, a *fsapi.Attr) {
	s.drop(a.Ino)
	if a.Size > maxShadow {
		return
	}
	content := make([]byte, a.Size)
	if a.Size > 0 {
		f, err := fs.Open(ctx, c, a.Ino, vfs.OpenRead|vfs.OpenStable)
		if err != nil {
			return
		}
		n, err := f.ReadAt(ctx, content, 0)
		if _ = f.Close(); err != nil || n < len(content) {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(a.Ino, content)
}

func (s *shadows) putLocked(ino fsapi.Ino, content []byte) {
	const overhead = 128
	s.files.Limit = shadowsLimit
	s.files.Put(ino, content, int64(cap(content))+overhead)
}

// write follows a write of p. With truncate, the file then ends after it.
func (s *shadows) write(ino fsapi.Ino, p []byte, off int64, truncate bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, ok := s.files.Get(ino)
	if !ok || off < 0 || off > maxShadow-int64(len(p)) {
		s.files.Remove(ino)
		return
	}
	end := int(off) + len(p)
	if content = append(content, make([]byte, max(end-len(content), 0))...); truncate {
		content = content[:end]
	}
	copy(content[off:], p)
	s.putLocked(ino, content)
}

// drop follows any other change of the content.
func (s *shadows) drop(ino fsapi.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files.Remove(ino)
}

// get returns a copy of a file's content; nil if it is not known.
func (s *shadows) get(ino fsapi.Ino) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	content, _ := s.files.Get(ino)
	return slices.Clone(content)
}
