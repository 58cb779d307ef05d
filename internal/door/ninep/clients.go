package ninep

import "slices"

// maxMounts is how many paths of a connection are remembered. They are for people to look at.
const maxMounts = 100

// Client is a connection to the door.
type Client struct {
	Addr   string   // HOST:PORT; empty: it came by a socket in the file system
	Mounts []string // what it has attached to, sorted
}

// Clients are the connections there are now, sorted.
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

// mounted remembers what a client has attached to, once for all of its users. byRoot says that it has mounted the path.
func (c *conn) mounted(path string, byRoot bool) {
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
