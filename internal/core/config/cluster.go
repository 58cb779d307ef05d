package config

import "strings"

// Cluster is [cluster].
type Cluster struct {
	Listen  string `toml:"listen" doc:"HOST:PORT where other nodes reach this one. Nothing listens there without a cluster."`
	Address string `toml:"address" doc:"HOST:PORT by which other nodes reach this one, if that is not an address of this machine, as behind a router. Empty: detected automatically."`
	Name    string `toml:"name" doc:"Name of this node, used when it makes or joins a cluster. Empty: the host's name."`
	Site    string `toml:"site" doc:"Location of the machine, such as a building. Strake keeps copies in different sites if it can."`
	Rack    string `toml:"rack" doc:"Failure domain within a site, such as a rack or a power line."`
	Forward bool   `toml:"forward" doc:"Forward all clients of this node to the leader, instead of serving them here."`

	Multicast bool `toml:"multicast" doc:"While nodes cannot reach each other, look for them in the local network by multicast DNS, in case their addresses have changed. Without it, use 'strake cluster find'."`
}

func defaultCluster() Cluster { return Cluster{Listen: ":7425", Multicast: true} }

func (c *Cluster) validate() error {
	if err := checkListen("cluster", c.Listen); err != nil {
		return err
	}
	if c.Address != "" {
		if err := checkListen("cluster", c.Address); err != nil || strings.HasPrefix(c.Address, ":") {
			return refuse("cluster.address", "is %q: want HOST:PORT", c.Address)
		}
	}
	for _, part := range []struct{ key, value string }{{"cluster.site", c.Site}, {"cluster.rack", c.Rack}} {
		if len(part.value) > 64 || strings.ContainsAny(part.value, "/ \t\n") {
			return refuse(part.key, "is %q: want at most 64 bytes without slashes and spaces", part.value)
		}
	}
	return nil
}
