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

// Node is a node of a cluster, as it is announced.
type Node struct {
	Name    string // a DNS label that is unique in the network
	Address string // HOST:PORT at which it listens for other nodes
	Cluster string // tells its cluster from others
}

// AnnounceNode is Announce for a node. It does not claim the machine's host name.
func AnnounceNode(ctx context.Context, n Node) error {
	return announce(ctx, n.Address, dnssd.Config{Name: n.Name, Host: n.Name, Type: nodeService, Text: map[string]string{"v": "1", "cluster": n.Cluster}})
}

// FindNodes returns the addresses, HOST:PORT, that are announced for a cluster within a time. No answer is no error.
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
