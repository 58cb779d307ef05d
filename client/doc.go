// Package client reads and changes the files of a Strake server from Go. It speaks the server's REST interface, and
// depends only on the standard library.
//
// [New] makes a [Client] for a server or a cluster, and [NewLocal] one for the server on this machine. The operations
// are methods of a [Volume]:
//
//	c, err := client.New("https://nas:7420", client.Options{Token: token})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	photos := c.Volume("photos")
//	_, err = photos.Put(ctx, "2026/beach.jpg", r, nil)
//
// [Volume.FS] and [Volume.SnapshotFS] serve code that takes an [io/fs.FS]. [Volume.Apply] makes several changes
// atomically, and [Volume.Events] follows the changes of all clients.
//
// # Names
//
// A name is a path from the root of the volume, with slashes between its elements. A leading slash is optional, and
// the root is "/" or ".". An element may hold any bytes but NUL, even invalid UTF-8. Names with an empty element, "."
// or ".." are refused with [io/fs.ErrInvalid].
//
// Reads follow symbolic links, and an absolute target starts at the root of the volume. Changes do not: a link among
// the directories of a name fails with [syscall.ENOTDIR]. The exceptions are [Volume.Copy] and [Volume.RemoveAll],
// which follow such a link. No change follows a link at the end of a name.
//
// # Consistency
//
// A change is durable when its method returns nil. An upload replaces a file completely or not at all. A read returns
// the bytes of one version of a file, or fails with [ErrChanged].
//
// # Errors
//
// Test errors with [errors.Is]. Besides the errors of this package and of the context, they match:
//
//   - [io/fs.ErrNotExist]: there is no such file, snapshot or volume.
//   - [io/fs.ErrExist]: the name is taken, or the directory is not empty.
//   - [io/fs.ErrPermission]: the credentials are wrong or lack the right, or the file is read-only or under retention.
//   - [io/fs.ErrInvalid]: a name or another argument is malformed or too large.
//   - [syscall.ENOTDIR], [syscall.EISDIR], [syscall.ENOTEMPTY] and [syscall.ELOOP], as in package os.
//   - [errors.ErrUnsupported]: the operation does not apply to this file or name.
//
// The text of an error is for people, and may change.
//
// # Timeouts and retries
//
// Only its context limits how long a call takes. When the leader of a cluster changes, the client repeats the requests
// that are safe to repeat, and resumes downloads. It does not repeat an upload. A change that fails with
// [ErrUnavailable], or because its context has ended, may have been carried out.
package client
