package drive

import (
	"slices"
	"strings"
)

// DiskGroups maps each Info.Disk value ("sda+sdb") to its failure domain: the union of all values that transitively
// share a disk with it, in the same notation. A file system on several disks is assumed to fail with any of them.
func DiskGroups(disks []string) map[string]string {
	together := map[string][]string{} // by single disk
	for _, d := range disks {
		var all []string
		for name := range strings.SplitSeq(d, "+") {
			all = append(append(all, name), together[name]...)
		}
		slices.Sort(all)
		all = slices.Compact(all)
		for _, name := range all {
			together[name] = all
		}
	}
	groups := make(map[string]string, len(disks))
	for _, d := range disks {
		first, _, _ := strings.Cut(d, "+")
		groups[d] = strings.Join(together[first], "+")
	}
	return groups
}
