package memory

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/units"
)

// Machine is the memory that a process can have. A field is 0 where it is unknown or unlimited.
type Machine struct {
	Total  units.Size // of the machine
	Cgroup units.Size // the lowest limit of the process's control group and those above it
}

// ReadMachine returns the memory available to this process, or the zero Machine if it cannot be determined.
func ReadMachine() Machine {
	if total := host.Memory(); total > 0 {
		return Machine{Total: units.Size(total)}
	}
	return readMachine(os.DirFS("/"), mountinfo.Table("self"))
}

// Default returns the limit to use if none is configured, between Least and Usual. It is at most half of the
// machine's memory, since the kernel and other programs need the rest. It is also at most three quarters of the
// cgroup's limit, which covers sockets and the page cache too. byCgroup is true if the cgroup determined it.
func (m Machine) Default() (limit units.Size, byCgroup bool) {
	limit = Usual
	if m.Total > 0 {
		limit = min(limit, m.Total/2)
	}
	if part := m.Cgroup / 4 * 3; part > 0 && part < limit {
		limit, byCgroup = part, true
	}
	return max(limit>>20<<20, Least), byCgroup
}

// Available returns the most memory that the process can get, or 0 if that is unknown.
func (m Machine) Available() units.Size { return lowest(m.Total, m.Cgroup) }

// lowest returns the lower of two limits, where 0 means unlimited.
func lowest(a, b units.Size) units.Size {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

func readMachine(root fs.FS, mounts []mountinfo.Mount) Machine {
	m := Machine{Total: number(root, "/proc/meminfo", "MemTotal:") << 10}
	for line := range strings.Lines(text(root, "/proc/self/cgroup")) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3) // cgroups(7): number, controllers, path
		if len(f) < 3 {
			continue
		}
		for _, mount := range mounts {
			v2 := f[1] == "" && mount.Type == "cgroup2"
			v1 := slices.Contains(strings.Split(f[1], ","), "memory") && mount.Type == "cgroup" && slices.Contains(mount.Super, "memory")
			if v1 || v2 {
				m.Cgroup = lowest(m.Cgroup, cgroupLimit(root, mount, f[2]))
			}
		}
	}
	if m.Total > 0 && m.Cgroup >= m.Total { // version 1 writes no limit as a huge number
		m.Cgroup = 0
	}
	return m
}

// cgroupLimit is the lowest limit from a control group up to the root of its mount.
func cgroupLimit(root fs.FS, mount mountinfo.Mount, group string) (limit units.Size) {
	below, ok := strings.CutPrefix(group+"/", strings.TrimSuffix(mount.Root, "/")+"/")
	if !ok || strings.HasPrefix(below, "../") { // the mount shows other groups
		return 0
	}
	for below = path.Clean(below); ; below = path.Dir(below) {
		dir := path.Join(mount.At, below)
		// Above memory.high the kernel throttles the group. hierarchical_memory_limit, of cgroup v1, also covers
		// ancestors that a container cannot see.
		for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			limit = lowest(limit, number(root, path.Join(dir, name), ""))
		}
		limit = lowest(limit, number(root, path.Join(dir, "memory.stat"), "hierarchical_memory_limit "))
		if below == "." || below == "/" {
			return limit
		}
	}
}

// text is the content of a file, or "" if it cannot be read.
func text(root fs.FS, name string) string {
	b, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/")) // an unknown limit is none
	return string(b)
}

// number parses the positive number after label at the start of a line of a file. It returns 0 for anything
// else, such as "max".
func number(root fs.FS, name, label string) units.Size {
	for line := range strings.Lines(text(root, name)) {
		if rest, ok := strings.CutPrefix(line, label); ok {
			word, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
			if n, err := strconv.ParseInt(word, 10, 64); err == nil && n > 0 {
				return units.Size(n)
			}
		}
	}
	return 0
}
