package nbd

import "slices"

// Client is a connection to the door.
type Client struct {
	Addr   string // HOST:PORT; empty for a Unix socket
	Device string // the attached device; empty during the handshake
}

// Clients returns the open connections, sorted by device and address.
func (d *Door) Clients() []Client {
	var out []Client
	for _, c := range d.net.All() {
		cl := Client{Device: c.deviceName()}
		if c.Client.IsValid() {
			cl.Addr = c.Client.String()
		}
		out = append(out, cl)
	}
	slices.SortFunc(out, func(a, b Client) int { return slices.Compare([]string{a.Device, a.Addr}, []string{b.Device, b.Addr}) })
	return out
}

// setDeviceName records the attached device for Clients and for logs.
func (c *conn) setDeviceName(device string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.device = device
}

func (c *conn) deviceName() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.device
}
