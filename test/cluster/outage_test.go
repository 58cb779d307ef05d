package cluster

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/notice"
)

// inbox is a webhook on the network.
type inbox struct {
	url string
	mu  sync.Mutex
	got []notice.Message
}

func (n *network) inbox() *inbox {
	const address = "10.20.0.254"
	n.bridge.IP("addr add " + address + "/24 dev br0")
	box := &inbox{}
	server := &httptest.Server{Config: &http.Server{Handler: box}}
	if err := n.bridge.Do(func() (err error) { server.Listener, err = net.Listen("tcp", address+":0"); return err }); err != nil {
		n.t.Fatal(err)
	}
	server.Start()
	n.t.Cleanup(server.Close)
	box.url = server.URL
	return box
}

func (b *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m notice.Message
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.got = append(b.got, m)
}

// await takes the messages up to the first that reports an event of node_away, which is the last of them.
func (b *inbox) await(n *network, event notice.Event) (list []notice.Message) {
	n.t.Helper()
	n.until("an alert says node_away "+string(event), func() string {
		b.mu.Lock()
		defer b.mu.Unlock()
		for i, m := range b.got {
			if slices.ContainsFunc(m.Items, func(x notice.Item) bool { return x.Kind == "node_away" && x.Event == event }) {
				list, b.got = b.got[:i+1], b.got[i+1:]
				return ""
			}
		}
		return fmt.Sprintf("%+v", b.got)
	})
	return list
}

// TestNodeOutageIsOneProblem: a dead node, its drives, the copies on them and its vote are one problem and one alert.
func TestNodeOutageIsOneProblem(t *testing.T) {
	n := newNetwork(t)
	all, box := n.trio("hot:3", 0), n.inbox()
	leader, _ := n.home(all...)
	dead := all[slices.IndexFunc(all, func(m *machine) bool { return m != leader })]
	leader.run("setup", "--decline", "kit")
	leader.run("put", n.file(2<<20), "/before")
	leader.whole()
	leader.prints("ok: ", "status", "--check")
	leader.run("config", "set", "notify.after=8s")
	leader.run("setup", "--alert-url", box.url)

	dead.kill()
	began := box.await(n, notice.Began)
	alert := began[len(began)-1]
	if !strings.Contains(alert.Title, "Node "+dead.host+" is unreachable") || strings.Contains(alert.Title, "more)") {
		t.Errorf("the alert is %q: %s", alert.Title, alert.Message)
	}
	leader.run("put", n.file(2<<20), "/meanwhile")
	n.until("status lists one problem, and scripts get each kind", func() string {
		lines := told[api.Status](leader, "status").Problems
		if len(lines) != 1 {
			return fmt.Sprintf("%q", lines)
		}
		for _, text := range []string{"node " + dead.host + " is unreachable", "fewer copies than they should", "2 of the 3 voters are in sync"} {
			if !strings.Contains(lines[0], text) {
				return lines[0]
			}
		}
		open := told[api.Notices](leader, "notice", "list", "--open").Notices
		for _, kind := range []string{"node_away", "copies_missing", "voters"} {
			if !slices.ContainsFunc(open, func(x api.Notice) bool { return strings.TrimPrefix(x.Kind, "group_") == kind }) {
				return fmt.Sprintf("%s is not in %+v", kind, open)
			}
		}
		return ""
	})

	dead.start()
	rest := box.await(n, notice.Over)
	for _, m := range slices.Concat(began, rest[:len(rest)-1]) { // the last may name what has outlasted the outage
		for _, x := range m.Items {
			if x.Level != problem.Info && x.Kind != "node_away" && !x.Outage.Follows() {
				t.Errorf("%s got an alert of its own: %s", x.Kind, m.Message)
			}
		}
	}
}
