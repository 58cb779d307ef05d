package settings

import (
	"fmt"
	"net"
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// webDoors are the doors that ask for credentials and speak HTTPS. Only they are opened to the network.
func webDoors() []string { return []string{"rest", "webdav", "s3"} }

// NetworkPlan is the change of shared settings that opens a store to the network, or closes it.
type NetworkPlan struct {
	Change    api.SettingsChange
	Obstacles []string // if there are any, the change must not be made
	Notes     []string // what the change leaves as it is
}

// IsOpen reports whether other machines reach the console and REST, with HTTPS.
func IsOpen(c *config.Config) bool {
	level, _ := c.SecurityOf("rest")
	return discovery.IsNonLoopback(c.Rest.Listen) && level >= config.ServerTLS
}

// PlanOpen plans to have REST, WebDAV and S3 listen on all addresses, with TLS, and to announce the server. now
// is the leader's configuration, and port returns the port that a door is to have. Certificates that are
// configured stay, and so do doors that were turned off.
func PlanOpen(now *config.Config, nodes []Report, port func(door string) string) NetworkPlan {
	p := NetworkPlan{Change: api.SettingsChange{Set: map[string]string{}}}
	nodes = serving(nodes)
	for _, door := range webDoors() {
		switch key := door + ".listen"; {
		case !slices.ContainsFunc(nodes, func(r Report) bool { return !r.open(door) }):
		case door != "rest" && now.Text(key) == "off":
			p.Notes = append(p.Notes, key+" is off, and stays so")
		default:
			p.Change.Set[key] = net.JoinHostPort("0.0.0.0", port(door))
		}
	}
	if !now.Discovery.Announce {
		p.Change.Set["discovery.announce"] = "true"
	}
	for _, r := range nodes {
		if r.lacksTLS() && r.owns("tls.mode") {
			p.Obstacles = append(p.Obstacles, r.overrideNote("tls.mode", "HTTPS cannot be turned on"))
		} else if r.lacksTLS() {
			p.Change.Set["tls.mode"] = "own"
		}
		if r.owns("rest.listen") && !r.open("rest") {
			p.Obstacles = append(p.Obstacles, r.overrideNote("rest.listen", "other machines cannot reach it"))
		}
		for _, door := range webDoors()[1:] {
			if key := door + ".listen"; r.owns(key) && !r.open(door) && r.value(key) != "off" {
				p.Notes = append(p.Notes, r.overrideNote(key, "other machines cannot reach that port"))
			}
		}
		if r.Leader && r.owns("discovery.announce") && !now.Discovery.Announce {
			p.Notes = append(p.Notes, r.overrideNote("discovery.announce", "devices do not find it by themselves"))
		}
	}
	return p
}

// lacksTLS reports whether the node would serve one of webDoors without TLS.
func (r *Report) lacksTLS() bool {
	return r.value("tls.mode") == "off" && slices.ContainsFunc(webDoors(), func(door string) bool {
		return r.value(door+".tls_cert") == "" && (door == "rest" || r.value(door+".listen") != "off")
	})
}

// PlanClose plans to have REST, WebDAV and S3 listen on loopback, at the ports that they have. TLS stays on, so
// that clients on the machine itself go on working.
func PlanClose(now *config.Config, nodes []Report) NetworkPlan {
	p := NetworkPlan{Change: api.SettingsChange{Set: map[string]string{}, Unset: []string{"discovery.announce"}}}
	for _, door := range webDoors() {
		key := door + ".listen"
		if _, port, _ := net.SplitHostPort(now.Text(key)); discovery.IsNonLoopback(now.Text(key)) {
			p.Change.Set[key] = net.JoinHostPort("127.0.0.1", port)
		}
	}
	for _, r := range serving(nodes) {
		for _, door := range config.Doors() {
			switch key := door + ".listen"; {
			case !r.open(door):
			case !slices.Contains(webDoors(), door):
				p.Notes = append(p.Notes, fmt.Sprintf("%s stays open to the network on %s: %s is %s", door, r.Name, key, r.value(key)))
			case r.owns(key):
				p.Obstacles = append(p.Obstacles, r.overrideNote(key, "it stays open"))
			}
		}
	}
	return p
}

// serving returns the nodes that have doors.
func serving(nodes []Report) []Report {
	return slices.DeleteFunc(slices.Clone(nodes), func(r Report) bool { return r.Role == member.RoleWitness })
}

// owns reports whether the node's file or flags give a key.
func (r *Report) owns(key string) bool { return slices.Contains(r.State.Own, key) }

// overrideNote explains that the node's own value of key causes effect, and how to remove that value.
func (r *Report) overrideNote(key, effect string) string {
	place := "that value"
	if !r.byFlag(key) {
		place = "that line in " + r.State.File
	} else if key == "rest.listen" {
		place = "the flag --listen"
	}
	return fmt.Sprintf("%s was started with %s = %s, so %s: remove %s, and restart it", r.Name, key, r.value(key), effect, place)
}
