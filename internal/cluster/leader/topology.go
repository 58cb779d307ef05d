package leader

import (
	"cmp"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/store/drives"
)

// PlaceOfMember returns the machine, rack and site of a member.
func PlaceOfMember(m member.Member) (in [redundancy.UnitCount]string) {
	in[redundancy.Machine], in[redundancy.Site] = cmp.Or(m.Name, drives.ThisMachine), m.Site
	if m.Rack != "" {
		in[redundancy.Rack] = strings.TrimPrefix(m.Site+"/"+m.Rack, "/") // racks of two sites may have one name
	}
	return in
}

// relativePosition returns drive.Info.Node for m: site, rack and name, without the parts that it shares with
// the leader.
func relativePosition(self, m member.Member) string {
	if m.Site == self.Site && m.Rack == self.Rack {
		m.Rack = ""
	}
	if m.Site == self.Site {
		m.Site = ""
	}
	return m.Site + "/" + m.Rack + "/" + m.Name
}

// Within implements drives.Nodes. A remote bucket is in no machine, rack or site. A local directory counts as
// the leader's, though it may be on a NAS.
func (ns *Nodes) Within(rec *meta.DriveRecord) (in [redundancy.UnitCount]string) {
	self, _ := ns.Table.Leader()
	m := self
	switch {
	case rec.Kind == drives.KindNode:
		name, _, _ := drives.SplitNodePath(rec.Where)
		m, _ = ns.Table.ByName(name) // a removed node is still a machine, in an unknown place
		m.Name = name
	case drives.IsOffMachine(rec):
		return in
	}
	return PlaceOfMember(m)
}
