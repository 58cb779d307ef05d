package device

import (
	"path/filepath"
	"strings"
	"syscall"
)

// mergerfsBranches returns the branch directories of a mergerfs mount, or nil if they cannot be read. It uses
// the control file, because the mount table abbreviates them.
func mergerfsBranches(at string) (dirs []string) {
	buf := make([]byte, 64<<10) // the most that Linux allows an attribute
	n, err := syscall.Getxattr(filepath.Join(at, ".mergerfs"), "user.mergerfs.branches", buf)
	if err != nil {
		return nil
	}
	for branch := range strings.SplitSeq(string(buf[:n]), ":") {
		if i := strings.LastIndexByte(branch, '='); i >= 0 { // its mode, as in =RW
			branch = branch[:i]
		}
		dirs = append(dirs, branch)
	}
	return dirs
}
