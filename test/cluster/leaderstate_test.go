package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/netfs"
)

// threeVoters returns the nodes of a new cluster with all doors, the leader first.
func threeVoters(n *network) []*machine {
	n.t.Helper()
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(doors)
	}
	all[0].start()
	all[0].run("mkdir", "/before-the-cluster")
	all[0].run("cluster", "init")
	all[1].join(all[0])
	all[2].join(all[0])
	all[0].safe()
	return leaderFirst(n.voters(3, all...), all)
}

func leaderFirst(leader *machine, all []*machine) []*machine {
	return append([]*machine{leader}, slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })...)
}

// moveLeader makes a node the leader.
func (m *machine) moveLeader() {
	m.t.Helper()
	if _, failure := m.try("cluster", "move", m.host); failure != "" && !strings.Contains(failure, "is the leader already") {
		m.t.Fatalf("strake cluster move %s: %s", m.host, failure)
	}
	m.home(m)
}

// TestStateOutlastsLeaders: the audit log, notices, the last drill, the graphs and WebDAV locks are there after a move,
// and after the leader's death.
func TestStateOutlastsLeaders(t *testing.T) {
	n := newNetwork(t)
	all := threeVoters(n)
	shown := func(m *machine) (list []string) {
		for _, e := range told[api.AuditLog](m, "audit", "--text", "mkdir").Events {
			list = append(list, e.Resource)
		}
		return list
	}
	all[0].run("mkdir", "/first")
	all[0].run("put", n.file(100), "/first/doc")
	all[0].run("drill", "--without", all[2].host)
	drill := told[api.Status](all[0], "status").Drill
	token := told[api.Token](all[0], "token", "create", "office", "--role", "write").Secret
	const lockInfo = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`
	lock := func(m *machine) (status string) {
		status, _ = web{m, ""}.ask("-X", "LOCK", "-H", "Authorization: Bearer "+token, "--data-binary", lockInfo, "http://127.0.0.1:7422/first/doc")
		return status
	}
	nfs := func(m *machine) netfs.NFS {
		dial := func(ctx context.Context) (net.Conn, error) { return m.dial(ctx, m.address+":2049") }
		return netfs.NFS{Export: netfs.Export{Root: "/", Dial: dial}}
	}
	unlock, err := nfs(all[1]).LockByte("/first/doc")
	if err != nil {
		t.Fatal(err)
	}
	if status := lock(all[2]); status != "423" {
		t.Fatal("LOCK of a file that NLM has locked: ", status)
	}
	if err := unlock(); err != nil {
		t.Fatal(err)
	}
	if status := lock(all[2]); status != "200" {
		t.Fatal("LOCK: ", status)
	}
	kept := func(when string, m *machine) {
		t.Helper()
		if out := m.run("lock", "list"); !strings.Contains(out, "webdav token/office, until") || lock(m) != "423" {
			t.Errorf("%s, the WebDAV lock is gone: %s", when, out)
		}
		if held, err := nfs(m).Locked("/first/doc"); !held || err != nil {
			t.Errorf("%s, NLM does not see the WebDAV lock: %v", when, err)
		}
		text, _ := m.try("status", "--json") // it fails with a node down
		var s api.Status
		if err := json.Unmarshal([]byte(text), &s); err != nil || s.Drill == nil || !s.Drill.Ended.Equal(drill.Ended) {
			t.Errorf("%s, the drill is gone: %s", when, text)
		}
		m.prints(" times, last as", "notice", "list") // it counts the starts of all leaders
		if out := m.run("notice", "list"); strings.Contains(out, "did not shut down cleanly") {
			t.Errorf("%s, another node's notices pass for those of a killed server: %s", when, out)
		}
	}
	all[1].moveLeader()
	kept("after a move", all[1])
	// The last copy of a move is given up after a moment, so the test stands in for the new leader's next save.
	graphs, err := os.ReadFile(all[0].data + "/history")
	if err := errors.Join(err, os.WriteFile(all[1].data+"/history", graphs, 0o600)); err != nil {
		t.Fatal(err)
	}
	n.until("another voter has the graphs", func() string {
		if got, err := os.ReadFile(all[2].data + "/history"); !bytes.Equal(got, graphs) {
			return fmt.Sprint(len(got), " bytes, ", err)
		}
		return ""
	})
	all[0].run("mkdir", "/second")
	want := []string{"mkdir /second", "mkdir /first", "mkdir /before-the-cluster"}
	if got := shown(all[2]); !slices.Equal(got, want) {
		t.Errorf("after a move: %q", got)
	}
	n.until("another voter has the last event", func() string {
		if text, _ := os.ReadFile(all[2].data + "/audit.log"); !strings.Contains(string(text), "/second") {
			return string(text)
		}
		return ""
	})
	all[1].kill()
	if got := shown(all[2]); !slices.Equal(got, want) {
		t.Errorf("after the leader's death: %q", got)
	}
	last, _ := n.home(all...)
	kept("after the leader's death", last)
	last.run("lock", "free", "token/office")
	if status := lock(last); status != "200" {
		t.Error("LOCK after lock free: ", status)
	}
	if out := all[0].run("audit"); !strings.Contains(out, "audit log of node "+all[1].host+" cannot be read") {
		t.Errorf("the dead node is not named:\n%s", out)
	}
}

// TestCommandsOutlastLeaders: commands that a failover interrupts succeed, and change nothing twice.
func TestCommandsOutlastLeaders(t *testing.T) {
	n := newNetwork(t)
	all := threeVoters(n)
	leader, node := all[0], all[1]
	token := told[api.Token](node, "token", "create", "remote", "--role", "admin").Secret
	remote := []string{"--server", "http://" + node.address + ":7420", "--token", token}
	file, tree := n.file(1<<20), t.TempDir()
	if err := os.WriteFile(filepath.Join(tree, "a"), []byte("a"), 0o600); err != nil {
		t.Fatal(err)
	}
	node.run("put", file, "/old")
	node.run("put", file, "/old2")
	trace := harness.Start(t, node.command(t.Context(), "trace", "--layer", "file", "--data", node.data))
	traced := func(name string) {
		t.Helper()
		i := 0
		n.within(bearable, "the trace shows "+name, func() string {
			i++
			node.run("put", tree+"/a", fmt.Sprint("/", name, i))
			if node.run("cat", fmt.Sprint("/", name, i)); !strings.Contains(trace.Output(), name) || trace.Exited() {
				return "it has: " + trace.Output()
			}
			return ""
		})
	}
	traced("earlier")

	t.Log("the leader hangs with the commands in its sockets")
	if err := leader.server.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	var commands sync.WaitGroup
	for _, args := range [][]string{
		{"snapshot", "create", "local"}, append([]string{"snapshot", "create", "remote"}, remote...),
		{"mv", "/before-the-cluster", "/moved"}, {"rm", "/old"}, {"put", file, "/put"}, {"sync", tree, "strake:/synced"}, {"cp", "/old2", "/clone"},
		append([]string{"volume", "list"}, remote...),
	} {
		commands.Go(func() {
			if _, failure := node.try(args...); failure != "" {
				t.Errorf("%v: %s", args, failure)
			}
		})
	}
	commands.Wait()
	if err := leader.server.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	node.holds("/put", file)
	node.holds("/synced/a", filepath.Join(tree, "a"))
	traced("later")

	t.Log("the next leader has the answer of a command")
	post := func(path string, args ...string) string {
		t.Helper()
		_, body := web{node, ""}.ask(append(args, "--unix-socket", node.data+"/run/strake.sock", "http://strake"+path)...)
		return body
	}
	n.voters(3, all...)
	node.moveLeader()
	command := func(id, path, body string) string { return post(path, "-H", api.CommandHeader+": "+id, "-d", body) }
	outcome := func(id string) (o api.CommandOutcome) {
		t.Helper()
		if err := json.Unmarshal([]byte(post("/v1/commands/outcome", "-d", `{"command":"`+id+`"}`)), &o); err != nil {
			t.Error(err)
		}
		return o
	}
	short, long, late := rand.Text(), rand.Text(), rand.Text()
	answer := command(short, "/v1/admin/tokens", `{"name":"once","role":"read"}`)
	command(long, "/v1/batch", `{"ops":[`+strings.Repeat(`{"op":"put","path":"/again"},`, 50)+`{"op":"mkdir","path":"/once"}]}`)
	removal := rand.Text()
	post("/v1/files/again", "-X", "DELETE", "-H", api.CommandHeader+": "+removal)
	all[2].moveLeader()
	if o := outcome(removal); o.Status != 204 {
		t.Errorf("a DELETE: %+v", o)
	}
	if o := outcome(short); o.Status != 200 || o.Body != answer {
		t.Errorf("%+v; want %s", o, answer)
	}
	if o := outcome(long); o.Status != 200 || o.Body != "" {
		t.Errorf("a success with a long answer: %+v", o)
	}
	outcome(late)
	for id, want := range map[string]string{late: "used before", "guessable": "too short"} {
		if body := command(id, "/v1/admin/tokens", `{"name":"never","role":"read"}`); !strings.Contains(body, want) {
			t.Errorf("%s; want %q", body, want)
		}
	}
}
