package groups

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// cluster is a real one, whose nodes have loopback addresses in a network namespace.
type cluster struct {
	*testing.T
	strake, dir string
	net         *harness.Netns
	web         *http.Client // reaches the namespace
	nodes       []*node
}

type node struct {
	name, address, data string
	server              *harness.Process
}

// newCluster forms a cluster of nodes with the given roles. The first three are its voters. config is for all.
func newCluster(t *testing.T, net *harness.Netns, config string, roles ...string) *cluster {
	c := &cluster{T: t, strake: harness.Program(t), net: net}
	var err error
	if c.dir, err = os.MkdirTemp("", "groups"); err != nil { // the path of a socket must be short
		t.Fatal(err)
	}
	t.Cleanup(func() { c.ok(os.RemoveAll(c.dir)) })
	c.web = &http.Client{Transport: &http.Transport{DialContext: c.dial}}
	for i, role := range roles {
		n := &node{name: fmt.Sprint("n", i+1), address: fmt.Sprint("127.0.8.", i+1)}
		n.data = filepath.Join(c.dir, n.name)
		c.nodes = append(c.nodes, n)
		c.ok(os.WriteFile(n.data+".toml", fmt.Appendf(nil, "[cluster]\nname = %q\nlisten = \"%[2]s:7425\"\naddress = \"%[2]s:7425\"\n"+
			"[rest]\nlisten = \"%[2]s:7420\"\n[s3]\nlisten = \"%[2]s:7421\"\n[webdav]\nlisten = \"off\"\n[nfs]\nlisten = \"off\"\n%s", n.name, n.address, config), 0o600))
		if i > 0 {
			var invited api.ClusterInvited
			harness.Eventually(t, "there is an invite", func() error { return c.call(&invited, "POST", "/v1/cluster/invite", api.ClusterInvite{Role: role}) })
			c.run(n, "cluster", "join", invited.Invite, "--config", n.data+".toml")
		}
		n.server = harness.Serve(t, c.serve(n))
		if i == 0 {
			c.run(n, "cluster", "init")
		}
	}
	c.run(c.nodes[0], "cluster", "voters", "n1", "n2", "n3")
	harness.Eventually(t, "the cluster survives a failure", func() error { _, err := c.try(c.nodes[0], "cluster", "check"); return err })
	return c
}

func (c *cluster) ok(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = c.net.Do(func() (err error) {
		conn, err = (&net.Dialer{}).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

func (c *cluster) serve(n *node) *exec.Cmd {
	return c.net.Command(c.strake, "serve", "--data", n.data, "--config", n.data+".toml")
}

func (c *cluster) try(n *node, args ...string) (string, error) {
	out, err := c.net.Command(c.strake, append([]string{"--data", n.data}, args...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("strake %v: %w\n%s", args, err, out)
	}
	return string(out), err
}

func (c *cluster) run(n *node, args ...string) string {
	c.Helper()
	out, err := c.try(n, args...)
	c.ok(err)
	return out
}

// call makes a request of the administrator at the first node that runs.
func (c *cluster) call(out any, method, path string, req any) error {
	n := c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return !n.server.Exited() })]
	at := client.Dial("", "", n.data)
	defer at.CloseIdle()
	text, err := client.Call[json.RawMessage](c.Context(), at, method, path, req)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, out)
}

func (c *cluster) named(name string) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.name == name })]
}

// leader is that of group 0.
func (c *cluster) leader() (n *node) {
	harness.Eventually(c, "group 0 has a leader", func() error {
		var v api.Cluster
		err := c.call(&v, "GET", "/v1/cluster", nil)
		if i := slices.IndexFunc(v.Nodes, func(n api.ClusterNode) bool { return n.Leader }); i >= 0 && v.Outage == nil {
			n = c.named(v.Nodes[i].Name)
			return nil
		}
		return fmt.Errorf("%+v: %w", v, err)
	})
	return n
}

// awaitGroup waits until group 1 is online and as wanted.
func (c *cluster) awaitGroup(what string, wanted func(g api.ClusterGroup) bool) (g api.ClusterGroup) {
	c.Helper()
	harness.Eventually(c, "group 1 "+what, func() error {
		var list api.ClusterGroups
		if err := c.call(&list, "GET", "/v1/cluster/groups", nil); err != nil {
			return err
		}
		if g = list.Groups[0]; g.State != api.GroupOnline || !wanted(g) {
			return fmt.Errorf("%+v", g)
		}
		return nil
	})
	return g
}

func (c *cluster) volume(name string) (v api.Volume) {
	c.Helper()
	c.ok(c.call(&v, "GET", "/v1/admin/volumes/show", api.Named{Name: name}))
	return v
}

// s3 is the administrator's client of a node.
func (c *cluster) s3(n *node) *s3.Client {
	text, err := os.ReadFile(filepath.Join(c.nodes[0].data, "credentials"))
	c.ok(err)
	key := regexp.MustCompile(`(?s)= (\S+).*= (\S+)`).FindStringSubmatch(string(text))
	return s3.New(s3.Options{
		Region: "us-east-1", BaseEndpoint: aws.String("http://" + n.address + ":7421"), UsePathStyle: true, HTTPClient: c.web,
		Credentials: credentials.NewStaticCredentialsProvider(key[1], key[2], ""),
	})
}

// bytesRead is what the node's process has read from files and sockets.
func (c *cluster) bytesRead(n *node) (count int64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.server.Pid()))
	c.ok(err)
	_, err = fmt.Sscan(strings.TrimPrefix(string(text), "rchar:"), &count)
	c.ok(err)
	return count
}
