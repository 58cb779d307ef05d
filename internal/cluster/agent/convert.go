package agent

import (
	"errors"
	"net"
	"strconv"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Before 0.23.0, a further group was a cluster of its own, with a CA, node numbers and a port. Such a group runs as it is
// until every node is upgraded and gets a cluster map. Then each node restarts its part and converts it, and the next
// leader converts the member table (member.Table.Follow). Converted and unconverted parts cannot reach each other, which
// to Raft is an ordinary partition.

// convert switches a part to the node's shared certificate and node numbers, if it has not been converted yet.
// state may be nil. Each step is atomic and idempotent.
func (p *Part) convert(n *datadir.Node, state *voter.State) (err error) {
	m, _ := p.Host.Map()
	self := m.Member(p.Member.NodeID)
	own, _ := member.OpenMembership(n.FS, n.Dir.Cluster(), n.Clock) // a damaged one is not needed either
	renumber := state != nil && state.Member(self.NodeID).KeyFingerprint != self.KeyFingerprint
	if own == nil && !renumber {
		return nil
	}
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	n.Log.Info("converting this node's part in a group")
	// The names differ after a restore. The other voters could not match this replica to a member, so retire it.
	if own != nil && state != nil && own.Name() != self.Name {
		err = state.End(true)
	}
	if own != nil && err == nil { // first, so that the part never runs with old certificates and new numbers
		err = own.Forget()
	}
	if renumber && err == nil {
		err = state.Renumber(m.Members)
	}
	return err
}

// useOwnPort gives an unconverted group its port.
func useOwnPort(c *config.Config) (err error) {
	if c.Cluster.Listen, err = groupPort(c.Cluster.Listen, c.Group); err == nil && c.Cluster.Address != "" {
		c.Cluster.Address, err = groupPort(c.Cluster.Address, c.Group)
	}
	return err
}

// groupPort adds the group number to the port of address, which gives the address of an unconverted group.
func groupPort(address string, number uint32) (string, error) {
	host, port, _ := net.SplitHostPort(address) // it was validated
	first, err := strconv.ParseUint(port, 10, 16)
	next := first + uint64(number)
	if err != nil || first == 0 || next > 65535 {
		return "", fsapi.Errorf(fsapi.Invalid, "group %d has the port %d above that of the node, and there is none above %q: "+
			"set another port in cluster.listen (and cluster.address)", number, number, port)
	}
	return net.JoinHostPort(host, strconv.FormatUint(next, 10)), nil
}
