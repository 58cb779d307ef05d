//go:build linux

package closedfiles

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

const (
	workDir      = "/work" // in the volume; all programs write below it
	bucketKey    = "strakekey"
	bucketSecret = "strakesecret"
)

// layout says what a site consists of.
type layout struct {
	nodes          int // 1 or 3
	server, client string
	kinds          []mountKind
}

// bucketUse says what a site keeps in a bucket.
type bucketUse int

const (
	noBucket    bucketUse = iota
	bucketDrive           // the only copy of workDir
	bucketStore           // everything, which only a single server can
)

// site is a server or a cluster, with its clients.
type site struct {
	*network
	nodes    []*mount // each server, with its own mount
	writers  []*mount // the mounts that programs run on
	observer *mount   // a client that is never cut off, and does not write during a round
	bucket   *machine // holds the only copy of workDir; nil if the servers' disks do
}

func newSite(t *testing.T, l layout, use bucketUse) *site {
	s := &site{network: newNetwork(t)}
	var bucketURL string
	if use != noBucket {
		bucketURL = s.addBucket()
	}
	for i := range l.nodes {
		node := &mount{machine: s.addMachine(fmt.Sprint("n", i+1), l.server), site: s, kind: ownMount}
		config := fmt.Sprintf("[cluster]\nname = %q\n[rest]\nlisten = \"0.0.0.0:7420\"\n[tls]\nmode = \"own\"\n", node.name)
		if use == bucketStore {
			config += fmt.Sprintf("[engine]\nkind = \"bucket\"\nurl = %q\n", bucketURL)
		}
		must(t, os.WriteFile(node.Path("strake.toml"), []byte(config), 0o600))
		s.nodes = append(s.nodes, node)
	}
	s.nodes[0].start()
	s.nodes[0].run("mkdir", workDir)
	if l.nodes > 1 {
		s.formCluster()
	}
	if use == bucketDrive {
		leader := s.leader()
		leader.run("drive", "add", "cloud", bucketURL, "--tier", "cold")
		leader.run("policy", "set", workDir, "copies=cold:1")
	}
	s.observer = s.addClient(observerMount, l.server)
	for _, kind := range l.kinds {
		if kind == ownMount {
			s.writers = append(s.writers, s.nodes...)
		} else {
			s.writers = append(s.writers, s.addClient(kind, l.client))
		}
	}
	return s
}

func (s *site) formCluster() {
	first := s.nodes[0]
	first.run("umount", first.mountPoint()) // or it would turn into a node's mount at some later moment
	first.run("cluster", "init")
	for _, node := range s.nodes[1:] {
		node.run("cluster", "join", "--name", node.name, runJSON[api.ClusterInvited](first.machine, "cluster", "invite").Invite)
		node.boot() // it mounts once the cluster has voters
		must(s.t, node.process.Ready())
	}
	s.awaitVoters()
	must(s.t, first.process.Stop())
	first.boot()
	for _, node := range s.nodes {
		node.awaitMount()
	}
	s.awaitVoters()
}

func (s *site) addBucket() (url string) {
	s.bucket = s.addMachine("bucket", servers.Find(s.t, "versitygw"))
	must(s.t, os.Mkdir(s.bucket.Path("files"), 0o755))
	address := s.bucket.address + ":7070"
	s.bucket.launch("--access", bucketKey, "--secret", bucketSecret, "--port", address, "--quiet", "posix", s.bucket.Home)
	must(s.t, s.bucket.process.Await(func() error {
		return s.bucket.Do(func() error {
			conn, err := net.Dial("tcp", address)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}))
	return "s3://files/strake?path-style=true&endpoint=http://" + address
}

// serverFlags let a command on a client reach the site.
func (s *site) serverFlags() []string {
	return append(s.addressFlags(), "--token-file", s.nodes[0].data()+"/token")
}

// addressFlags are serverFlags without a credential.
func (s *site) addressFlags() []string {
	var urls []string
	for _, node := range s.nodes {
		urls = append(urls, "https://"+node.address+":7420")
	}
	return []string{"--server", strings.Join(urls, ","), "--ca", s.nodes[0].data() + "/tls/ca.pem"}
}

// findLeader returns the node that says that it leads, and its view of the cluster.
func (s *site) findLeader() (*mount, api.Cluster, error) {
	for _, node := range s.nodes {
		if node.process.Exited() {
			continue
		}
		ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
		c := client.Dial("", "", node.data())
		cluster, err := client.Call[api.Cluster](ctx, c, http.MethodGet, "/v1/cluster", nil)
		c.CloseIdle()
		cancel()
		if err != nil || cluster.Outage != nil {
			continue
		}
		for _, member := range cluster.Nodes {
			if member.Leader && member.Name == node.name {
				return node, cluster, nil
			}
		}
	}
	return nil, api.Cluster{}, errors.New("no node leads")
}

// leader waits for a leader. A single server is its own.
func (s *site) leader() (leader *mount) {
	if len(s.nodes) == 1 {
		return s.nodes[0]
	}
	harness.Eventually(s.t, "there is a leader", func() (err error) {
		leader, _, err = s.findLeader()
		return err
	})
	return leader
}

// awaitVoters waits until a cluster can lose any node.
func (s *site) awaitVoters() {
	if len(s.nodes) == 1 {
		return
	}
	harness.Eventually(s.t, "all nodes vote", func() error {
		_, cluster, err := s.findLeader()
		for _, member := range cluster.Nodes {
			if !member.Voter || member.State != api.NodeOnline {
				return fmt.Errorf("%+v", member)
			}
		}
		return err
	})
}
