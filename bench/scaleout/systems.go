package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/bench/rig"
)

const strakeConfig = `[cluster]
name = %q
[s3]
listen = "0.0.0.0:` + rig.S3Port + `"
[nfs]
listen = "0.0.0.0:` + nfsPort + `"
[nbd]
listen = "0.0.0.0:` + nbdPort + `"
[[export]]
path = "/"
clients = ["198.18.0.0/24"]
squash = "none"
any_port = true
`

// strake runs a command on a machine.
func (n *network) strake(m *rig.Machine, args ...string) (string, error) {
	return rig.Output(m.Command(n.ctx, append(append([]string{n.o.strake}, args...), "--data", m.Dir+"/data")...))
}

// ask decodes the answer to a command on the first machine.
func ask[Answer any](n *network, args ...string) (a Answer, err error) {
	out, err := n.strake(n.nodes[0], append(args, "--json")...)
	if err != nil {
		return a, err
	}
	err = json.Unmarshal([]byte(out), &a)
	return a, err
}

// startStrake makes a cluster with three voters and two copies. It asks for both, so that earlier releases can
// be measured, too. One machine stays a single server.
func startStrake(n *network) error {
	first := n.nodes[0]
	retry := func(args ...string) error {
		return rig.Until(n.ctx, func() error { _, err := n.strake(first, args...); return err })
	}
	for _, m := range n.nodes {
		config := filepath.Join(m.Dir, "strake.toml")
		if err := os.WriteFile(config, fmt.Appendf(nil, strakeConfig, m.Name), 0o600); err != nil {
			return err
		}
		if m != first {
			if err := rig.Until(n.ctx, func() error { return join(n, m, config) }); err != nil {
				return err
			}
		}
		if err := m.Serve(n.ctx, nil, n.o.strake, "serve", "--data", m.Dir+"/data", "--config", config); err != nil {
			return err
		}
		if len(n.nodes) == 1 {
			return retry("status")
		}
		if m == first {
			if err := retry("cluster", "init"); err != nil {
				return err
			}
		}
	}
	for _, args := range []string{"policy set / copies=hot:2", "cluster voters n1 n2 n3", "cluster check"} {
		if err := retry(strings.Fields(args)...); err != nil {
			return err
		}
	}
	return rig.Until(n.ctx, func() error {
		c, err := ask[clusterStatus](n, "cluster", "status")
		for _, m := range c.Nodes {
			if err == nil && (m.State != "online" || m.Drives == 0) {
				err = fmt.Errorf("the drive of %s is not in use", m.Name)
			}
		}
		return err
	})
}

// clusterStatus is what is needed of 'strake cluster status'.
type clusterStatus struct {
	Nodes []struct {
		Name, State string
		Leader      bool `json:"home"`
		Drives      int
	}
}

func join(n *network, m *rig.Machine, config string) error {
	invited, err := ask[struct{ Invite string }](n, "cluster", "invite")
	if err == nil {
		_, err = n.strake(m, "cluster", "join", "--config", config, invited.Invite)
	}
	return err
}

func startStrakeS3(n *network) (rig.Key, error) {
	if err := startStrake(n); err != nil {
		return rig.Key{}, err
	}
	return rig.StrakeKey(n.nodes[0])
}

func startGarage(n *network) (rig.Key, error) { return rig.StartGarage(n.ctx, n.o.garage, n.nodes...) }

func startMinIO(n *network) (rig.Key, error) { return rig.StartMinIO(n.ctx, n.o.minio, n.nodes...) }
