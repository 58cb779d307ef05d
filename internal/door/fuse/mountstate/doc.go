// Package mountstate holds what a process must know to continue a FUSE connection that another has served. It lives in
// shared memory (memfd_create(2)), so it survives a kill of the process at any instant, but no reboot.
//
// The package owns the layout of that memory, which the next release reads: fields may be given a meaning, but none may
// move without a new formatVersion. It must not know what the records are used for. It is empty except on Linux.
package mountstate
