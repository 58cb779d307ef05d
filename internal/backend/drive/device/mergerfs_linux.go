package device

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// mergerfsBranches returns the branch directories of a mergerfs mount, or nil if they cannot be read. It uses
// the control file, because the mount table abbreviates them.
func mergerfsBranches(at string) (dirs []string) {
	list := xattrList(filepath.Join(at, ".mergerfs"), "user.mergerfs.branches")
	if len(list) == 0 {
		return nil
	}
	for branch := range strings.SplitSeq(list[0], ":") {
		if i := strings.LastIndexByte(branch, '='); i >= 0 { // its mode, as in =RW
			branch = branch[:i]
		}
		dirs = append(dirs, branch)
	}
	return dirs
}

// xattrList returns the NUL-separated strings of an extended attribute, or nil if it is empty or cannot be read.
func xattrList(name, attribute string) []string {
	buf := make([]byte, 64<<10) // the most that Linux allows an attribute
	n, err := syscall.Getxattr(name, attribute, buf)
	if err != nil || n == 0 {
		return nil
	}
	return strings.Split(string(buf[:n]), "\x00")
}

func setXattrList(name, attribute string, list []string) error {
	return os.NewSyscallError("setxattr", syscall.Setxattr(name, attribute, []byte(strings.Join(list, "\x00")), 0))
}
