// Package host provides facts about the machine that each operating system reports differently: its cores,
// memory, uptime, boot ID and directory for sockets.
//
// It must not know how they are used. A server's other system-specific code is in core/osfs (files),
// core/mountinfo (mounts) and door/localmount (mounting a volume).
package host

import "time"

// Uptime returns the monotonic time since boot. Unlike Go's monotonic clock, it advances while the machine
// sleeps.
func Uptime() time.Duration { return uptime() }

// BootID returns an ID that is unique to this boot of this machine, or "" if it is unknown.
func BootID() string { return bootID() }

// Memory returns the machine's memory in bytes, or 0 if it is unknown. On Linux it is always 0: package memory
// reads /proc instead.
func Memory() int64 { return memory() }

// RunDir is the directory for the sockets of root's processes.
const RunDir = runDir
