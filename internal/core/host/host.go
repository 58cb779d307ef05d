// Package host answers the questions about the machine that each operating system answers in its own way: its
// cores, its uptime, its boot, and where programs keep their sockets.
//
// It must not know what the answers are for. The other system-specific code of a server is in core/osfs (files),
// core/mountinfo (mounts) and door/localmount (how a volume is mounted).
package host

import "time"

// Uptime returns the time since boot, by a clock that nobody sets. Unlike Go's monotonic clock, it advances while the
// machine sleeps.
func Uptime() time.Duration { return uptime() }

// BootID differs at each boot of each machine; "": unknown.
func BootID() string { return bootID() }

// Memory returns the bytes of the machine's memory; 0: unknown, or /proc tells it.
func Memory() int64 { return memory() }

// RunDir is the directory for the sockets of root's processes.
const RunDir = runDir
