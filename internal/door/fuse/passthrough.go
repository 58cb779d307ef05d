//go:build linux

package fuse

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/door/fuse/plain"
	"github.com/strakefs/strake/internal/vfs"
)

// openPlain starts the cache of unencrypted copies if the mount has the option plain_cache.
func (s *Server) openPlain() (err error) {
	o := &s.r.o
	switch {
	case o.PlainCache == 0:
		return nil
	case s.kernel.Capabilities()&fuse.CAP_PASSTHROUGH == 0:
		return fsapi.Errorf(fsapi.NotSupported, "the mount option plain_cache needs Linux 6.9 or newer, built with CONFIG_FUSE_PASSTHROUGH: leave it out")
	}
	s.r.plain, err = plain.New(plain.Options{
		FS: o.FS, Dir: o.PlainDir, Max: o.PlainCache, MaxCopies: osfs.OpenFileLimit() / 16, Kernel: s.kernel, Log: o.Log,
		Free: func() (int64, error) {
			c, err := osfs.OS{}.StatFS(o.PlainDir)
			return c.Avail, err
		},
	})
	return err
}

// tryPassthrough enables passthrough in the reply to OPEN if the file has a usable copy, and reports whether it did.
func (r *raw) tryPassthrough(f *fileHandle, out *fuse.OpenOut) bool {
	if r.plain == nil || !cacheable(f.ino) {
		return false
	}
	f.use = r.plain.Open(f.ino)
	if f.use.BackingID == 0 {
		return false
	}
	r.inval.awaitInode(f.ino) // so that the kernel has the current size
	out.OpenFlags, out.BackingID = fuse.FOPEN_PASSTHROUGH, f.use.BackingID
	// With FOPEN_DIRECT_IO the kernel uses the copy only for mmap, and sends reads to the server. That is
	// needed while the copy is stale, and for O_DIRECT, where the local disk would demand aligned reads.
	if !f.use.AwaitCurrent(openWait) || f.flags&vfs.OpenDirect != 0 {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}
	return true
}

// mayWrite refuses writers on a mount with passthrough, because the kernel would write to the copy. The mount's
// read-only flag is not enough, since a remount can clear it.
func (r *raw) mayWrite(flags vfs.OpenFlags) error {
	if r.plain != nil && flags&vfs.OpenWrite != 0 {
		return fsapi.Errorf(fsapi.ReadOnly, "a mount with plain_cache is read only")
	}
	return nil
}
