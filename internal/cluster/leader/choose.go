package leader

import (
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
)

// minVoters is the smallest number of voters that survives a failure.
const minVoters = 3

// completeVoters adds spare nodes to voters until there are three, or the next odd number. It returns nil if
// none is missing, or there are too few spare ones.
func completeVoters(voters, spare []member.Member) []member.Member {
	target := max(minVoters, len(voters)|1)
	if len(voters) == target {
		return nil
	}
	return FillVoters(voters, spare, target)
}

// FillVoters adds spare nodes to voters until there are target, in as many sites and racks as possible. Among equal
// choices it takes the first. It returns nil if there are too few spare nodes.
func FillVoters(voters, spare []member.Member, target int) []member.Member {
	for len(voters) < target {
		var best []member.Member
		for _, m := range spare {
			with := append(slices.Clone(voters), m)
			if !slices.Contains(voters, m) && witnesses(with)*2 < target && (best == nil || slices.Compare(crowding(with), crowding(best)) < 0) {
				best = with
			}
		}
		if voters = best; best == nil {
			return nil
		}
	}
	return voters
}

// spreadVoters returns voters with one non-leader replaced by a spare node, so that fewer of them share a site or
// rack. It returns nil if no replacement achieves that. This corrects the first three voters, which were simply
// the first three nodes to join.
func spreadVoters(voters, spare []member.Member) (best []member.Member) {
	const places = 2 // compare only sites and racks: one witness fewer is not worth two restarts
	now := crowding(voters)[:places]
	for i := len(voters) - 1; i >= 0; i-- {
		for _, m := range spare {
			with := slices.Clone(voters)
			with[i] = m
			if voters[i].Leader || witnesses(with)*2 >= len(with) || slices.Compare(crowding(with)[:places], now) >= 0 {
				continue
			}
			if best == nil || slices.Compare(crowding(with), crowding(best)) < 0 {
				best = with
			}
		}
	}
	return best
}

// crowding ranks a set of voters, lower being better: the pairs in one site, the pairs in one rack, the witnesses.
func crowding(voters []member.Member) []int {
	sites, racks := 0, 0
	for i := range voters {
		for j := range i {
			if voters[i].Site != voters[j].Site {
				continue
			}
			if sites++; voters[i].Rack == voters[j].Rack {
				racks++
			}
		}
	}
	return []int{sites, racks, witnesses(voters)}
}

// witnesses counts the witnesses among voters. They must be a minority, since every quorum needs a node that can
// lead.
func witnesses(voters []member.Member) int {
	return len(member.Where(voters, func(m member.Member) bool { return m.Role == member.RoleWitness }))
}

func numbersOf(list []member.Member) (numbers []member.NodeID) {
	for i := range list {
		numbers = append(numbers, list[i].NodeID)
	}
	return numbers
}
