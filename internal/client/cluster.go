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

// HasFailover reports whether the server belongs to a cluster in which another node can take its place, or
// will as soon as there are three.
func (c *Client) HasFailover(ctx context.Context) (bool, error) {
	v, err := Invoke(ctx, c, apiv1.ShowCluster, api.Empty{})
	if errors.Is(err, fsapi.NotExist) { // it belongs to none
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

// several are the nodes of a cluster that can be its home: the one that is answers, and the others do not.
type several []*Client

// dialSeveral makes a client of a list of addresses with commas between. Each request goes to the node that is the home
// then.
func dialSeveral(list, token string) *Client {
	var s several
	var names []string
	for address := range strings.SplitSeq(list, ",") {
		if address = strings.TrimSpace(address); address == "" {
			continue
		}
		c := Dial(address, "", "")
		if c.err != nil {
			return c
		}
		s, names = append(s, c), append(names, c.where)
	}
	if len(s) == 0 {
		return Dial(" ", "", "") // which says what an address is
	}
	// A connection that is kept may be one to a node that has died.
	t := &http.Transport{DialContext: s.dial, DialTLSContext: s.dial, DisableKeepAlives: true, ExpectContinueTimeout: continueTimeout}
	return &Client{http: &http.Client{CheckRedirect: stay, Transport: t}, base: s[0].base, token: cleanToken(token), where: strings.Join(names, " or "), nodes: s}
}

// dial connects to the first node that answers.
func (s several) dial(ctx context.Context, _, _ string) (net.Conn, error) {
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
	type answer struct {
		conn net.Conn
		err  error
	}
	answers := make(chan answer, len(targets))
	for _, target := range targets {
		go func() {
			conn, err := dial(ctx, target)
			answers <- answer{conn, err}
		}()
	}
	var errs []error
	for left := len(targets); left > 0; left-- {
		a := <-answers
		if a.err == nil {
			go func() { // those that come too late
				for range left - 1 {
					if late := <-answers; late.err == nil {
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
