// Package fuse is the door through which the Linux kernel mounts a volume: it
// answers the requests of /dev/fuse (linux/fuse.h, protocol 7.28 and up) from a
// vfs.FS.
//
// It owns: the mount and its life, the table of open handles, the errno of
// every error kind, and the promise that the kernel's caches agree with what
// other doors do. It must not know what lies below vfs, or another door.
//
// Only Options builds on other systems, for package localmount.
//
// # Caching
//
// A NodeId is the inode number; numbers are never reused, so FORGET has nothing
// to do, generations stay 0, and file handles (open_by_handle_at(2)) hold for as long
// as the file is there. Programs see fsapi.Attr.Serial as st_ino, which differs for
// virtual inodes and snapshots. The kernel checks permissions
// (default_permissions, POSIX ACLs), caches names that exist and names that do
// not, attributes, pages, directories and symlinks for long, and is told
// precisely what another door changed:
//
//   - K1: after a change by another door, each thing the kernel may hold of it
//     is invalidated once the change has happened; a reply that was under way
//     meanwhile is invalidated again after it.
//   - K2: OPEN of an inode with an invalidation outstanding waits for it a
//     moment, and lets the kernel keep its pages only if there is none left:
//     close-to-open holds between doors.
//   - K3: where more changed than the queue holds, nothing is trusted that
//     might have been among them.
//   - K4: a change of names or attributes, a close and an fsync return after the
//     other mounts of the same process have told their kernels: see publish.go.
//   - K5: a lock is granted after every earlier change has been invalidated, and the
//     kernel has the locked file's size (D18): see size.go. Pages that the kernel holds
//     back are written before a write lock ends.
//
// Virtual inodes (fsapi.FirstVirtualIno) are neither cached nor mapped; those of
// snapshots, which never change, are, until their snapshot is deleted.
//
// # Goroutines
//
// Those of fuseconn serve requests, and end when the mount ends. Most requests are
// answered on the goroutine that read them, so a call that waits for others costs
// one more. One goroutine per Server, started by Mount and waited for by
// Unmount, sends invalidations, as the kernel may hold locks until a handler
// answers. Only the handlers of locks and of OPEN, for which it holds none, send some.
//
// # Locks
//
// None is held while calling vfs or the kernel, but dirHandle.mu, which makes
// readers of one open directory take turns, raw.scanning and raw.syncing. invalidator.mu,
// raw.locks, renameLog.mu and table.mu are leaves, but for absent.mu below invalidator.mu.
package fuse
