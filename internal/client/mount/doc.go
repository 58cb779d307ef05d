// Package mount mounts a volume of a remote server on this machine, and unmounts it once the server has saved all
// that was written. A control socket lets another process ask for the state, a sync or the unmount.
//
// Each writable mount gets a new spool, in which package offline keeps what the server does not have yet (D33). This
// package chooses its place, and records whose changes it holds. A spool that outlives its mount is an orphan. Any
// mount of the same store, volume and user delivers it.
//
// It does not know how the server is found: Options.Dial does that.
package mount
