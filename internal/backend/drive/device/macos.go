package device

import (
	"cmp"
	"context"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// macDisks finds the disks below the volumes of a Mac. The name of an APFS volume, such as disk3s5, tells only its
// container: diskutil(8) knows which disks that is on. Safe for concurrent use.
type macDisks struct {
	info func(device string) (plist string, err error)

	mu    sync.Mutex
	known map[mount]macCacheEntry // guarded by mu
}

// macCacheEntry is the cached result of diskutil for one volume.
type macCacheEntry struct {
	disk string // "": unknown
	at   time.Time
}

// Results are cached because diskutil is slow, but only briefly, because macOS reuses disk numbers.
const (
	macCacheAge   = time.Minute
	macFailureAge = 5 * time.Second
)

const (
	macVolumes    = "/Volumes/"            // macOS mounts disks and shares below it
	macDataVolume = "/System/Volumes/Data" // the writable part of /
)

var (
	macWholeDisk = regexp.MustCompile(`^(?:/dev/)?(disk\d+)`)
	macStore     = regexp.MustCompile(`<key>APFSPhysicalStore</key>\s*<string>(disk\d+)`)
	macImage     = regexp.MustCompile(`<key>BusProtocol</key>\s*<string>Disk Image<`)
)

func diskutilInfo(device string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "/usr/sbin/diskutil", "info", "-plist", device).Output()
	return string(out), err
}

// place returns a mount's Place. A volume whose disk is unknown, such as that of a disk image, counts as part of the
// system's disk, so that it is not taken for a disk of its own (D16).
func (d *macDisks) place(on *mount, mounts []mount) Place {
	p := Place{FS: on.dev, Disk: on.dev, Mount: on.at, Share: on.share()}
	if p.Mount == macDataVolume {
		p.Mount = "/"
	}
	if p.Share != "" {
		return p
	}
	if m := macWholeDisk.FindStringSubmatch(on.source); m != nil && on.kind == "apfs" {
		p.FS = m[1] // the volumes of a container share its free space
	}
	p.Disk = d.of(on)
	if i := slices.IndexFunc(mounts, func(m mount) bool { return m.at == "/" }); p.Disk == "" && i >= 0 {
		p.Disk = d.of(&mounts[i])
	}
	p.Disk = cmp.Or(p.Disk, "disk0") // the internal one
	return p
}

// of names the disks of a volume; "": unknown.
func (d *macDisks) of(m *mount) string {
	whole := macWholeDisk.FindStringSubmatch(m.source)
	if whole == nil {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	a, ok := d.known[*m]
	if age := time.Since(a.at); ok && (age < macFailureAge || a.disk != "" && age < macCacheAge) {
		return a.disk
	}
	if plist, err := d.info(m.source); err == nil { // after an error, keep the previous result
		a.disk = macDiskIn(plist, m.kind, whole[1])
	}
	if d.known == nil {
		d.known = map[mount]macCacheEntry{}
	}
	d.known[*m] = macCacheEntry{a.disk, time.Now()}
	return a.disk
}

// macDiskIn extracts the disks from the output of 'diskutil info -plist'. kind is the file system type, and
// whole the device of which the volume is a slice, such as disk3 for disk3s5.
func macDiskIn(plist, kind, whole string) string {
	switch {
	case macImage.MatchString(plist):
		return ""
	case kind != "apfs":
		return whole
	}
	var disks []string
	for _, m := range macStore.FindAllStringSubmatch(plist, -1) {
		disks = append(disks, m[1])
	}
	slices.Sort(disks)
	return strings.Join(slices.Compact(disks), "+")
}

// macMissing is Missing for a Mac, which has no fstab: the directory of a disk vanishes with it, and root could make
// it again on the system's disk.
func macMissing(path, mountedAt string) string {
	rest, ok := strings.CutPrefix(path, macVolumes)
	if !ok || strings.HasPrefix(mountedAt, macVolumes) {
		return ""
	}
	name, _, _ := strings.Cut(rest, "/")
	return macVolumes + name
}
