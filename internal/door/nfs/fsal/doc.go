// Package fsal is the file system abstraction layer that NFSv3 and NFSv4 share. The name comes from
// nfs-ganesha.
//
// It manages the current exports, filehandles, a cache of open files, the write verifier and durability. It
// upholds guarantees N1 to N3 and N5 of package nfs, and is independent of either version's messages.
//
// # Goroutines
//
// Each Layer has one goroutine that closes idle files. Close waits for it.
package fsal
