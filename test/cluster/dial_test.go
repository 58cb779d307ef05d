package cluster

import (
	"context"
	"net"
	"time"
)

// dial connects from the machine to a TCP address. The connection fails when it is older than twice what is bearable.
func (m *machine) dial(ctx context.Context, address string) (c net.Conn, err error) {
	err = m.ns.Do(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp4", address)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(2 * bearable))
}
