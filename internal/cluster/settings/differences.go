package settings

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// Kinds of problems.
const (
	KindDiffer = "settings_differ" // nodes are configured differently
	KindFailed = "settings_failed" // a node does not honour a setting
)

// Report is one node's effective configuration.
type Report struct {
	member.Member
	State peer.SettingsState
}

// value returns the effective value of key, shortened by summary.
func (r *Report) value(key string) string {
	if text, ok := r.State.Values[key]; ok {
		return text
	}
	usual := config.Default()
	return usual.Text(key)
}

// open reports whether other machines reach a door of the node.
func (r *Report) open(door string) bool { return discovery.IsNonLoopback(r.value(door + ".listen")) }

// byFlag reports whether a flag, and not the file, gives a key that the node owns.
func (r *Report) byFlag(key string) bool {
	return r.State.File == "" || slices.Contains(r.State.Flags, key)
}

// source names where the node's own value of a key is.
func (r *Report) source(key string) string {
	if r.byFlag(key) {
		return "the flags of " + r.Name
	}
	return r.State.File + " on " + r.Name
}

// KeepsOwn is a phrase in every note of Report.Overridden, by which callers recognise such notes.
const KeepsOwn = "keeps its own value of"

// Overridden returns a note for each of the changed keys whose shared value does not hold on the node.
func (r *Report) Overridden(got config.Shared, changed []string) (notes []string) {
	for _, key := range changed {
		switch text, ok := got[key]; {
		case !ok || r.value(key) == summary(key, text) || len(r.State.Own) == 0:
		case !r.owns(key): // as with another mail server, which takes no shared password
			notes = append(notes, fmt.Sprintf("%s "+KeepsOwn+" %s, because the shared one does not go with its own %s: "+
				"'strake config show' there says where that is set", r.Name, key, strings.Join(r.ownBeside(key), ", ")))
		default:
			notes = append(notes, fmt.Sprintf("%s "+KeepsOwn+" %s: to use the shared one, take it out of %s, and restart that server",
				r.Name, key, r.source(key)))
		}
	}
	return notes
}

// ownBeside returns the node's own keys in the table of a key, or else all of them.
func (r *Report) ownBeside(key string) []string {
	table := key[:strings.LastIndexByte(key, '.')+1]
	if list := slices.DeleteFunc(slices.Clone(r.State.Own), func(own string) bool { return !strings.HasPrefix(own, table) }); len(list) > 0 {
		return list
	}
	return r.State.Own
}

// aspect is a property of the configuration that must be equal on all nodes for clients to move between them.
type aspect struct {
	key    string
	level  problem.Level
	effect string               // of a difference
	among  func(*Report) bool   // the nodes that it matters on
	of     func(*Report) string // what must be equal; nil: the value of key
}

func aspects() (list []aspect) {
	all := func(*Report) bool { return true }
	open := func(doors ...string) func(*Report) bool {
		return func(r *Report) bool { return slices.ContainsFunc(doors, r.open) }
	}
	for _, door := range config.Doors() {
		key := door + ".listen"
		list = append(list, aspect{
			key, problem.Warning, "clients of this door cannot go on at every node",
			func(r *Report) bool { return r.Role != member.RoleGateway }, // a gateway may be there for one protocol
			func(r *Report) string { return fmt.Sprint(r.open(door)) },
		}, aspect{
			key, problem.Info, "clients cannot use one address for all nodes", open(door),
			func(r *Report) string { _, port, _ := net.SplitHostPort(r.value(key)); return port },
		})
	}
	secured := []string{"rest", "s3", "webdav", "nbd"}
	const refused = "clients of one node are refused at another, or refuse it"
	list = append(list, aspect{key: "tls.mode", level: problem.Warning, effect: refused, among: func(r *Report) bool {
		return slices.ContainsFunc(secured, func(door string) bool { return r.open(door) && r.value(door+".tls_cert") == "" })
	}})
	isSet := func(key, door string) aspect { // the path of a file may differ
		return aspect{key, problem.Warning, refused, open(door), func(r *Report) string { return fmt.Sprint(r.value(key) != "") }}
	}
	for _, door := range secured {
		list = append(list, isSet(door+".tls_cert", door))
	}
	list = append(list, isSet("nbd.client_ca", "nbd"), isSet("ninep.token_file", "ninep"))
	equal := func(level problem.Level, effect string, among func(*Report) bool, keys ...string) {
		for _, key := range keys {
			list = append(list, aspect{key: key, level: level, effect: effect, among: among})
		}
	}
	equal(problem.Warning, "what clients have mounted at one node is refused at another", open("nfs", "ninep"), "export")
	equal(problem.Warning, "clients cannot mount or lock alike at every node", open("nfs"), "nfs.locks", "nfs.portmap", "nfs.v4", "nfs.lease")
	equal(problem.Warning, "requests that work at one node fail at another", open("s3"), "s3.region", "s3.domains", "s3.kms_key_ids")
	equal(problem.Warning, "users cannot sign in alike at every node", open("rest", "s3"), "oidc.issuer", "oidc.client_id",
		"oidc.user_claim", "oidc.policy_claim", "oidc.policies",
		"oidc.allowed_domains", "oidc.allowed_claims")
	equal(problem.Warning, "messages stop or go elsewhere after a failover", func(r *Report) bool { return r.Voter }, "webhook",
		"notify.webhook", "notify.email.to")
	equal(problem.Info, "a name that is valid at one node may not be at another", all, "tls.names", "tls.domains")
	equal(problem.Info, "not every node has the console", open("rest"), "console.enabled")
	return list
}

// Differences reports where the configurations of the nodes that serve clients differ. A difference is a warning
// if it would break clients that move from one node to another.
func Differences(nodes []Report) (out []problem.Problem) {
	if len(nodes) < 2 || !slices.ContainsFunc(nodes, func(r Report) bool { return len(r.State.Values) > 0 }) {
		return nil
	}
	for _, a := range aspects() {
		var among []*Report
		kinds := map[string]bool{}
		for i := range nodes {
			r := &nodes[i]
			if !r.Trusted() || !a.among(r) {
				continue
			}
			among = append(among, r)
			if a.of != nil {
				kinds[a.of(r)] = true
			} else {
				kinds[r.value(a.key)] = true
			}
		}
		if len(kinds) > 1 && !slices.ContainsFunc(out, func(p problem.Problem) bool { return p.Subject == a.key }) {
			out = append(out, a.problem(among))
		}
	}
	return out
}

func (a *aspect) problem(among []*Report) problem.Problem {
	var values, own []string
	nodes := map[string][]string{}
	for _, r := range among {
		v := cmp.Or(r.value(a.key), "not set")
		if nodes[v] == nil {
			values = append(values, v)
		}
		if nodes[v] = append(nodes[v], r.Name); slices.Contains(r.State.Own, a.key) {
			own = append(own, r.source(a.key))
		}
	}
	for i, v := range values {
		values[i] = v + " on " + strings.Join(nodes[v], ", ")
	}
	command := "strake config set " + a.key + "=VALUE"
	if a.key == "export" || strings.HasSuffix(a.key, "webhook") {
		command = "strake config set --file FILE"
	}
	todo := fmt.Sprintf("'%s' sets it for all nodes.", command)
	if len(own) > 0 {
		todo += " A node's own value wins: where that is the wrong one, take it out and restart the server (" + strings.Join(own, ", ") + ")."
	}
	p := problem.New(KindDiffer, a.level, a.key, "the nodes differ in %s, so %s: it is %s", a.key, a.effect, strings.Join(values, "; ")).WithAdvice("%s", todo)
	p.Line += ". " + todo
	return p
}
