package device

import (
	"path/filepath"
	"strings"
	"syscall"
)

// mergerfsBranches returns the directories that the mergerfs at a mount point joins; none: it does not say. The table of
// mounts has them only abbreviated.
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
