package client

import (
	"context"
	"net"
	"net/http"
	"time"
)

// idleConns is how many connections a client keeps for transfers that run in parallel.
const idleConns = 16

// Through makes a client whose connections come from dial, which has set up TLS and verified the server. base is a URL
// as from Base. An answer of another store than the one named counts as none; "" accepts any.
func Through(base, store string, dial func(context.Context) (net.Conn, error)) *Client {
	open := func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	t := &http.Transport{DialContext: open, DialTLSContext: open, MaxIdleConnsPerHost: idleConns, ExpectContinueTimeout: 10 * time.Second}
	c := &Client{http: &http.Client{CheckRedirect: stay, Transport: t}, base: base, where: base, pin: new(StorePin)}
	c.pin.id.Store(&store)
	return c
}

// OnRefusal has calls return err when the server refuses the secret of SignIn.
func (c *Client) OnRefusal(err error) { c.refusal = err }

// CloseIdle closes the connections that the client keeps for later requests.
func (c *Client) CloseIdle() { c.http.CloseIdleConnections() }

// DialTCP connects to HOST:PORT, and notices within seconds when that machine is gone.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{KeepAliveConfig: patience}).DialContext(ctx, "tcp", address)
}
