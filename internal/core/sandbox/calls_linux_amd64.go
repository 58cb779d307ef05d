package sandbox

import "golang.org/x/sys/unix"

const (
	auditArch = unix.AUDIT_ARCH_X86_64
	sysOpen   = unix.SYS_OPEN
)

// archCalls are the allowed system calls that only this architecture has.
func archCalls() []uint32 {
	return []uint32{
		unix.SYS_ARCH_PRCTL, unix.SYS_ACCESS, unix.SYS_STAT, unix.SYS_LSTAT, unix.SYS_READLINK,
		unix.SYS_DUP2, unix.SYS_POLL, unix.SYS_TIME,
	}
}
