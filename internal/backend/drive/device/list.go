package device

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// FileSystem is a line of the table of mounts.
type FileSystem struct {
	Mount, Source, Type string
	// Network is set if a server provides it, which may be this machine or the host of a virtual one.
	Network bool
}

// List returns the root and the file systems that can hold a drive, sorted by mount point. It reads only the
// mount table, so an unreachable NAS does not block it.
func List() []FileSystem { return system.list() }

// FileSystemAt returns the file system that is mounted at dir, or the zero value.
func FileSystemAt(dir string) (fs FileSystem) {
	for _, m := range system.mounts() {
		if m.at == dir {
			fs = m.fileSystem()
		}
	}
	return fs
}

// Removable reports whether one of the disks in a Place.Disk is attached by USB, or has removable media.
func Removable(disk string) bool { return system.removable(disk) }

// Overlap reports whether two values of Place.Disk have a disk in common.
func Overlap(a, b string) bool {
	return a != "" && slices.ContainsFunc(strings.Split(a, "+"), func(d string) bool { return slices.Contains(strings.Split(b, "+"), d) })
}

func (m *mount) fileSystem() FileSystem {
	network := m.share() != "" ||
		slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "smbfs", "afpfs", "fuse.sshfs", "9p", "virtiofs", "vboxsf"}, m.kind)
	return FileSystem{Mount: m.at, Source: m.source, Type: m.kind, Network: network}
}

// holdsFiles reports whether a mount is suitable for user data, unlike system, virtual and read-only ones.
func (m *mount) holdsFiles() bool {
	if m.at == "/" || below(m.at, "/run/media") {
		return true
	}
	for _, dir := range []string{
		"/boot", "/efi", "/dev", "/etc", "/proc", "/run", "/snap", "/sys", "/usr",
		"/var/lib/containers", "/var/lib/docker", "/var/lib/kubelet", "/var/snap",
		"/System", "/Library", "/private", // macOS
		"/Volumes/Recovery", "/Volumes/.timemachine", "/Volumes/com.apple.TimeMachine.localsnapshots",
	} {
		if below(m.at, dir) {
			return false
		}
	}
	switch m.kind {
	case "squashfs", "erofs", "iso9660", "cd9660", "udf":
		return false
	case "zfs", "virtiofs", "vboxsf", "fuse.mergerfs":
		return true
	}
	return m.share() != "" || strings.HasPrefix(m.source, "/dev/") && !strings.HasPrefix(m.source, "/dev/zram")
}

func (h host) list() (list []FileSystem) {
	seen := map[string]mount{} // of two mounts at one place, the later one is seen
	for _, m := range h.mounts() {
		if !m.image {
			seen[m.at] = m
		}
	}
	for _, m := range seen {
		if m.holdsFiles() {
			list = append(list, m.fileSystem())
		}
	}
	slices.SortFunc(list, func(a, b FileSystem) int { return cmp.Compare(a.Mount, b.Mount) })
	return list
}

func (h host) removable(disk string) bool {
	return slices.ContainsFunc(strings.Split(disk, "+"), func(name string) bool {
		dir, err := filepath.EvalSymlinks(filepath.Join(h.root, "sys/block", name))
		if err != nil {
			return false
		}
		flag, _ := os.ReadFile(filepath.Join(dir, "removable")) // a missing file means a fixed disk
		return strings.TrimSpace(string(flag)) == "1" || strings.Contains(dir, "/usb")
	})
}
