package settings

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
)

// No door is opened without TLS on any node, and a file that stands in the way is named.
func TestPlanNetwork(t *testing.T) {
	type keys = map[string]string
	opened := keys{"rest.listen": "0.0.0.0:1", "webdav.listen": "0.0.0.0:1", "s3.listen": "0.0.0.0:1", "tls.mode": "own", "discovery.announce": "true"}
	without := func(names ...string) keys {
		out := maps.Clone(opened)
		maps.DeleteFunc(out, func(key, _ string) bool { return slices.Contains(names, key) })
		return out
	}
	files := keys{"tls.mode": "files", "tls.cert": "/c", "tls.key": "/k"}
	for name, c := range map[string]struct {
		shared         keys
		own            []keys // of each node; the first leads
		closing        bool
		set            keys
		obstacle, note string
	}{
		"fresh":              {own: []keys{nil}, set: opened},
		"again":              {shared: opened, own: []keys{nil}, set: keys{}},
		"certificates stay":  {shared: files, own: []keys{nil}, set: without("tls.mode")},
		"off stays off":      {shared: keys{"s3.listen": "off"}, own: []keys{nil}, set: without("s3.listen"), note: "s3.listen is off"},
		"container":          {own: []keys{{"rest.listen": "0.0.0.0:7420"}}, set: without("rest.listen")},
		"fixed address":      {own: []keys{{"rest.listen": "127.0.0.1:1"}}, obstacle: "remove that line in /etc/strake.toml"},
		"fixed door":         {own: []keys{{"webdav.listen": "127.0.0.1:1"}}, set: opened, note: "webdav.listen = 127.0.0.1:1"},
		"only the leader's":  {own: []keys{files, nil}, set: opened},
		"a node without TLS": {own: []keys{nil, {"tls.mode": "off"}}, obstacle: "HTTPS cannot be turned on"},
		"close": {
			shared: keys{"rest.listen": "0.0.0.0:8000", "nfs.listen": "0.0.0.0:2049"}, own: []keys{nil}, closing: true,
			set: keys{"rest.listen": "127.0.0.1:8000"}, note: "nfs stays open",
		},
		"close against a file": {own: []keys{{"s3.listen": "0.0.0.0:1"}}, closing: true, obstacle: "it stays open"},
	} {
		var nodes []Report
		for i, own := range c.own {
			values := keys{}
			maps.Copy(values, c.shared)
			maps.Copy(values, own)
			nodes = append(nodes, Report{member.Member{Name: "nas", Leader: i == 0}, peer.SettingsState{Values: values, Own: slices.Collect(maps.Keys(own)), File: "/etc/strake.toml"}})
		}
		now, err := config.Default().With(nodes[0].State.Values)
		if err != nil {
			t.Fatal(err)
		}
		p := PlanOpen(&now, nodes, func(string) string { return "1" })
		if c.closing {
			p = PlanClose(&now, nodes)
		}
		says := func(list []string, want string) bool {
			return strings.Contains(strings.Join(list, "\n"), want) && (want == "") == (len(list) == 0)
		}
		if !says(p.Obstacles, c.obstacle) || c.obstacle == "" && (!maps.Equal(p.Change.Set, c.set) || !says(p.Notes, c.note)) {
			t.Errorf("%s: %+v", name, p)
		}
	}
}
