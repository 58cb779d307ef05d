package locate

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
)

// Unreachable greets nodes at their recorded addresses, and returns those that fail to answer twice in a row.
func (f *Finder) Unreachable(ctx context.Context, nodes []member.Member) (list []member.NodeID) {
	hello := f.greeting()
	hello.Members, nodes = nil, slices.Clone(nodes)
	for range 2 {
		for _, a := range greet(ctx, f.o.Identity, addressesOf(nodes), &hello) {
			nodes = slices.DeleteFunc(nodes, func(m member.Member) bool { return a.err == nil && m.Address == a.address })
		}
	}
	for i := range nodes {
		list = append(list, nodes[i].NodeID)
	}
	return list
}
