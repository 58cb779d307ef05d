package locate

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/transport/rpc"
)

const (
	service   = member.LocateService
	callGreet = member.OpGreet
	callHosts = 2

	greetTimeout = 2 * time.Second
	maxAddresses = 256 // that are taken from anywhere
)

// Greeting is what a node says about itself, in a call and in the answer.
type Greeting struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	Address string `json:"address"` // HOST:PORT, or :PORT for the host that the call comes from
	Started int64  `json:"started"` // as in peer.NodeStatus: it tells two processes of one node apart
	Leads   bool   `json:"leads,omitempty"`
	Trouble string `json:"trouble,omitempty"` // why this voter cannot vote
	// Ready, in a call, asks whether the node reaches a leader that serves. The answer has it if so.
	Ready bool `json:"ready,omitempty"`
	// Was is the address at which a leader last reached this very machine; "": that is not known.
	Was string `json:"was,omitempty"`
	// Known are the addresses at which nodes have just answered. Confirmed says that an administrator named them.
	Known     []string `json:"known,omitempty"`
	Confirmed bool     `json:"confirmed,omitempty"`
	// Sees are the processes that have just answered, by Started.
	Sees map[member.NodeID]int64 `json:"sees,omitempty"`
	// Members is the member table as a voter knows it; in answers only.
	Members []member.Member `json:"members,omitempty"`
}

// OwnAddress returns Greeting.Address for a node's configuration.
func OwnAddress(c *config.Cluster) string {
	host, port, _ := net.SplitHostPort(c.Listen) // it was validated
	switch {
	case c.Address != "":
		return c.Address
	case host == "" || net.ParseIP(host).IsUnspecified():
		return ":" + port
	}
	return c.Listen
}

// Service returns what a node with a configuration offers. greeted answers the greeting of a caller that has a
// certificate of the cluster; the greeting's Address has a host.
func Service(c *config.Cluster, greeted func(member.Caller, *Greeting) (Greeting, error)) member.Service {
	return member.Stateless(service, member.Anybody, func(_ context.Context, from member.Caller, q *rpc.Call) (rpc.Reply, error) {
		switch {
		case q.Op == callHosts:
			return peer.EncodeReply(hostsOf(forward.NodeAddresses(c)), nil)
		case q.Op != callGreet:
			return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported, "there is no call %d", q.Op)
		case from.NodeID == 0:
			return rpc.Reply{}, fsapi.Errorf(fsapi.Unauthorized, "this machine is not a node of the cluster")
		}
		return peer.Answer(q, func(g *Greeting) (Greeting, error) {
			if port, ok := strings.CutPrefix(g.Address, ":"); ok {
				g.Address = net.JoinHostPort(from.Address, port)
			}
			return greeted(from, g)
		})
	})
}

func hostsOf(addresses []string) (hosts []string) {
	for _, at := range addresses {
		if host, _, err := net.SplitHostPort(at); err == nil {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// answer is what came of greeting an address.
type answer struct {
	address  string
	from     member.Caller // zero: no node of the cluster is there
	Greeting               // zero but for Leads if the node refuses
	err      error
}

// greet greets all addresses at once. The answers are in the order of the sorted addresses.
func greet(ctx context.Context, id *member.Identity, addresses []string, hello *Greeting) []answer {
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	return peer.Gather(addresses, func(at string) answer { return greetOne(ctx, id, at, hello) })
}

func greetOne(ctx context.Context, id *member.Identity, address string, hello *Greeting) answer {
	a := answer{address: address}
	var c *rpc.Client
	if c, a.from, a.err = id.DialAny(ctx, address, service); a.err == nil {
		a.err = call(ctx, c, callGreet, hello, &a.Greeting)
	}
	switch {
	case a.err == nil:
		a.err = member.CheckRelease(a.Name, a.Version)
	case errors.Is(a.err, fsapi.NotSupported): // before 0.8.0
		a.err = member.CheckRelease("at "+address, "")
	case a.err != nil && ctx.Err() != nil:
		a.err = member.ErrNoResponse(address)
	}
	a.Leads = a.Leads || a.from.IsLeader
	return a
}

// call makes one call, and closes the connection.
func call[Request, Reply any](ctx context.Context, c *rpc.Client, op uint16, q Request, reply *Reply) error {
	defer c.Close()
	return member.CallJSON(ctx, c, op, q, reply)
}

// Introduce tells the nodes at addresses that an administrator has named of each other and of this one, which hello
// describes: fsapi.Invalid.
func Introduce(ctx context.Context, id *member.Identity, hello Greeting, req api.ClusterFind) (out api.ClusterFound, err error) {
	if hello.Known, err = withPorts(req.Addresses); err != nil {
		return out, err
	}
	hello.Confirmed = true
	for _, a := range greet(ctx, id, hello.Known, &hello) {
		found := api.FoundNode{Address: a.address, Name: a.Name}
		if a.err != nil {
			found.Error = problem.OneLine(a.err)
		}
		out.Nodes = append(out.Nodes, found)
	}
	return out, nil
}

// withPorts makes HOST:PORT of addresses as people write them.
func withPorts(addresses []string) ([]string, error) {
	if len(addresses) == 0 || len(addresses) > maxAddresses {
		return nil, fsapi.Errorf(fsapi.Invalid, "name the addresses at which the nodes run now, at most %d", maxAddresses)
	}
	list := make([]string, len(addresses))
	for i, at := range addresses {
		host, port, err := net.SplitHostPort(at)
		if err != nil {
			host, port = strings.Trim(at, "[]"), strconv.Itoa(member.DefaultPort)
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || host == "" || strings.ContainsAny(host, "/, \t\n") || strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "%q is not an address: want HOST or HOST:PORT, as in 192.168.1.12:%d", at, member.DefaultPort)
		}
		list[i] = net.JoinHostPort(host, port)
	}
	return list, nil
}
