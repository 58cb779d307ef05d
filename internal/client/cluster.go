package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// HasFailover reports whether the server belongs to a cluster in which another node can take over, either now or
// automatically once there are three nodes.
func (c *Client) HasFailover(ctx context.Context) (bool, error) {
	v, err := Invoke(ctx, c, apiv1.ShowCluster, api.Empty{})
	if errors.Is(err, fsapi.NotExist) { // the server is in no cluster
		return false, nil
	}
	voters := 0
	for i := range v.Nodes {
		if v.Nodes[i].Voter {
			voters++
		}
	}
	return voters > 1 || v.Automatic, err
}

// nodeList holds a client for each address of a cluster.
type nodeList []*Client

// dialNodes returns a client for a comma-separated list of addresses. Each request goes to the node that accepts
// a connection first.
func dialNodes(list, token string) *Client {
	var s nodeList
	var names []string
	for address := range strings.SplitSeq(list, ",") {
		if address = strings.TrimSpace(address); address == "" {
			continue
		}
		c := Dial(address, "", "")
		if c.err != nil {
			return c
		}
		s, names = append(s, c), append(names, c.name)
	}
	if len(s) == 0 {
		return Dial(" ", "", "") // fails with the message for an invalid address
	}
	// Connections are not reused, because their node may have died.
	t := &http.Transport{DialContext: s.dial, DialTLSContext: s.dial, DisableKeepAlives: true, ExpectContinueTimeout: continueTimeout}
	return &Client{
		http: &http.Client{CheckRedirect: checkRedirect, Transport: t},
		base: s[0].base, token: cleanToken(token), name: strings.Join(names, " or "), nodes: s,
	}
}

// dial connects to the first node that answers.
func (s nodeList) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return DialFirst(ctx, s, func(ctx context.Context, c *Client) (net.Conn, error) { return c.connectBase(ctx) })
}

// DialFirst dials all targets at once, so that a dead one delays no other. It returns the first connection and closes
// the later ones. If all fail, it returns all their errors.
func DialFirst[T any](ctx context.Context, targets []T, dial func(context.Context, T) (net.Conn, error)) (net.Conn, error) {
	if len(targets) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "no address to connect to")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result, len(targets))
	for _, target := range targets {
		go func() {
			conn, err := dial(ctx, target)
			results <- result{conn, err}
		}()
	}
	var errs []error
	for left := len(targets); left > 0; left-- {
		a := <-results
		if a.err == nil {
			go func() { // close the slower connections
				for range left - 1 {
					if late := <-results; late.err == nil {
						_ = late.conn.Close()
					}
				}
			}()
			return a.conn, nil
		}
		errs = append(errs, a.err)
	}
	return nil, errors.Join(errs...)
}
