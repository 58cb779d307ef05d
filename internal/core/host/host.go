// Package host provides facts about the machine that each operating system reports differently: its cores,
// memory, uptime, identity, processes and directory for sockets.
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

// HardwareID returns identifiers that survive a reboot, and that a copy of a disk or of a virtual machine does not
// share with its original. It is empty if none is readable.
func HardwareID() []byte { return hardwareID() }

// PIDNamespace names the set of processes whose IDs this process sees, within this boot. It is "" if unknown.
func PIDNamespace() string { return pidNamespace() }

// ProcessStart returns an opaque start time, which tells a process from a later one with the same ID, and whether the
// process has exited without being reaped. start is "" if the process does not exist or is hidden.
func ProcessStart(pid int) (start string, zombie bool) { return processStart(pid) }

// Memory returns the machine's memory in bytes, or 0 if it is unknown. On Linux it is always 0: package memory
// reads /proc instead.
func Memory() int64 { return memory() }

// RunDir is the directory for the sockets of root's processes.
const RunDir = runDir
