// Package webdav is the WebDAV door (RFC 4918, classes 1, 2 and 3) for file managers,
// office programs, davfs2, cadaver and rclone.
//
// It owns: the mapping of WebDAV to vfs, its locks, and the form in which properties are
// kept as extended attributes. It must not know who people are and what they may do: iam
// and access say that.
//
// # Names
//
// / is the root of the default volume, /@NAME/ that of another one. A symlink is what it
// points to, within its volume; locks and permissions are those of the path that it leads to.
//
// # Properties
//
// A property that somebody sets is the extended attribute user.dav.{NAMESPACE}NAME. Where
// that is longer than an attribute's name may be, it is user.dav.# and the SHA-256 of
// {NAMESPACE}NAME in hexadecimal. The value is the property's XML element, whole.
//
// The attribute user.dav.checksums has the content's stamp (fsapi.Attr.ContentStamp), its size and its
// checksums as ownCloud shows them, with spaces between. It counts only while stamp and size are the file's.
//
// # Locks
//
// A lock belongs to a path. While a file has that path, the lock is one of the volume's lock
// service (vfs.BothKinds), which decides between all doors. Each lock is also a setting,
// webdav/lock/TOKEN, from which the next server or leader takes it again. In a cluster the leader
// has all locks. Another node answers only requests that name none, and asks the leader before
// it writes.
//
// # Goroutines
//
// Serve starts one that accepts connections, until Shutdown. Start starts two that look after
// the locks, until Close.
package webdav
