package history

import (
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/store/datadir"
)

// File returns the path of the history file in the directory of a group.
func File(at datadir.Layout) string { return filepath.Join(at.Cluster(), "history") }

// record is the content of the history file, as JSON. Its slices are never changed in place.
type record struct {
	Lineage member.Lineage `json:"lineage"`
	Era     member.Era     `json:"era,omitempty"`     // the highest of the history's leaders so far
	MinEra  member.Era     `json:"min_era,omitempty"` // see peer.HistoryReport
	// Peers are the voters and the other nodes with the keys. Only NodeID, Address and Voter are set.
	Peers   []member.Member     `json:"peers,omitempty"`
	Revoked []member.Revocation `json:"revoked,omitempty"`
	// Outlived are the nodes that have been away while the group served. A recovery on one lacks the changes of that time.
	Outlived []member.NodeID `json:"outlived,omitempty"`
}

// maxRevoked bounds record.Revoked.
const maxRevoked = 200

// is reports whether h is the recorded history. After a leader of a release up to 0.24.0, metadata knows only the era
// that it is in now.
func (r *record) is(h member.History) bool {
	return r.Lineage.Is(h) || h.ID == "" && h.Era == r.Era
}

// leave returns the record of a node that changes to another history.
func (r *record) leave(to *member.Lineage) *record {
	next := &record{Lineage: *to, Era: to.Era, MinEra: max(r.MinEra, r.Era+1), Revoked: r.Revoked}
	next.Lineage.Former = to.Former.With(r.Lineage.Former...).With(r.Lineage.History).Without(to.History)
	if r.Lineage.Replaces(to.History) || r.Lineage.Rivals.Has(to.History) {
		next.Revoked = nil // it may have removed the nodes of the other side, as lost
	}
	return next
}

// learn adds what a leader of the recorded history knows.
func (r *record) learn(l *member.Lineage, term uint64, revoked []member.Revocation) {
	if !r.Lineage.Is(l.History) || l.ID != "" {
		r.Lineage.History = l.History
		r.Lineage.Isolated, r.Lineage.Moved, r.Lineage.Settled = l.Isolated, l.Moved, l.Settled
	}
	r.Lineage.Former, r.Lineage.Rivals = r.Lineage.Former.With(l.Former...), r.Lineage.Rivals.With(l.Rivals...)
	r.Era = max(r.Era, member.EraOf(term))
	r.Revoked = append(slices.Clip(r.Revoked), missingFrom(r.Revoked, revoked)...)
	r.Revoked = r.Revoked[max(len(r.Revoked)-maxRevoked, 0):]
}

// noteUnreachable updates Outlived from peer.Heartbeat.Unreachable. A node stays in it until it answers again, since
// each new leader counts from its own start.
func (r *record) noteUnreachable(nodes map[member.NodeID]bool) {
	var outlived []member.NodeID
	for n, long := range nodes {
		if long || slices.Contains(r.Outlived, n) {
			outlived = append(outlived, n)
		}
	}
	slices.Sort(outlived)
	r.Outlived = outlived
}

// missingFrom returns the elements of all that known lacks.
func missingFrom(known, all []member.Revocation) []member.Revocation {
	return slices.DeleteFunc(slices.Clone(all), func(r member.Revocation) bool { return slices.Contains(known, r) })
}

// peersOf returns record.Peers for a heartbeat of the node leader.
func peersOf(hb *peer.Heartbeat, leader member.NodeID) []member.Member {
	if len(hb.Members) == 0 {
		return OnlyVoter(leader, hb.Leader)
	}
	return Peers(hb.Members)
}

// Peers returns the members whose answers count when a node chooses between histories.
func Peers(members []member.Member) (list []member.Member) {
	for _, m := range members {
		if m.Voter || m.Trusted() {
			list = append(list, member.Member{NodeID: m.NodeID, Address: m.Address, Voter: m.Voter})
		}
	}
	return list
}

// OnlyVoter is Peers for a leader without Raft. n is 0 if its number is unknown.
func OnlyVoter(n member.NodeID, addresses []string) (list []member.Member) {
	for _, at := range addresses {
		list = append(list, member.Member{NodeID: n, Address: at, Voter: true})
	}
	return list
}
