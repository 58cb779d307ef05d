package discovery

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/brutella/dnssd"
)

const nodeService = "_strake-node._tcp"

// Node describes a cluster node to announce.
type Node struct {
	Name    string // a DNS label that is unique in the network
	Address string // HOST:PORT at which it listens for other nodes
	Cluster string // identifies the node's cluster
}

// AnnounceNode announces a node until ctx is done. Unlike Announce, it does not claim the machine's host name
// or follow changes of address.
func AnnounceNode(ctx context.Context, n Node) error {
	txt := map[string]string{"v": "1", "cluster": n.Cluster}
	return announce(ctx, n.Address, dnssd.Config{Name: n.Name, Host: n.Name, Type: nodeService, Text: txt})
}

// FindNodes returns the sorted HOST:PORT addresses of the cluster's nodes that respond within wait. Finding
// none is not an error.
func FindNodes(ctx context.Context, cluster string, wait time.Duration) (addresses []string, err error) {
	err = browse(ctx, nodeService, wait, func(e dnssd.BrowseEntry) {
		for _, ip := range e.IPs {
			if e.Text["cluster"] == cluster && ip.IsGlobalUnicast() {
				addresses = append(addresses, net.JoinHostPort(ip.String(), strconv.Itoa(e.Port)))
			}
		}
	})
	slices.Sort(addresses)
	return slices.Compact(addresses), err
}
