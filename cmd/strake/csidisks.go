//go:build linux && !clientonly

package main

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// diskServers finds the NBD servers from which a Kubernetes node attaches block volumes. In a cluster these are
// all voters, since each may become the leader. It is safe for concurrent use.
type diskServers struct {
	g     *globals
	named string // the value of --nbd; if empty, the server is queried

	mu    sync.Mutex
	known []string // the result of the last query; guarded by mu
}

// find implements csi.Locator.NBD.
func (s *diskServers) find(ctx context.Context) ([]string, error) {
	if s.named != "" {
		return hostPorts(s.named)
	}
	list, err := s.query(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && len(s.known) > 0 { // the queried server may be dead while the others still serve
		return s.known, nil
	}
	s.known = list
	return list, err
}

func (s *diskServers) query(ctx context.Context) ([]string, error) {
	l, err := client.Invoke(ctx, s.g.client(), apiv1.ListDoors, api.Empty{})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(l.Doors, func(d api.Door) bool { return d.Name == "nbd" && d.Listen != "" })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.NotSupported,
			"the server does not serve disks to other machines: set listen in [nbd] of its configuration, and restart it")
	}
	servers := strings.Split(s.g.Server, ",")
	if s.g.Server != "" {
		if c, err := client.Invoke(ctx, s.g.client(), apiv1.ShowCluster, api.Empty{}); err == nil { // fails outside a cluster
			for j := range c.Nodes {
				if n := &c.Nodes[j]; n.Voter && n.HTTP != "" {
					servers = append(servers, n.HTTP)
				}
			}
		}
	}
	var all []string
	for _, server := range servers {
		one := *s.g
		if one.Server = strings.TrimSpace(server); server != "" {
			if one.Server, err = client.Base(one.Server); err != nil {
				return nil, err
			}
		}
		var t kernelmount.Target
		if err := setDoorAddress(&one, l.Doors[i], &t); err != nil {
			return nil, err
		}
		if at := net.JoinHostPort(t.Host, strconv.Itoa(t.Port)); !slices.Contains(all, at) {
			all = append(all, at)
		}
	}
	return all, nil
}

// hostPorts parses a comma-separated list of HOST:PORT addresses.
func hostPorts(text string) ([]string, error) {
	list := strings.Split(text, ",")
	for i := range list {
		list[i] = strings.TrimSpace(list[i])
		if _, _, err := hostPort(list[i]); err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "%q is not an address: give HOST:PORT", list[i])
		}
	}
	return list, nil
}
