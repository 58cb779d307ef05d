// Package device finds the physical disks below a directory, monitors their health, and detects mount points
// whose disk is not mounted.
//
// It owns: reading the mount table, sysfs and fstab(5), and running diskutil(8), zpool(8) and smartctl(8). It
// must not know drives. Without /proc and /sys it falls back to device numbers.
//
// Callers use the result to decide whether two copies can fail together. A disk that cannot be identified must
// therefore never be presented as an independent one (D16).
package device

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/mountinfo"
)

// Place describes the storage below a directory.
type Place struct {
	// FS identifies the file system or pool. Directories with the same FS share their free space.
	FS string
	// Disk names the physical disks, joined by "+", as in "sda+sdb". Partitions and logical volumes are resolved
	// to their disks. Compare two values with Overlap.
	Disk string
	// Unknown is set if not all disks could be determined. Disk then names the file system in their place.
	Unknown bool
	// Image is set if Disk names a loop device over a temporary file, rather than the disk of that file.
	Image bool
	// Mount is the mount point; "": not known.
	Mount string
	// Share is the source of a mount from another machine, as in nas:/export. It is "" for local or unknown
	// storage.
	Share string
}

// Of returns the Place of a directory. If the directory does not exist, its nearest existing parent counts.
func Of(path string) Place { return system.of(path) }

// recentAge is just under the interval of the health checks, so that each check does one lookup.
const recentAge = 4 * time.Second

// recentPlace is a cached result of Of.
type recentPlace struct {
	Place
	at time.Time
}

// Recent returns the FS and Disk of Of, for periodic checks. The directories of one device share a result for up to
// four seconds, because finding it reads the whole mount table. Safe for concurrent use.
func Recent(path string) (fs, disk string) {
	dev := deviceNumber(path)
	v, _ := system.recent.Load(dev)
	p, ok := v.(recentPlace)
	if !ok || time.Since(p.at).Abs() >= recentAge {
		p = recentPlace{Of(path), time.Now()}
		system.recent.Store(dev, p)
	}
	return p.FS, p.Disk
}

// InMemory reports whether a directory is on a file system that a reboot empties.
func InMemory(path string) bool {
	on := mountOf(system.mounts(), resolve(path))
	return on != nil && on.inMemory()
}

// Missing returns the mount point in fstab(5) that contains path but has nothing mounted, or "" if there is
// none. Data written there would end up on the parent directory's disk.
func Missing(path string) string { return system.missing(path) }

// Mounted reports whether dir is a mount point. It returns true if the mount table cannot be read.
func Mounted(dir string) bool {
	mounts := system.mounts()
	return len(mounts) == 0 || slices.ContainsFunc(mounts, func(m mount) bool { return m.at == resolve(dir) })
}

// host is the source of information about devices. Tests replace its root directory and its functions.
type host struct {
	root     string
	recent   *sync.Map // recentPlace by device number
	zpool    func(pool string) (nodes []string)
	branches func(mergerfs string) (dirs []string)
	// These replace /proc and /sys on macOS, and are nil elsewhere.
	mac   *macDisks
	table func() []mountinfo.Mount
}

var system = thisHost()

func thisHost() host {
	if runtime.GOOS != "darwin" {
		return host{root: "/", recent: new(sync.Map), zpool: pools.devices, branches: mergerfsBranches}
	}
	table := func() []mountinfo.Mount { return mountinfo.Table("self") }
	return host{root: "/", recent: new(sync.Map), mac: &macDisks{info: diskutilInfo}, table: table}
}

// mount is a line of /proc/self/mountinfo.
type mount struct {
	dev, at, kind, source string
	options               string // of the file system, escaped
	image                 bool   // read-only below /Volumes on a Mac, as the disk images of installers are
}

// share returns the source of a network file system that another machine serves, or "". Network block devices
// are not distinguished from local disks.
func (m *mount) share() string {
	switch m.kind {
	case "nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "fuse.glusterfs", "fuse.sshfs", "smbfs", "afpfs", "webdav":
	default:
		return ""
	}
	server := m.source[strings.LastIndex(m.source, "@")+1:]
	for _, own := range []string{"localhost:", "localhost/", "127.", "[::1]"} {
		if strings.HasPrefix(strings.TrimPrefix(server, "//"), own) {
			return ""
		}
	}
	return m.source
}

// mounts returns the mount table of this process, or nil if it cannot be read.
func (h host) mounts() (list []mount) {
	if h.table != nil {
		for _, m := range h.table() {
			image := strings.HasPrefix(m.At, macVolumes) && slices.Contains(m.Flags, "ro")
			list = append(list, mount{dev: m.Dev, at: m.At, kind: m.Type, source: m.Source, image: image})
		}
		return list
	}
	text, err := os.ReadFile(filepath.Join(h.root, "proc/self/mountinfo"))
	if err != nil {
		return nil
	}
	for line := range strings.Lines(string(text)) {
		front, back, ok := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
		f, b := strings.Fields(front), strings.Fields(back)
		if ok && len(f) >= 5 && len(b) >= 2 {
			list = append(list, mount{dev: f[2], at: unescape(f[4]), kind: b[0], source: unescape(b[1]), options: b[len(b)-1]})
		}
	}
	return list
}

// unescape decodes the octal escapes of mountinfo and fstab, such as \040 for a space.
func unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+4 <= len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// resolve follows symlinks in as much of a path as exists.
func resolve(path string) string {
	path = filepath.Clean(path)
	rest := ""
	for dir := path; ; dir = filepath.Dir(dir) {
		if real, err := filepath.EvalSymlinks(dir); err == nil {
			return filepath.Join(real, rest)
		}
		if dir == filepath.Dir(dir) {
			return path
		}
		rest = filepath.Join(filepath.Base(dir), rest)
	}
}

// below reports whether path is dir or lies inside it.
func below(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

func (h host) of(path string) Place {
	path = resolve(path)
	mounts := h.mounts()
	on := mountOf(mounts, path)
	if on == nil {
		n := deviceNumber(path)
		return Place{FS: n, Disk: n, Unknown: true}
	}
	if h.mac != nil {
		// A path has several spellings there, in another case or through the data volume, and one device number.
		n := deviceNumber(path)
		if i := slices.IndexFunc(mounts, func(m mount) bool { return m.dev == n }); i >= 0 {
			on = &mounts[i]
		}
		return h.mac.place(on, mounts)
	}
	s := h.search(mounts, on)
	p := Place{FS: on.dev, Disk: strings.Join(s.disks, "+"), Unknown: s.unknown, Image: s.image, Mount: on.at, Share: on.share()}
	if on.kind == "zfs" {
		p.FS = poolPrefix + on.pool()
	}
	return p
}

// Server returns the host name in a Place.Share, or "".
func Server(share string) string {
	server, _, _ := strings.Cut(strings.TrimPrefix(share[strings.LastIndex(share, "@")+1:], "//"), "/")
	return strings.TrimSuffix(server, ":")
}

// deviceNumber returns st_dev of path, or of its nearest existing parent.
func deviceNumber(path string) string {
	for ; ; path = filepath.Dir(path) {
		if fi, err := os.Stat(path); err == nil {
			if st, ok := fi.Sys().(*syscall.Stat_t); ok {
				return fmt.Sprint(st.Dev)
			}
		}
		if path == filepath.Dir(path) {
			return path
		}
	}
}

// blockNumber returns "MAJOR:MINOR" for a Linux block device node, and "" for any other file.
func blockNumber(name string) string {
	fi, err := os.Stat(name)
	if err != nil || fi.Mode().Type() != os.ModeDevice {
		return ""
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	if !ok {
		return ""
	}
	n := uint64(st.Rdev) //nolint:unconvert // it is smaller on other systems
	return fmt.Sprintf("%d:%d", n>>8&0xfff|n>>32&^0xfff, n&0xff|n>>12&^0xff)
}

func (h host) missing(path string) string {
	if h.mac != nil {
		return macMissing(resolve(path), h.of(path).Mount)
	}
	text, err := os.ReadFile(filepath.Join(h.root, "etc/fstab"))
	if err != nil || len(h.mounts()) == 0 {
		return ""
	}
	path = resolve(path)
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) < 3 || strings.HasPrefix(f[0], "#") || !strings.HasPrefix(f[1], "/") {
			continue
		}
		at := resolve(unescape(f[1]))
		if below(path, at) && !below(h.of(path).Mount, at) { // a mount between at and path would be enough, too
			return at
		}
	}
	return ""
}
