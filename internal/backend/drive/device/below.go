package device

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// diskSearch resolves a Linux mount to its physical disks, through stacked file systems and block devices. Its
// add methods report whether they found all disks of their argument.
type diskSearch struct {
	host
	all  []mount
	seen map[*mount]bool // a file system may be mounted over its own source

	disks   []string
	unknown bool // disks may be incomplete
	image   bool // as Place.Image
}

// mountOf returns the mount that a resolved path is on; nil: none.
func mountOf(mounts []mount, path string) (on *mount) {
	for i := range mounts {
		m := &mounts[i]
		if below(path, m.at) && (on == nil || len(m.at) >= len(on.at)) { // a later mount hides earlier ones
			on = m
		}
	}
	return on
}

func (h host) search(mounts []mount, on *mount) *diskSearch {
	s := &diskSearch{host: h, all: mounts, seen: map[*mount]bool{}}
	s.addMount(on)
	slices.Sort(s.disks)
	s.disks = slices.Compact(s.disks)
	return s
}

func (s *diskSearch) addMount(m *mount) {
	s.seen[m] = true
	defer delete(s.seen, m)
	known, name := false, m.dev
	switch {
	case m.inMemory():
		s.disks, known = append(s.disks, m.dev), true
	case m.fileSystem().Network:
	case m.kind == "zfs":
		name = poolPrefix + m.pool()
		known = addAll(s.zpool(m.pool()), s.addNode)
	case m.kind == "btrfs":
		known = s.addBtrfs(m)
	case m.kind == "fuse.mergerfs":
		known = addAll(s.branches(m.at), s.addPath)
	case m.kind == "overlay":
		known = s.addPath(m.option("upperdir"))
	case m.kind == "bcachefs":
		known = addAll(strings.Split(m.source, ":"), s.addNode)
	case !strings.HasPrefix(m.dev, "0:"):
		known = s.addBlock(filepath.Join(s.root, "sys/dev/block", m.dev))
	case strings.HasPrefix(m.source, "/dev/"):
		known = s.addNode(m.source)
	default: // bindfs, gocryptfs and eCryptfs name the directory below them
		known = s.addPath(m.source)
	}
	if !known {
		s.disks, s.unknown = append(s.disks, name), true
	}
}

// addAll calls add for every name. It reports whether the list was not empty and all calls succeeded.
func addAll(list []string, add func(string) bool) bool {
	found := len(list) > 0
	for _, name := range list {
		found = add(name) && found
	}
	return found
}

// addPath adds the disks of a file or directory. In a container, the kernel may name one that only the host has.
func (s *diskSearch) addPath(path string) bool {
	if _, err := os.Stat(filepath.Join(s.root, path)); err != nil || !filepath.IsAbs(path) {
		return false
	}
	m := mountOf(s.all, resolve(path))
	if m == nil || s.seen[m] {
		return false
	}
	s.addMount(m)
	return true
}

// sysDir returns the sysfs directory of a device node. A container lacks most nodes, so it falls back to the
// name.
func (s *diskSearch) sysDir(node string) string {
	if n := blockNumber(filepath.Join(s.root, node)); n != "" {
		return filepath.Join(s.root, "sys/dev/block", n)
	}
	return filepath.Join(s.root, "sys/class/block", filepath.Base(node))
}

func (s *diskSearch) addNode(node string) bool { return s.addBlock(s.sysDir(node)) }

// addBtrfs adds all members of a btrfs. The table of mounts names only one.
func (s *diskSearch) addBtrfs(m *mount) bool {
	named, err := filepath.EvalSymlinks(s.sysDir(m.source))
	if err != nil {
		return false
	}
	s.addBlock(named)
	found, _ := filepath.Glob(filepath.Join(s.root, "sys/fs/btrfs/*/devices", filepath.Base(named))) // the pattern is valid
	return addAll(found, func(member string) bool { return addAll(entries(filepath.Dir(member)), s.addBlock) })
}

// entries returns the paths in a directory, or nil if it cannot be read.
func entries(dir string) (paths []string) {
	list, _ := os.ReadDir(dir)
	for _, e := range list {
		paths = append(paths, filepath.Join(dir, e.Name()))
	}
	return paths
}

// addBlock adds the disks of the block device with the given sysfs directory. It resolves a partition to its
// disk, and a logical volume, RAID array or loop device to the devices that back it.
func (s *diskSearch) addBlock(sys string) bool {
	dir, err := filepath.EvalSymlinks(sys)
	if err != nil {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, "partition")); err == nil {
		dir = filepath.Dir(dir)
	}
	if slaves := entries(filepath.Join(dir, "slaves")); len(slaves) > 0 {
		return addAll(slaves, s.addBlock)
	}
	text, err := os.ReadFile(filepath.Join(dir, "loop/backing_file"))
	switch file := strings.TrimSuffix(string(text), "\n"); {
	case err != nil: // no loop device
	case blockNumber(filepath.Join(s.root, file)) != "":
		return s.addNode(file)
	case s.isTrialImage(file):
		s.image = true
	case s.addPath(filepath.Dir(file)): // the file itself may be deleted
		return true
	default:
		s.unknown = true
	}
	s.disks = append(s.disks, filepath.Base(dir))
	return true
}

// isTrialImage reports whether an image file is in a temporary directory. Such images simulate disks in tests
// of failures and hold no real data, so each counts as a disk. A real disk mounted below /tmp is not
// temporary.
func (s *diskSearch) isTrialImage(file string) bool {
	on := mountOf(s.all, file)
	return slices.ContainsFunc([]string{os.TempDir(), "/tmp", "/var/tmp", "/dev/shm"}, func(dir string) bool {
		dir = resolve(dir)
		return below(file, dir) && (on == nil || on.inMemory() || below(dir, on.at))
	})
}

func (m *mount) inMemory() bool { return m.kind == "tmpfs" || m.kind == "ramfs" }

// pool returns the pool name of a mounted ZFS dataset.
func (m *mount) pool() string {
	pool, _, _ := strings.Cut(m.source, "/")
	return pool
}

// option returns the value of a mount option, or "" if it is not set.
func (m *mount) option(name string) string {
	for o := range strings.SplitSeq(m.options, ",") {
		if value, ok := strings.CutPrefix(o, name+"="); ok {
			return unescape(value)
		}
	}
	return ""
}
