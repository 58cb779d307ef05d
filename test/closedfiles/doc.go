// Package closedfiles tests that a closed file is safe (D33), with ordinary programs on real mounts.
//
// mv, cp, tar, rsync and two editors run side by side on every kind of mount, and one fault interrupts them all. For each
// file, either the program reported an error, or the file arrives whole under its name, with its mode, owner and mtime.
//
// It owns nothing but tests. They need root and FUSE. docs/internals/testing.md says how to run them.
package closedfiles
