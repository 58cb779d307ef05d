// Package mountpoint looks after the directory at which a connected computer mounts its server, so that the mount
// hides no file.
//
// It owns: the mode of that directory, which refuses files while nothing is mounted, and the files that get there all
// the same, as root's do. Those strays are moved to a directory beside it, where they are seen, and from there to the
// server. It must not know how a volume is mounted. It builds on Linux and macOS.
package mountpoint
