//go:build linux

package fuse

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/door/fuse/plain"
	"github.com/strakefs/strake/internal/vfs"
)

// openPlain begins to keep unencrypted copies for the kernel, if the mount asks for them.
func (s *Server) openPlain() (err error) {
	o := &s.r.o
	switch {
	case o.PlainCache == 0:
		return nil
	case s.kernel.Capabilities()&fuse.CAP_PASSTHROUGH == 0:
		return fsapi.Errorf(fsapi.NotSupported, "the mount option plain_cache needs Linux 6.9 or newer, built with CONFIG_FUSE_PASSTHROUGH: leave it out")
	}
	s.r.plain, err = plain.New(plain.Options{
		FS: o.FS, Dir: o.PlainDir, Max: o.PlainCache, Kernel: s.kernel, Log: o.Log,
		Free: func() (int64, error) {
			c, err := osfs.OS{}.StatFS(o.PlainDir)
			return c.Avail, err
		},
	})
	return err
}

// through reports whether the kernel is to read the file by itself, and says so in the answer.
func (r *raw) through(f *fileHandle, out *fuse.OpenOut) bool {
	if r.plain == nil || !cached(f.ino) {
		return false
	}
	f.use = r.plain.Open(f.ino)
	if f.use.Back == 0 {
		return false
	}
	r.inval.settled(f.ino) // the size
	out.OpenFlags, out.BackingID = fuse.FOPEN_PASSTHROUGH, f.use.Back
	// The kernel maps the copy then, and has the server read: the copy may be old yet, and the disk wants direct reads aligned.
	if !f.use.Settle(openWait) || f.flags&vfs.OpenDirect != 0 {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}
	return true
}

// mayWrite refuses writers where the kernel reads by itself: it would write by itself, too. mount(8) can make a mount
// writable.
func (r *raw) mayWrite(flags vfs.OpenFlags) error {
	if r.plain != nil && flags&vfs.OpenWrite != 0 {
		return fsapi.Errorf(fsapi.ReadOnly, "a mount with plain_cache is read only")
	}
	return nil
}
