package client

import (
	"context"
	"net"
	"net/http"
	"time"
)

// idleConns is how many connections a client keeps for transfers that run in parallel.
const idleConns = 16

// Through returns a client whose connections come from dial, which must set up TLS and verify the server. base
// is a URL as from Base. The client is pinned to the store with the id store (see StorePin); "" accepts any.
func Through(base, store string, dial func(context.Context) (net.Conn, error)) *Client {
	open := func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	t := &http.Transport{DialContext: open, DialTLSContext: open, MaxIdleConnsPerHost: idleConns, ExpectContinueTimeout: 10 * time.Second}
	c := &Client{http: &http.Client{CheckRedirect: checkRedirect, Transport: t}, base: base, name: base, pin: new(StorePin)}
	c.pin.id.Store(&store)
	return c
}

// OnRefusal sets the error that requests return when the server rejects the secret of SignIn.
func (c *Client) OnRefusal(err error) { c.unauthorizedErr = err }

// CloseIdle closes the connections that the client keeps for later requests.
func (c *Client) CloseIdle() { c.http.CloseIdleConnections() }

// DialTCP connects to HOST:PORT, and notices within seconds when that machine is gone.
func DialTCP(ctx context.Context, address string) (net.Conn, error) {
	return (&net.Dialer{KeepAliveConfig: tcpKeepAlive}).DialContext(ctx, "tcp", address)
}
