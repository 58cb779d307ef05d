package sandbox

import "golang.org/x/sys/unix"

const (
	auditArch = unix.AUDIT_ARCH_AARCH64
	sysOpen   = 1<<32 - 1 // there is only openat
)

// archCalls are the allowed system calls that only this architecture has.
func archCalls() []uint32 { return nil }
