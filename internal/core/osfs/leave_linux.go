package osfs

import (
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// LeaveOpen lets this process exit at once although it has files open on a hung disk. The kernel closes files at
// exit, and on FUSE that waits uninterruptibly (fuse_flush). LeaveOpen therefore clones a child that shares the
// descriptor table (CLONE_FILES), outlives this process, and does the waiting instead.
//
// Call it last, after closing all other files. The child closes the standard streams once this process has gone.
func LeaveOpen() error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, old unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	// A handler in the child would wait for threads that it does not have.
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &old); err != nil {
		return err
	}
	errno := cloneFileHolder(uintptr(unix.Getpid()))
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil); err != nil {
		return err
	}
	if errno != 0 {
		return errno
	}
	return nil
}

// cloneFileHolder clones the child, which exits after its parent. The child has no Go runtime, so it makes only raw
// system calls.
//
//go:nosplit
//go:norace
func cloneFileHolder(parent uintptr) syscall.Errno {
	child, _, errno := syscall.RawSyscall6(unix.SYS_CLONE, uintptr(unix.SIGCHLD)|unix.CLONE_FILES, 0, 0, 0, 0, 0)
	if errno != 0 || child != 0 {
		return errno
	}
	for last := false; ; {
		pause := unix.Timespec{Nsec: 50_000_000} // ppoll overwrites it with the remaining time
		_, _, _ = syscall.RawSyscall6(unix.SYS_PPOLL, 0, 0, uintptr(unsafe.Pointer(&pause)), 0, 0, 0)
		if last {
			break
		}
		now, _, _ := syscall.RawSyscall6(unix.SYS_GETPPID, 0, 0, 0, 0, 0, 0)
		last = now != parent // pause once more: the parent's threads may still hold the table
	}
	for fd := range uintptr(3) {
		_, _, _ = syscall.RawSyscall6(unix.SYS_CLOSE, fd, 0, 0, 0, 0, 0)
	}
	for {
		_, _, _ = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, 0, 0, 0, 0, 0, 0)
	}
}
