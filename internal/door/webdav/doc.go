// Package webdav is the WebDAV door (RFC 4918, classes 1, 2 and 3) for file managers,
// office programs, davfs2, cadaver and rclone.
//
// The package maps WebDAV methods to vfs calls, manages WebDAV locks, and stores properties as extended
// attributes. It leaves authentication to package iam and authorization to package access.
//
// # Names
//
// / is the root of the default volume, and /@NAME/ is the root of the volume NAME. Symlinks are resolved within
// their volume, and locks and permissions apply to the resolved path. Clients see a symlink as its target, so DELETE
// may refuse what they reach through one that leads out of its directory.
//
// The destination of a folder's MOVE between volumes has the attribute httpdoor.MoveXattr until the source is gone.
//
// # Properties
//
// A dead property is stored in the extended attribute user.dav.{NAMESPACE}NAME. If that name is too long, it is
// user.dav.# followed by the hexadecimal SHA-256 of {NAMESPACE}NAME. The value is the property's complete XML
// element.
//
// The attribute user.dav.checksums holds the content stamp (fsapi.Attr.ContentStamp), the size, and the
// checksums in ownCloud's format, separated by spaces. It is valid only while stamp and size match the file.
//
// # Locks
//
// A WebDAV lock applies to a path. The file at that path is also locked in the volume's lock service
// (vfs.BothKinds), which arbitrates between all doors. Each lock is persisted as the setting webdav/lock/TOKEN,
// and is restored after a restart or failover. In a cluster the leader manages all locks. Other nodes serve
// only requests without an If header, and ask the leader for conflicting locks before they write.
//
// # Goroutines
//
// Serve starts a goroutine that accepts connections until Shutdown. Start starts two that expire and maintain
// locks until Close.
package webdav
