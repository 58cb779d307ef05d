// Package rsync compares the copies that "strake sync" and "strake migrate" make with those of rsync, on seeded
// random trees that change between runs. It uses the real program, and reads its copies through a mount.
//
// It owns: nothing but tests. They need root, FUSE and rsync, and must not import the copier.
package rsync
