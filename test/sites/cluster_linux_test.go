package sites

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// nodeConfig is that of a node with a name and an address. Its ports are below those that the system gives out.
const nodeConfig = fewDoors + `cluster = {name = %q, listen = "%s:27425", address = "%[2]s:27425"}`

// trio is a site of three nodes that keep the metadata, each with a loopback address of its own.
type trio struct {
	*pair
	nodes []*server
	doors []string // of the nodes
}

func (p *pair) trio() *trio {
	p.Helper()
	c := &trio{pair: p}
	dir, err := os.MkdirTemp("", "sites") // the path of a socket must be short
	p.ok(err)
	p.Cleanup(func() { _ = os.RemoveAll(dir) })
	network := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256))
	for i := range 3 {
		name, host := fmt.Sprint("n", i), fmt.Sprint(network, i+1)
		config := filepath.Join(dir, name+".toml")
		p.ok(os.WriteFile(config, fmt.Appendf(nil, nodeConfig, name, host), 0o600))
		s := &server{bin: p.bin, dir: filepath.Join(dir, name), args: []string{"--config", config}}
		c.nodes, c.doors = append(c.nodes, s), append(c.doors, host+":27420")
		p.Cleanup(func() {
			c.crash(s)
			if p.Failed() {
				p.Logf("%s:\n%s", name, s.output())
			}
		})
		if i > 0 {
			invite := regexp.MustCompile(`strake-join-\S+`).FindString(p.run(c.nodes[0], "cluster", "invite"))
			p.run(s, "cluster", "join", invite, "--config", config)
		}
		c.revive()
		if i == 0 {
			c.insist(s, "cluster", "init")
		}
	}
	c.insist(c.nodes[0], "policy", "set", "/", "copies=hot:2")
	c.insist(c.nodes[0], "cluster", "voters", "n0", "n1", "n2")
	c.home(0)
	return c
}

// insist gives a command until the cluster is ready for it.
func (c *trio) insist(s *server, args ...string) {
	c.Helper()
	c.until(strings.Join(args, " "), func() error {
		_, err := s.try(c.Context(), args...)
		return err
	})
}

// revive starts the nodes that do not run.
func (c *trio) revive() {
	c.Helper()
	for i, s := range c.nodes {
		if s.process == nil {
			c.ok(s.launch(c.doors[i]))
		}
	}
}

// crash kills a node with the processes of its groups, which would hand over in peace otherwise.
func (c *trio) crash(s *server) {
	c.Helper()
	if s.process == nil {
		return
	}
	_ = syscall.Kill(s.process.Pid(), syscall.SIGSTOP) // so that it starts none again
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", s.process.Pid()))
	for _, list := range lists {
		text, _ := os.ReadFile(list)
		for word := range strings.FieldsSeq(string(text)) {
			pid, err := strconv.Atoi(word)
			c.ok(err)
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
	s.kill()
}

// home waits until a group has a home, and all nodes that run keep its metadata.
func (c *trio) home(group int) (home *server) {
	c.Helper()
	c.until("a home", func() error {
		dir := c.other(nil).dir
		if group != 0 {
			dir = filepath.Join(dir, "groups", fmt.Sprint(group))
		}
		st, err := call[api.Cluster](c.Context(), &server{dir: dir}, "GET", "/v1/cluster", nil)
		home = nil
		for _, s := range c.nodes {
			i := slices.IndexFunc(st.Nodes, func(n api.ClusterNode) bool { return n.Name == filepath.Base(s.dir) })
			switch {
			case s.process == nil:
			case i < 0 || !st.Nodes[i].Voter || st.Nodes[i].State != api.NodeOnline:
				return errors.Join(err, fmt.Errorf("%+v", st))
			case st.Nodes[i].Leader:
				home = s
			}
		}
		if home == nil {
			return fmt.Errorf("%+v", st)
		}
		return nil
	})
	return home
}

// other is a node that runs, and is not s.
func (c *trio) other(s *server) *server {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *server) bool { return n != s && n.process != nil })]
}

// from are the options with which another site follows this one, with a token for the volume alone.
func (c *trio) from() []string {
	c.Helper()
	var made api.Token
	c.ok(json.Unmarshal([]byte(c.run(c.home(0), "token", "create", "standby", "--role", "admin", "--volume", volume, "--json")), &made))
	file := filepath.Join(c.TempDir(), "token")
	c.ok(os.WriteFile(file, []byte(made.Secret), 0o600))
	return []string{"--from", strings.Join(c.doors, ","), "--from-token", file, "--as", "b"}
}

// move makes another node the home of the first group.
func (c *trio) move() {
	c.Helper()
	to := c.other(c.home(0))
	c.insist(to, "cluster", "move", filepath.Base(to.dir))
	c.until("the move", func() error {
		if c.home(0) != to {
			return errors.New("the home is where it was")
		}
		return nil
	})
}

// underWay changes much at a source, and returns while that is on its way, or at the latest when it has arrived.
func (p *pair) underWay(source, replica *server, r *rand.Rand) {
	p.Helper()
	p.work(source, r, 60, nil)
	p.put(source, fmt.Sprint("large", r.Uint32()), 24)
	since := time.Now()
	p.until("a round", func() error {
		l, err := call[api.VolumeReplicas](p.Context(), replica, "GET", "/v1/admin/replicas", nil)
		for _, x := range l.Replicas {
			if x.BytesTotal > 0 || x.LagSeconds != nil && time.Duration(*x.LagSeconds+1)*time.Second < time.Since(since) {
				p.Logf("%d bytes of %d have come", x.BytesDone, x.BytesTotal)
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%w: %+v", errBehind, l))
	})
}

// waits returns when a replica says that nothing comes.
func (p *pair) waits(s *server) {
	p.Helper()
	p.until("the replica waits", func() error {
		l, err := call[api.VolumeReplicas](p.Context(), s, "GET", "/v1/admin/replicas", nil)
		if len(l.Replicas) != 1 || l.Replicas[0].State != api.ReplicaWaiting || l.Replicas[0].LagSeconds == nil {
			return errors.Join(err, fmt.Errorf("%+v", l))
		}
		return nil
	})
}

// TestSourceIsCluster moves and kills the home of a source, loses all its nodes, and takes the way back.
func TestSourceIsCluster(t *testing.T) { sourceIsCluster(t, 0) }

// TestSourceInGroup is the same for a volume of a further group.
func TestSourceInGroup(t *testing.T) { sourceIsCluster(t, 1) }

func sourceIsCluster(t *testing.T, group int) {
	harness.Slow(t)
	r := rand.New(rand.NewPCG(*flagSeed, 4))
	p := &pair{T: t, bin: harness.Program(t)}
	c, b := p.trio(), p.server("b")
	if group != 0 {
		c.insist(c.home(0), "cluster", "group", "add")
	}
	c.insist(c.home(0), "volume", "create", volume, "--group", fmt.Sprint(group), "--policy", "copies=hot:2")
	p.run(b, append([]string{"replica", "create", volume}, c.from()...)...)
	p.caughtUp(b)
	p.until("the source lists its replica", func() error {
		if l := p.list(c.home(0)).Standbys; len(l) != 1 || l[0].Volume != volume {
			return fmt.Errorf("%+v", l)
		}
		return nil
	})

	p.underWay(c.home(0), b, r)
	c.move()
	p.underWay(c.home(0), b, r)
	c.crash(c.home(group))
	c.home(group)
	p.work(c.home(0), r, 60, nil)
	p.level(c.home(0), b)

	// The site is lost while more is on its way.
	p.underWay(c.home(0), b, r)
	for _, s := range c.nodes {
		c.crash(s)
	}
	done, err := call[api.ReplicaPromoted](t.Context(), b, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume})
	p.ok(err)
	promoted := p.look(b, "")
	p.work(b, r, 60, nil)

	c.revive()
	c.home(group)
	home := c.home(0)
	p.same(p.look(home, done.Snapshot), promoted)
	p.follow(home, b, true)
	p.level(b, home)
	p.until("the status has the replica", func() error {
		st, err := call[api.Status](t.Context(), home, "GET", "/v1/status", nil)
		if len(st.Replicas) != 1 || st.Replicas[0].Volume != volume {
			return errors.Join(err, fmt.Errorf("%+v", st.Replicas))
		}
		return nil
	})
	p.work(b, r, 60, nil)
	c.insist(home, "replica", "promote", volume, "--switch")
	p.same(p.look(b, ""), p.look(home, ""))
	p.work(home, r, 20, nil)
}

// TestStandbyIsCluster moves and kills the home of a replica, promotes that with a node missing, and takes the way back.
func TestStandbyIsCluster(t *testing.T) {
	harness.Slow(t)
	r := rand.New(rand.NewPCG(*flagSeed, 5))
	p := &pair{T: t, bin: harness.Program(t)}
	a, c := p.server("a"), p.trio()
	p.run(a, "volume", "create", volume)
	p.work(a, r, 300, nil)
	home := c.home(0)
	p.follow(home, a, false)
	p.level(a, home)

	p.underWay(a, home, r)
	c.move()
	p.underWay(a, c.home(0), r)
	c.crash(c.home(0))
	home = c.home(0)
	p.level(a, home)

	p.underWay(a, home, r)
	a.kill()
	c.move()
	home = c.home(0)
	p.waits(home)
	shown := p.look(home, "")
	done, err := call[api.ReplicaPromoted](t.Context(), home, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume})
	p.ok(err)
	p.ok(a.start(t.Context()))
	p.same(p.look(a, done.Snapshot), shown)
	p.same(shown, p.look(home, ""))
	p.work(home, r, 60, nil)
	p.run(a, append([]string{"replica", "follow", volume}, c.from()...)...)
	p.run(a, "replica", "promote", volume, "--switch")
	p.same(p.look(home, ""), p.look(a, ""))
}
