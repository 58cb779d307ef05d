//go:build amd64 || arm64

package sandbox

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// mainFlag is the first argument of the process that becomes the program. A binary that does not call Main refuses it.
	mainFlag = "--sandboxed"
	// exitUnconfined is the exit code if that process fails.
	exitUnconfined = 125
	// libraries is the address space that a program has beyond its memory limit, in bytes.
	libraries = 768 << 20
)

// Main returns at once, unless Run has started this process. Then it confines the process and replaces it with the
// program. Go runs no code between fork and exec, so this takes a process of its own.
func Main() {
	if len(os.Args) < 5 || os.Args[1] != mainFlag {
		return
	}
	memory, _ := strconv.ParseUint(os.Args[2], 10, 64) // 0 allows nothing
	seconds, _ := strconv.ParseUint(os.Args[3], 10, 64)
	fmt.Fprintln(os.Stderr, confineAndExec(os.Args[4:], memory, seconds))
	os.Exit(exitUnconfined)
}

// confineAndExec restricts this process and executes args, with limits in bytes and CPU seconds. It returns
// only if it fails.
func confineAndExec(args []string, memory, seconds uint64) error {
	runtime.LockOSThread() // the restrictions apply per thread, and exec keeps only the calling thread
	debug.SetGCPercent(-1) // under the limits, the runtime can map no more memory
	argv, err := syscall.SlicePtrFromStrings(args)
	if err != nil {
		return err
	}
	env, err := syscall.SlicePtrFromStrings(os.Environ())
	if err != nil {
		return err
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // a preference only
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("no_new_privs: %w", err)
	}
	if err := restrictFiles(args[0]); err != nil {
		return fmt.Errorf("the kernel must have Landlock enabled, and the service must be allowed to use it: %w", err)
	}
	if err := unix.CloseRange(5, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC); err != nil { // the server may have inherited some
		return fmt.Errorf("closing files: %w", err)
	}
	// With no_new_privs, not even root regains capabilities through exec.
	if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &new([2]unix.CapUserData)[0]); err != nil {
		return fmt.Errorf("dropping capabilities: %w", err)
	}
	if err := restrictCalls(); err != nil {
		return fmt.Errorf("seccomp: %w", err)
	}
	for _, l := range []struct {
		resource int
		limit    uint64
	}{
		{unix.RLIMIT_CORE, 0}, {unix.RLIMIT_FSIZE, 0}, {unix.RLIMIT_NOFILE, 64}, {unix.RLIMIT_CPU, seconds},
		{unix.RLIMIT_STACK, 2 << 20}, // each thread's stack counts towards RLIMIT_DATA
		{unix.RLIMIT_DATA, memory}, {unix.RLIMIT_AS, memory + libraries},
	} {
		var limit unix.Rlimit
		if err = unix.Getrlimit(l.resource, &limit); err == nil {
			limit.Max = min(limit.Max, l.limit)
			limit.Cur = limit.Max
			err = unix.Setrlimit(l.resource, &limit)
		}
		if err != nil {
			return fmt.Errorf("setrlimit: %w", err)
		}
	}
	// syscall.Exec would allocate.
	_, _, errno := unix.RawSyscall(unix.SYS_EXECVE,
		uintptr(unsafe.Pointer(argv[0])), uintptr(unsafe.Pointer(&argv[0])), uintptr(unsafe.Pointer(&env[0])))
	return fmt.Errorf("%s: %w", args[0], errno)
}

// restrictFiles uses Landlock to limit the thread to reading and executing program and the system's programs
// and libraries. Landlock does not restrict pipes and memfds, so the input and the output can still be opened.
func restrictFiles(program string) error {
	const (
		all  = unix.LANDLOCK_ACCESS_FS_MAKE_SYM<<1 - 1 // the rights of ABI 1; restrictCalls blocks those of later ABIs
		read = unix.LANDLOCK_ACCESS_FS_READ_FILE | unix.LANDLOCK_ACCESS_FS_EXECUTE
		list = read | unix.LANDLOCK_ACCESS_FS_READ_DIR // for plugins
	)
	attr := unix.LandlockRulesetAttr{Handled_access_fs: all}
	rules, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr), 0)
	if errno != 0 {
		return errno
	}
	defer func() { _ = unix.Close(int(rules)) }() // nothing was written
	program, err := filepath.EvalSymlinks(program)
	if err != nil {
		return err
	}
	allowed := map[string]uint64{program: read, "/etc/ld.so.cache": read}
	for _, dir := range []string{
		"/bin", "/usr/bin", "/lib", "/lib64", "/usr/lib", "/usr/lib64", "/usr/local/lib", "/usr/local/lib64", "/nix/store",
	} {
		allowed[dir] = list
	}
	if bin := filepath.Dir(program); filepath.Base(bin) == "bin" { // as in /opt/ffmpeg/bin
		allowed[filepath.Join(bin, "../lib")] = list
	}
	for path, access := range allowed {
		fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EACCES) {
			continue
		} else if err != nil {
			return err
		}
		rule := unix.LandlockPathBeneathAttr{Allowed_access: access, Parent_fd: int32(fd)}
		_, _, errno := unix.Syscall(unix.SYS_LANDLOCK_ADD_RULE, rules, unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)))
		if _ = unix.Close(fd); errno != 0 {
			return errno
		}
	}
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, rules, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
