package ninep

import "slices"

// maxMounts limits the attached paths that are listed per connection. The list is informational only.
const maxMounts = 100

// Client is a connection to the door.
type Client struct {
	Addr   string   // HOST:PORT; empty for a Unix socket
	Mounts []string // the attached paths, sorted
}

// Clients returns the current connections, sorted by their paths and address.
func (d *Door) Clients() []Client {
	var out []Client
	for _, c := range d.net.All() {
		cl := Client{Mounts: c.attachedTo()}
		if c.Client.IsValid() {
			cl.Addr = c.Client.String()
		}
		out = append(out, cl)
	}
	slices.SortFunc(out, func(a, b Client) int { return slices.Compare(append(a.Mounts, a.Addr), append(b.Mounts, b.Addr)) })
	return out
}

// recordAttach adds path to the connection's list. byRoot marks the attach that mount(2) makes, as opposed to
// the later ones for each user.
func (c *conn) recordAttach(path string, byRoot bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if byRoot {
		c.rootMount = path
	}
	if i, found := slices.BinarySearch(c.mounts, path); !found && len(c.mounts) < maxMounts {
		c.mounts = slices.Insert(c.mounts, i, path)
	}
}

// hasMounted reports whether the client's root has mounted a path. Linux has a connection for each mount.
func (c *conn) hasMounted(path string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rootMount == path
}

func (c *conn) attachedTo() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.mounts)
}
