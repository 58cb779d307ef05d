package volumes

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Entry describes a volume of any metadata group to a node that serves doors.
type Entry struct {
	Name       string
	Numbers    []fsapi.VolumeID // its current number, then its former ones
	Group      uint32           // 0: this one
	RemoteName string           // its name in another group
	Encrypted  bool
}

// Entries lists the volumes of all groups, ordered by number.
func (vs *Table) Entries() (list []Entry) {
	local := vs.All() // first: a volume that leaves gets its route before it is taken off the table
	routed := map[fsapi.VolumeID]bool{}
	for _, name := range vs.router.RoutedNames() {
		if r, ok := vs.router.RouteByName(name); ok && !routed[r.ID] && vs.Numbers.Current(r.ID) == r.ID {
			routed[r.ID] = true
			list = append(list, Entry{Name: r.Name, Numbers: vs.Numbers.history(r.ID), Group: r.Group, RemoteName: r.RemoteName, Encrypted: r.Encrypted})
		}
	}
	for _, v := range local {
		if name := v.Name(); name != "" && !routed[v.ID] {
			_, cipher, err := vs.o.Keys.Current(v.ID)
			list = append(list, Entry{Name: name, Numbers: vs.Numbers.history(v.ID), Encrypted: err == nil && cipher != fsapi.CipherNone})
		}
	}
	slices.SortFunc(list, func(a, b Entry) int { return cmp.Compare(a.Numbers[0], b.Numbers[0]) })
	return list
}

// history returns a number and those that its volume had before, the latest first.
func (r *Renumbering) history(id fsapi.VolumeID) []fsapi.VolumeID {
	list := []fsapi.VolumeID{id}
	for was, ok := r.prev.Load(id); ok; was, ok = r.prev.Load(was) {
		list = append(list, was.(fsapi.VolumeID))
	}
	return list
}
