// Package model is the reference implementation of vfs.FS: a volume in memory, written from POSIX.1-2017 and
// the Linux manual pages. It uses one mutex, maps and lists of byte ranges, so that it can be verified by
// reading. Randomized tests compare the real file system with it, and doors (protocol frontends) can be
// developed and tested against it.
//
// It owns nothing durable. To remain an independent oracle, it must not know about meta, blob or the
// internals of the real implementation.
//
// FS.mu is the only mutex, and nothing blocks while holding it: a request for a file lock releases it to wait.
package model
