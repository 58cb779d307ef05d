package cluster

import (
	"context"
	"net"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// inside calls fn in the machine's network.
func (m *machine) inside(fn func() error) error {
	space, err := os.Open("/run/netns/" + m.space)
	if err != nil {
		return err
	}
	defer space.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := unix.Setns(int(space.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = fn()
		}
		done <- err
	}()
	return <-done
}

// dial connects from the machine to a TCP address. The connection fails when it is older than twice what is bearable.
func (m *machine) dial(ctx context.Context, address string) (c net.Conn, err error) {
	err = m.inside(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, "tcp4", address)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c, c.SetDeadline(time.Now().Add(2 * bearable))
}
