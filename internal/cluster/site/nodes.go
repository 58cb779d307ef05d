package site

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A source that is a cluster outlives the node that --from names. The replica therefore learns the addresses of all
// its voters, as a mount does. It turns to them only after a failure, since --from may be a proxy or a tunnel.

// learnInterval is how often a replica asks its source for the voters.
const learnInterval = 15 * time.Second

var _ replica.Refresher = (*source)(nil)

// Refresh implements replica.Refresher.
func (s *source) Refresh(ctx context.Context, failed bool) []byte {
	if s.access.Server == "" { // another group of this cluster
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if failed && len(s.addresses()) > 1 && s.findServing(ctx, (*source).Describe) != nil {
		return nil
	}
	if time.Since(s.learned) >= learnInterval {
		s.learnVoters(ctx)
	}
	access, _ := json.Marshal(s.access) // it has only strings and numbers
	return access
}

// learnVoters updates access.Voters. It changes nothing if the source does not answer, or is no cluster.
// It returns the names of the voters that can lead, but have no usable address.
func (s *source) learnVoters(ctx context.Context) (unreached []string) {
	c, err := client.Invoke(ctx, s.c, apiv1.ShowCluster, api.Empty{})
	if !client.Unavailable(err) {
		s.learned = time.Now()
	}
	if err != nil || c.Outage != nil {
		return nil
	}
	needsTLS := strings.Contains(strings.ToLower(s.access.Server), "https://") // the token must not travel without it
	voters := map[string]string{}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		switch {
		case n.HTTP != "" && (!needsTLS || strings.HasPrefix(n.HTTP, "https://")):
			if n.HTTP == s.access.Voters[n.Name] || s.leadsToSource(ctx, n.HTTP) {
				voters[n.Name] = n.HTTP
			}
		case s.access.Voters[n.Name] != "": // a new leader has no URL for a node that is down
			voters[n.Name] = s.access.Voters[n.Name]
		}
		if n.Voter && n.Role != "witness" && voters[n.Name] == "" {
			unreached = append(unreached, n.Name)
		}
	}
	s.access.Voters = voters
	return unreached
}

// unreachedWarning describes the result of learnVoters. It is empty if --from has a further address for each of those voters.
func (s *source) unreachedWarning(unreached []string) string {
	if len(unreached) == 0 || len(s.addresses()) >= len(s.access.Voters)+len(unreached) {
		return ""
	}
	return "this server cannot use the addresses of these voters of the source: " + strings.Join(unreached, ", ") + ". " +
		"If the nodes that it reaches fail, the replica stops following, and 'strake replica promote' cannot see that the source still runs. " +
		"Unless --from is a load balancer for all voters, run 'strake replica follow' with an address for each in --from, separated by commas"
}

// leadsToSource reports whether a voter's address serves the source, seen from this site. Behind NAT it may be that of an
// unrelated server, whose refusals would prevent a promotion. Such a server is asked only once.
func (s *source) leadsToSource(ctx context.Context, at string) bool {
	if slices.Contains(s.strangers, at) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout/3)
	defer cancel()
	node := &source{c: s.access.client(at, s.token), volume: s.volume}
	defer node.c.CloseIdle()
	d, err := node.Describe(ctx)
	if err == nil && d.SourceID != s.id || replica.IsRefusal(err) {
		s.strangers = append(s.strangers, at)
	}
	return err == nil && d.SourceID == s.id
}

// addresses returns those of --from and of the voters.
func (s *source) addresses() []string {
	list := slices.AppendSeq(strings.Fields(strings.ReplaceAll(s.access.Server, ",", " ")), maps.Values(s.access.Voters))
	slices.Sort(list)
	return slices.Compact(list)
}

// findServing calls describe for all addresses at once, and goes on with the first that serves the volume. Its error is
// client.Unavailable only if that is true of every address.
func (s *source) findServing(ctx context.Context, describe func(*source, context.Context) (replica.Description, error)) (err error) {
	addresses := s.addresses()
	if len(addresses) <= 1 {
		_, err = describe(s, ctx)
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type reply struct {
		c   *client.Client
		err error
	}
	replies := make(chan reply, len(addresses))
	for _, at := range addresses {
		node := &source{c: s.access.client(at, s.token), volume: s.volume}
		go func() {
			d, err := describe(node, ctx)
			if err == nil && d.SourceID != s.id {
				err = fsapi.Errorf(fsapi.NotExist, "%s has another volume named %s", at, node.volume)
			}
			node.c.CloseIdle()
			replies <- reply{node.c, err}
		}()
	}
	for range addresses {
		r := <-replies
		if r.err == nil {
			s.c = r.c
			return nil
		}
		if err == nil || !client.Unavailable(r.err) {
			err = r.err
		}
	}
	return err
}
