package mountinfo

import (
	"os"
	"path/filepath"
	"strings"
)

// Resolve follows the symlinks in an absolute path, which need not exist. It does not look into Strake mounts, since
// they may be dead or wait for their server.
func Resolve(table []Mount, path string) string {
	done, todo := "/", strings.Split(path, "/")
	for links := 0; len(todo) > 0; {
		next := filepath.Join(done, todo[0])
		todo = todo[1:]
		target := ""
		if !Holder(table, next).Strake() && links < 40 { // as many links as Linux follows
			target, _ = os.Readlink(next) // fails for anything but a symlink
		}
		if target == "" {
			done = next
			continue
		}
		if filepath.IsAbs(target) {
			done = "/"
		}
		links++
		todo = append(strings.Split(target, "/"), todo...)
	}
	return done
}

// Holder returns the mount that contains a resolved path.
func Holder(table []Mount, path string) Mount {
	for {
		if m, ok := At(table, path); ok || path == filepath.Dir(path) {
			return m
		}
		path = filepath.Dir(path)
	}
}
