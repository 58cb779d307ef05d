//go:build amd64 || arm64

package sandbox

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// The offsets in the kernel's seccomp_data, of which a filter loads the lower 32 bits.
const (
	dataCall = 0
	dataArch = 4
	dataArgs = 16
)

// restrictCalls installs a seccomp filter that allows only the system calls needed for file I/O, memory and
// threads. The others fail with ENOSYS, so that the C library falls back to older ones: for example from
// clone3, whose flags a filter cannot inspect, to clone.
func restrictCalls() error {
	var f []unix.SockFilter
	load := func(offset uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}
	}
	skipUnless := func(value uint32, n uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: n}
	}
	allow := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW}
	refuse := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)}
	// allowIf allows a call if the bits of an argument that are in mask have one of some values.
	allowIf := func(call, arg, mask uint32, values ...uint32) {
		f = append(f, skipUnless(call, uint8(3+2*len(values))), load(dataArgs+8*arg),
			unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: mask})
		for _, v := range values {
			f = append(f, skipUnless(v, 1), allow)
		}
		f = append(f, refuse)
	}

	f = append(f, load(dataArch), unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: auditArch, Jt: 1},
		refuse, load(dataCall))
	for _, call := range append(archCalls(),
		unix.SYS_READ, unix.SYS_READV, unix.SYS_PREAD64, unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_LSEEK,
		unix.SYS_CLOSE, unix.SYS_DUP, unix.SYS_DUP3,
		unix.SYS_FSTAT, unix.SYS_NEWFSTATAT, unix.SYS_STATX, unix.SYS_FACCESSAT, unix.SYS_READLINKAT,
		unix.SYS_GETDENTS64, unix.SYS_GETCWD, unix.SYS_PPOLL,
		unix.SYS_BRK, unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MREMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE, unix.SYS_MLOCK,
		unix.SYS_FUTEX, unix.SYS_SET_ROBUST_LIST, unix.SYS_SET_TID_ADDRESS, unix.SYS_RSEQ, unix.SYS_SCHED_YIELD, unix.SYS_SCHED_GETAFFINITY,
		unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGRETURN, unix.SYS_SIGALTSTACK, unix.SYS_RESTART_SYSCALL,
		unix.SYS_CLOCK_GETTIME, unix.SYS_CLOCK_GETRES, unix.SYS_GETTIMEOFDAY, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_GETRUSAGE,
		unix.SYS_GETPID, unix.SYS_GETPPID, unix.SYS_GETTID, unix.SYS_GETUID, unix.SYS_GETEUID, unix.SYS_GETGID, unix.SYS_GETEGID,
		unix.SYS_GETRANDOM, unix.SYS_UNAME, unix.SYS_SYSINFO, unix.SYS_GETRLIMIT, unix.SYS_EXECVE, unix.SYS_EXIT, unix.SYS_EXIT_GROUP,
	) {
		f = append(f, skipUnless(call, 1), allow)
	}
	const allBits = 1<<32 - 1
	allowIf(unix.SYS_CLONE, 0, unix.CLONE_THREAD, unix.CLONE_THREAD)
	allowIf(unix.SYS_PRLIMIT64, 0, allBits, 0)
	allowIf(unix.SYS_TGKILL, 0, allBits, uint32(unix.Getpid()))
	allowIf(unix.SYS_FCNTL, 1, allBits, unix.F_GETFD, unix.F_SETFD, unix.F_GETFL, unix.F_SETFL, unix.F_DUPFD, unix.F_DUPFD_CLOEXEC)
	// Linux truncates a file that is opened with O_TRUNC for reading only, which Landlock would allow.
	const mode = unix.O_ACCMODE | unix.O_TRUNC
	modes := []uint32{unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR, unix.O_WRONLY | unix.O_TRUNC, unix.O_RDWR | unix.O_TRUNC}
	allowIf(unix.SYS_OPENAT, 2, mode, modes...)
	allowIf(sysOpen, 1, mode, modes...)
	f = append(f, refuse)

	// Older versions of systemd allow a service prctl, but not seccomp.
	program := unix.SockFprog{Len: uint16(len(f)), Filter: &f[0]}
	if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	return nil
}
