// Package mountpoint manages the directory at which 'strake connect' mounts a server, so that the mount never
// hides a local file.
//
// The directory is read-only while nothing is mounted. Files that are saved there anyway, for example by root, are
// called strays. They are moved to a visible directory next to the mount point, and uploaded from there. A stray
// is deleted locally only after the server has it.
//
// The package must not know how a volume is mounted. It builds on Linux and macOS.
package mountpoint
