package mount

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Places says where a user's mounts keep their spools. The zero value has no place.
type Places struct {
	// Data is the data directory that the user has named, or "". Mounts that were made with another one are not listed.
	Data  string
	roots []root // the best first; all are searched for orphans
}

// root is a directory of spools.
type root struct {
	dir    string
	keyDir string // preferred for the keys of its spools
	chosen bool   // the user has named it, and so vouches for a container's own file system
}

// SpoolName is the entry of a data directory that holds spools. It does not make that directory a store.
const SpoolName = "spool"

// InData returns the places of mounts that belong to a data directory.
func InData(data string) Places {
	if abs, err := filepath.Abs(data); err == nil {
		data = abs
	}
	dir := filepath.Join(data, SpoolName)
	p := Places{Data: data, roots: []root{{dir: dir, keyDir: dir, chosen: true}}}
	if isForeign(data) { // as for root beside an unprivileged server
		p.roots = append(p.roots, userRoots()...)
	}
	return p
}

// Defaults returns the places of mounts for which no data directory was named. server is the data directory of this
// machine's server, or "" if there is none.
func Defaults(server string) Places {
	var p Places
	if server != "" {
		p.roots = InData(server).roots[:1]
	}
	p.roots = append(p.roots, userRoots()...)
	return p
}

// userRoots returns the default root, if the user has one. That of the superuser does not depend on HOME, which
// mount(8), sudo and systemd all set differently.
func userRoots() []root {
	if os.Getuid() == 0 && os.Getenv("XDG_STATE_HOME") == "" && os.Getenv("XDG_DATA_HOME") == "" {
		return []root{{dir: "/var/lib/strake-spool", keyDir: "/etc/strake/spool-keys"}}
	}
	r := root{dir: filepath.Join(StateDir(), SpoolName)}
	if !filepath.IsAbs(r.dir) {
		return nil
	}
	if config, err := os.UserConfigDir(); err == nil {
		r.keyDir = filepath.Join(config, "strake", "spool-keys")
	}
	return []root{r}
}

// StateDir returns Strake's directory below the user's state directory, which cleanup tools leave alone. The path is
// relative if the user has no home.
func StateDir() string {
	base := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(base) {
		home, _ := os.UserHomeDir()
		if base = filepath.Join(home, ".local", "state"); home == "" {
			base, _ = os.UserConfigDir()
		}
	}
	return filepath.Join(base, "strake")
}

// spoolOff is the value of the mount option spool that turns the spool off.
const spoolOff = "off"

// cutSpoolOption splits the option spool from the other mount options. value is "", spoolOff or an absolute path.
func cutSpoolOption(options string) (value, rest string, err error) {
	var others []string
	for word := range strings.SplitSeq(options, ",") {
		name, v, _ := strings.Cut(strings.TrimSpace(word), "=")
		switch {
		case name != "spool":
			others = append(others, word)
		case v == spoolOff || filepath.IsAbs(v):
			value = filepath.Clean(v)
		default:
			return "", "", fsapi.Errorf(fsapi.Invalid, "mount option %q: give spool=off, or the absolute path of a directory", word)
		}
	}
	return value, strings.Join(others, ","), nil
}

// isForeign reports whether name exists and belongs to another user.
func isForeign(name string) bool {
	info, err := os.Stat(name)
	if err != nil {
		return false
	}
	uid, _ := osfs.OwnerOf(info)
	return uid != os.Geteuid()
}

// checkLasting fails unless closed files of a mount at mountPoint may rely on the root's file system.
func (r root) checkLasting(mountPoint string) error {
	disk, err := localDisk(r.dir, mountPoint)
	if err != nil {
		return err
	}
	if disk.Type == "overlay" && !r.chosen {
		return fmt.Errorf("%s is removed with this container", r.dir)
	}
	return nil
}

// prepare creates the root, unless it is unfit for the spool of a mount at mountPoint.
func (r root) prepare(mountPoint string) error {
	if err := r.checkLasting(mountPoint); err != nil {
		return err
	}
	isInData := r.keyDir == r.dir
	if isForeign(r.dir) || isInData && isForeign(filepath.Dir(r.dir)) {
		return fmt.Errorf("%s belongs to another user", r.dir)
	}
	return osfs.MkdirSynced(osfs.OS{}, r.dir, 0o700)
}

// Types of file systems that cannot hold a spool: they do not survive a reboot, or fail when the spool is needed.
var (
	memoryTypes  = []string{"tmpfs", "ramfs", "devtmpfs", "rootfs"}
	networkTypes = []string{"nfs", "nfs4", "9p", "cifs", "smb3", "smbfs", "webdav", "ceph", "fuse.sshfs", "fuse.rclone", "fuse.glusterfs"}
)

// localDisk returns the mount that holds dir, or would hold it. It fails unless that is a local disk which stays
// visible after something is mounted at mountPoint.
func localDisk(dir, mountPoint string) (mountinfo.Mount, error) {
	table := mountinfo.Table("self")
	path := mountinfo.Resolve(table, dir)
	disk := mountinfo.Holder(table, path)
	switch {
	case disk.Strake() || mountPoint != "" && (within(path, mountPoint) || within(dir, mountPoint)):
		return disk, fmt.Errorf("%s is inside a Strake mount", dir)
	case slices.Contains(memoryTypes, disk.Type):
		return disk, fmt.Errorf("%s is in memory (%s)", dir, disk.Type)
	case slices.Contains(networkTypes, disk.Type):
		return disk, fmt.Errorf("%s is on the network (%s)", dir, disk.Type)
	}
	return disk, nil
}

// keyApart returns keyFile if it can be created, and will last as long as the spool in dir. Otherwise it returns "",
// which keeps the key in the spool: a spool without its key is lost.
func keyApart(keyFile, dir, mountPoint string) string {
	keyDir := filepath.Dir(keyFile)
	disk, err := localDisk(keyDir, mountPoint)
	if err != nil {
		return ""
	}
	spoolDisk, _ := localDisk(dir, mountPoint) // only compared
	inContainer := disk.Type == "overlay" || osfs.Exists(osfs.OS{}, "/.dockerenv") || osfs.Exists(osfs.OS{}, "/run/.containerenv")
	if inContainer && disk.At != spoolDisk.At { // the spool is in a volume, which outlives the container
		return ""
	}
	if osfs.MkdirSynced(osfs.OS{}, filepath.Dir(keyDir), 0o755) != nil { // others read the configuration in /etc/strake
		return ""
	}
	const writable = 2 // W_OK
	if osfs.MkdirSynced(osfs.OS{}, keyDir, 0o700) != nil || syscall.Access(keyDir, writable) != nil {
		return ""
	}
	return keyFile
}

func within(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}
