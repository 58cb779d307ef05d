package fusemount

import (
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Tenant is a mount namespace, usually a container's, with its mount table.
type Tenant struct {
	PID   string // any process in the namespace
	Table []mountinfo.Mount
}

// Tenants returns all mount namespaces that this process can inspect, except its own.
func Tenants() (list []Tenant) {
	seen := map[string]bool{}
	if own, err := os.Readlink("/proc/self/ns/mnt"); err == nil {
		seen[own] = true
	}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // only a malformed pattern fails
	for _, d := range dirs {
		ns, err := os.Readlink(filepath.Join(d, "ns/mnt"))
		if err != nil || seen[ns] {
			continue
		}
		pid := filepath.Base(d)
		if table := mountinfo.Table(pid); table != nil {
			seen[ns] = true
			list = append(list, Tenant{pid, table})
		}
	}
	return list
}
