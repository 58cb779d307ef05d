package fusemount

import (
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
)

// ServerMount returns a directory at which the server on a data directory has mounted a volume, if containers may use that
// mount as they would a plugin's own. They then share its page cache with the machine's other programs. It returns "" if
// there is none. isVolume gets a name, or "" for the default volume. host is the path at which this process sees the
// machine's root directory, or "".
func ServerMount(data, host string, isVolume func(name string) bool) string {
	table := mountinfo.Table("self")
	for _, r := range mounttab.In(data).List() {
		dir := filepath.Join("/", host, r.At)
		m, _ := mountinfo.At(table, dir)
		has := func(option string) bool { return slices.Contains(m.Flags, option) || slices.Contains(m.Super, option) }
		suits := has("allow_other") && has("nosuid") && has("nodev") && !has("ro") && !has("noexec") && !has("sync")
		if m.Dev == r.Device() && m.Root == "/" && m.Type == Type && suits && isVolume(r.Volume) {
			return dir
		}
	}
	return ""
}
