// Package fuse is the door through which the Linux kernel mounts a volume. It serves the requests of /dev/fuse
// (linux/fuse.h, protocol 7.28 and up) from a vfs.FS.
//
// The package owns the mount's lifecycle, the table of open handles and the mapping of error kinds to errnos,
// and it keeps the kernel's caches coherent with the changes of other doors. It must not know the layers below
// vfs, or another door.
//
// Only Options builds on other systems, for package localmount.
//
// # Caching
//
// A NodeId is the inode number. Numbers are never reused, so FORGET has nothing to do, generations stay 0, and
// file handles (open_by_handle_at(2)) are valid for as long as the file exists. Programs see fsapi.Attr.Serial
// as st_ino, which differs from the number for virtual inodes and snapshots.
//
// The kernel checks permissions (default_permissions, POSIX ACLs). It caches positive and negative entries,
// attributes, pages, directories and symlinks with long timeouts, and this package invalidates exactly those
// that another door changes. The code cites these rules:
//
//   - K1: After a change by another door, everything that the kernel may have cached of it is invalidated. If a
//     reply was in flight at that time, the invalidation is repeated after the reply.
//   - K2: OPEN waits briefly for the inode's pending invalidations, and lets the kernel keep its pages only if
//     none is left. This gives close-to-open consistency between doors.
//   - K3: If the queue of invalidations overflows, no cached data that may have been affected is trusted.
//   - K4: A change of names or attributes, a close and an fsync return after the other mounts of the same
//     process have invalidated their kernel caches: see publish.go.
//   - K5: A lock is granted after every earlier change has been invalidated, and the kernel has the locked
//     file's size (D18): see size.go. Dirty pages are written back before a write lock is released.
//   - K6: A process that resumes a mount invalidates what earlier ones have let the kernel cache: see kernelcache.go.
//   - K7: When another mount leases a directory, only its attributes are invalidated. The kernel needs them before it uses a
//     name in it. That recalls the lease, and the reply waits briefly until the changed names are invalidated.
//
// Virtual inodes (fsapi.FirstVirtualIno) are neither cached nor mapped. The inodes of a snapshot never change,
// and are cached until the snapshot is deleted.
//
// # The barrier
//
// Server.Sync makes everything durable that was written through the mount (D33). pageWriter gets the dirty pages
// out of the kernel, with the processes of helper.go. HookSync lets sync(2) reach the barrier.
//
// # Restarts
//
// A mount outlives its process. What the kernel cannot tell the next one is in a mountstate.State, which is valid at every
// instant: handles, locks (heldlocks.go), and changes that may not be durable (namelog.go, unsynced.go). Server.Park
// leaves the mount to its keeper. FindParked, Parked.Resume and Recover continue it, and repeat those changes (redo.go,
// redonames.go) or report them as lost (losses.go).
//
// # Goroutines
//
// The goroutines of fuseconn serve requests until the mount ends. Most requests are handled on the goroutine
// that read them, so a blocked call costs one more goroutine.
//
// Each Server has a separate goroutine that sends invalidations, because an invalidation may need a kernel lock
// that is held until a handler replies. Mount starts it and Unmount waits for it. Only the handlers of OPEN and
// of locks, during which the kernel holds no such lock, invalidate pages themselves.
//
// # Locks
//
// The only locks held during calls of vfs or the kernel are dirHandle.mu, which serializes the readers of an
// open directory, fileHandle.opening, raw.scanning, raw.syncing and those of pageWriter. invalidator.mu is
// taken before negativeEntries.mu. raw.locks, renameLog.mu and table.mu are leaves. heldLocks.mu,
// kernelCache.mu, nameLog.mu and unsyncedFiles.mu are taken before those of the tables.
package fuse
