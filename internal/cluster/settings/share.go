package settings

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// For returns the subset of the settings that node m receives. A witness serves no clients and gets none. A node
// without keys only forwards clients, and needs neither secrets nor exports. It must not open NFS or 9P ports,
// because its clients would appear to come from the node's own address, which an export may admit.
func For(m *member.Member, all config.Shared, hosts []string) peer.Settings {
	switch {
	case m.Role == member.RoleWitness:
		return peer.Settings{}
	case m.Trusted():
		return peer.Settings{Values: all, Hosts: hosts, Serves: true, Stores: m.Voter || m.Leader}
	}
	values := maps.Clone(all)
	maps.DeleteFunc(values, func(key, _ string) bool {
		table, _, _ := strings.Cut(key, ".")
		return !slices.Contains([]string{"rest", "s3", "webdav", "nbd", "tls", "http"}, table)
	})
	return peer.Settings{Values: values}
}

// Adopt returns the values of a server's own configuration that the nodes of a new cluster are to share, and
// notes for the administrator. An address that only this machine has is left out.
func Adopt(own *config.Config) (set map[string]string, notes []string) {
	set = map[string]string{}
	usual := config.Default()
	for _, key := range config.SharedKeys() {
		text := own.Text(key)
		switch {
		case text == usual.Text(key):
		case (strings.HasSuffix(key, ".listen") || key == "tls.http") && onlyHere(text):
			_, port, _ := net.SplitHostPort(text)
			notes = append(notes, fmt.Sprintf("%s=%s is an address of this machine, and other nodes do not get it: "+
				"give each its own in its file, or all their addresses with 'strake config set %[1]s=0.0.0.0:%[3]s'", key, text, port))
		default:
			set[key] = text
		}
	}
	if len(set) == 0 {
		return set, notes
	}
	notes = slices.Insert(notes, 0, "all nodes share these settings of this server: "+strings.Join(slices.Sorted(maps.Keys(set)), ", "))
	if files := slices.Compact(slices.Sorted(maps.Values(own.Files()))); len(files) > 0 {
		notes = append(notes, "copy these files to each node, at the same paths: "+strings.Join(files, ", "))
	}
	return set, notes
}

// onlyHere reports whether address names a specific host, rather than a wildcard or loopback address.
func onlyHere(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return discovery.IsNonLoopback(address) && host != "" && !net.ParseIP(host).IsUnspecified()
}
