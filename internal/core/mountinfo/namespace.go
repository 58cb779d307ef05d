package mountinfo

import (
	"os"
	"path/filepath"
)

// Namespace is a mount namespace, usually a container's, with its mount table.
type Namespace struct {
	PID   string // any process in the namespace
	Table []Mount
}

// Others returns all mount namespaces that this process can inspect, except its own.
func Others() (list []Namespace) {
	seen := map[string]bool{namespaceOf("self"): true, firstMount("self"): true}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // only a malformed pattern fails
	for _, d := range dirs {
		pid := filepath.Base(d)
		ns := namespaceOf(pid)
		if ns == "" || seen[ns] {
			continue
		}
		if table := Table(pid); table != nil {
			seen[ns] = true
			list = append(list, Namespace{pid, table})
		}
	}
	return list
}

// namespaceOf names the mount namespace of a process, or returns "" if the process is gone.
func namespaceOf(pid string) string {
	if ns, err := os.Readlink("/proc/" + pid + "/ns/mnt"); err == nil {
		return ns
	}
	return firstMount(pid) // another user's process: no two namespaces share a mount
}

func firstMount(pid string) (id string) {
	if table := Table(pid); len(table) > 0 {
		return table[0].ID
	}
	return ""
}

// Bind is a further place at which a mounted file system is visible.
type Bind struct {
	PID string // of a process that sees it, or "self"
	Mount
}

// Binds returns the bind mounts of the file system dev, which is or was mounted at the path at. It leaves out the copies of
// that mount which a namespace gets when it is cloned, as for a systemd service.
func Binds(dev, at string) (list []Bind) {
	own := Table("self")
	root, _ := At(own, "/")
	for _, ns := range append([]Namespace{{"self", own}}, Others()...) {
		top, _ := At(ns.Table, "/")
		sameRoot := top.Dev == root.Dev && top.Root == root.Root
		for _, m := range ns.Table {
			isCopy := sameRoot && m.At == at && m.Root == "/"
			if m.Dev == dev && !isCopy {
				list = append(list, Bind{ns.PID, m})
			}
		}
	}
	return list
}
