package fuseconn

import (
	"path/filepath"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// The kernel sends FUSE_POLL once per connection, to learn that it is unsupported. The Go runtime polls every file that
// it opens, in a call that blocks its scheduler. If this process caused that first request, it could deadlock waiting
// for its own reply. So Probe triggers the request safely, on a hidden file.
const (
	probeName = ".fuse-probe"
	probeNode = 1<<64 - 1
)

// Probe polls the hidden file of the mount at dir. Call it once Serve is running, before this process uses the mount.
func Probe(dir string) error {
	fd, err := unix.Open(filepath.Join(dir, probeName), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return err
}

// isProbe reports whether the request is for the hidden file.
func (r *request) isProbe() bool {
	h := r.header()
	return h.NodeId == probeNode || h.Opcode == opLookup && h.NodeId == fuse.FUSE_ROOT_ID && string(r.data) == probeName+"\x00"
}

// serveProbe serves the hidden file. Unknown operations do not get fuse.ENOSYS, which would disable them for all files.
func serveProbe(r *request) fuse.Status {
	attr := fuse.Attr{Ino: probeNode, Mode: unix.S_IFREG | 0o444, Nlink: 1}
	switch r.header().Opcode {
	case opLookup:
		*out[fuse.EntryOut](r) = fuse.EntryOut{NodeId: probeNode, Attr: attr}
	case opGetattr:
		out[fuse.AttrOut](r).Attr = attr
	case opGetxattr: // the kernel looks for an ACL
		return fuse.ENODATA
	case opOpen: // if this process is killed with the file open, it would wait for its own reply to FLUSH forever
		out[fuse.OpenOut](r).OpenFlags = fuse.FOPEN_NOFLUSH
	case opFlush, opRelease, opForget:
	default:
		return fuse.ERANGE
	}
	return fuse.OK
}
