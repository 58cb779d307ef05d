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
	maxAddresses = 256 // bounds the addresses accepted from any source
)

// Greeting is a node's description of itself. It is both the request and the reply of callGreet.
type Greeting struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	Address string `json:"address"` // HOST:PORT, or :PORT for the host that the call comes from
	Started int64  `json:"started"` // as in peer.NodeStatus; distinguishes two processes with the same identity
	Leads   bool   `json:"leads,omitempty"`
	Trouble string `json:"trouble,omitempty"` // why this voter cannot vote
	// Ready, in a request, asks whether the receiver can reach a serving leader. In the reply it is the result.
	Ready bool `json:"ready,omitempty"`
	// Was is the address at which a leader last reached this physical machine (see Machine), or "" if unknown.
	Was string `json:"was,omitempty"`
	// Known lists the addresses at which nodes answered recently. With Confirmed, an administrator named them.
	Known     []string `json:"known,omitempty"`
	Confirmed bool     `json:"confirmed,omitempty"`
	// Sees has the Started value of each node that answered recently. Conflicting values reveal a clone.
	Sees map[member.NodeID]int64 `json:"sees,omitempty"`
	// Members is the sender's stored member table. It is set only in replies.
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

// Service returns the "locate" RPC service. It calls handle for each greeting from a caller with a certificate of
// the cluster, after filling in the host of Greeting.Address if that is missing.
func Service(c *config.Cluster, handle func(member.Caller, *Greeting) (Greeting, error)) member.Service {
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
			return handle(from, g)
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

// answer is the result of greeting one address.
type answer struct {
	address  string
	from     member.Caller // zero if no node of the cluster is there
	Greeting               // only Leads is set if the node refused the greeting
	err      error
}

// greet greets all addresses in parallel. It returns one answer for each distinct address, sorted by address.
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

// Introduce sends hello to each address in req, with all those addresses marked as confirmed, so that the nodes
// find each other and this one. It returns fsapi.Invalid for a malformed address. Unreachable nodes are reported
// in out.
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

// withPorts validates addresses and adds the default port where none is given.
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
