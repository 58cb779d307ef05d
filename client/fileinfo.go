package client

import (
	"io/fs"
	"path"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// FileInfo describes a file, directory or other entry. It implements [fs.FileInfo].
type FileInfo struct {
	name, etag, target string
	size               int64
	mode               fs.FileMode
	mtime              time.Time
}

var _ fs.FileInfo = (*FileInfo)(nil)

// Name returns the last element of the name; "." for the root.
func (i *FileInfo) Name() string { return i.name }

// Size returns the length of a regular file in bytes.
func (i *FileInfo) Size() int64 { return i.size }

// Mode returns the type and the permission bits.
func (i *FileInfo) Mode() fs.FileMode { return i.mode }

// ModTime returns the modification time.
func (i *FileInfo) ModTime() time.Time { return i.mtime }

// IsDir reports whether the entry is a directory.
func (i *FileInfo) IsDir() bool { return i.mode.IsDir() }

// Sys returns nil.
func (i *FileInfo) Sys() any { return nil }

// ETag identifies this version of the file, for [PutOptions.IfMatch] and [Batch.IfMatch]. It changes with the content
// and with the attributes. It is no checksum, and not the ETag of S3.
func (i *FileInfo) ETag() string { return i.etag }

// Target returns the target of a symbolic link, and "" for other entries.
func (i *FileInfo) Target() string { return i.target }

var fileTypes = map[fsapi.FileType]fs.FileMode{
	fsapi.TypeDirectory: fs.ModeDir,
	fsapi.TypeSymlink:   fs.ModeSymlink,
	fsapi.TypeCharDev:   fs.ModeDevice | fs.ModeCharDevice,
	fsapi.TypeBlockDev:  fs.ModeDevice,
	fsapi.TypeFIFO:      fs.ModeNamedPipe,
	fsapi.TypeSocket:    fs.ModeSocket,
}

var specialBits = map[uint32]fs.FileMode{
	fsapi.ModeSetuid: fs.ModeSetuid,
	fsapi.ModeSetgid: fs.ModeSetgid,
	fsapi.ModeSticky: fs.ModeSticky,
}

// infoOf converts the attributes of the file that was asked for by name.
func infoOf(name string, m *api.Meta) *FileInfo {
	i := &FileInfo{
		name: path.Base(name), etag: m.ETag, target: api.TextOrRaw(m.Target, m.RawTarget), size: m.Size, mtime: m.Mtime,
		mode: fs.FileMode(m.Mode).Perm() | fileTypes[api.TypeNamed(m.Type)],
	}
	if i.name == "/" {
		i.name = "."
	}
	for bit, mode := range specialBits {
		if m.Mode&bit != 0 {
			i.mode |= mode
		}
	}
	return i
}

func entryOf(m *api.Meta) *FileInfo { return infoOf(api.TextOrRaw(m.Name, m.RawName), m) }

// unixMode returns the bits of a mode that chmod(2) takes.
func unixMode(mode fs.FileMode) *uint32 {
	bits := uint32(mode.Perm())
	for bit, special := range specialBits {
		if mode&special != 0 {
			bits |= bit
		}
	}
	return &bits
}
