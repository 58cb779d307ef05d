package main

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// The systems that are measured.
const (
	strakeName = "Strake"
	garageName = "Garage"
	minioName  = "MinIO"
)

const strakeConfig = `[cluster]
name = %q
[s3]
listen = "0.0.0.0:` + s3Port + `"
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
func (n *network) strake(m *node, args ...string) (string, error) {
	return output(m.command(n.ctx, append(append([]string{n.o.strake}, args...), "--data", m.dir+"/data")...))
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
// be measured, too.
func startStrake(n *network) error {
	first := n.nodes[0]
	retry := func(args ...string) error {
		return n.until(func() error { _, err := n.strake(first, args...); return err })
	}
	for _, m := range n.nodes {
		config := filepath.Join(m.dir, "strake.toml")
		if err := os.WriteFile(config, fmt.Appendf(nil, strakeConfig, m.name), 0o600); err != nil {
			return err
		}
		if m != first {
			if err := n.until(func() error { return join(n, m, config) }); err != nil {
				return err
			}
		}
		if err := m.serve(n.ctx, nil, n.o.strake, "serve", "--data", m.dir+"/data", "--config", config); err != nil {
			return err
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
	return n.until(func() error {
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

func join(n *network, m *node, config string) error {
	invited, err := ask[struct{ Invite string }](n, "cluster", "invite")
	if err == nil {
		_, err = n.strake(m, "cluster", "join", "--config", config, invited.Invite)
	}
	return err
}

func startStrakeS3(n *network) (accessKey, error) {
	if err := startStrake(n); err != nil {
		return accessKey{}, err
	}
	text, err := os.ReadFile(n.nodes[0].dir + "/data/credentials")
	if err != nil {
		return accessKey{}, err
	}
	found := regexp.MustCompile(`aws_access_key_id = (\S+)\s+aws_secret_access_key = (\S+)`).FindStringSubmatch(string(text))
	if found == nil {
		return accessKey{}, errors.New("the first node has no access key")
	}
	return accessKey{found[1], found[2]}, nil
}

// garageConfig has Garage wait for the disk, as Strake does.
const garageConfig = `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
replication_factor = 2
data_fsync = true
metadata_fsync = true
rpc_bind_addr = "0.0.0.0:3901"
rpc_public_addr = "%[2]s:3901"
rpc_secret = %[3]q
[s3_api]
s3_region = "` + region + `"
api_bind_addr = "0.0.0.0:` + s3Port + `"
`

// garageSettles is how long Garage's nodes get to agree on a new layout.
const garageSettles = 12 * time.Second

func startGarage(n *network) (accessKey, error) {
	garage := func(m *node, args string) (out string, err error) {
		err = n.until(func() error {
			out, err = output(m.command(n.ctx, append([]string{n.o.garage, "-c", m.dir + "/garage.toml"}, strings.Fields(args)...)...))
			return err
		})
		return out, err
	}
	k, secret := accessKey{"GK" + randomHex(12), randomHex(32)}, randomHex(32)
	var steps []string
	for _, m := range n.nodes {
		config := m.dir + "/garage.toml"
		if err := os.WriteFile(config, fmt.Appendf(nil, garageConfig, m.dir, m.address, secret), 0o600); err != nil {
			return k, err
		}
		if err := m.serve(n.ctx, []string{"RUST_LOG=warn"}, n.o.garage, "-c", config, "server"); err != nil {
			return k, err
		}
		id, err := garage(m, "node id -q")
		if err != nil {
			return k, err
		}
		if m != n.nodes[0] {
			steps = append(steps, "node connect "+id)
		}
		steps = append(steps, fmt.Sprintf("layout assign -z %s -c 10G %.16s", m.name, id))
	}
	steps = append(steps, "layout apply --version 1", "key import --yes "+k.id+" "+k.secret, "key allow --create-bucket "+k.id)
	for _, args := range steps {
		if _, err := garage(n.nodes[0], args); err != nil {
			return k, err
		}
	}
	time.Sleep(garageSettles)
	return k, nil
}

func startMinIO(n *network) (accessKey, error) {
	k := accessKey{"benchuser", randomHex(12)}
	args := []string{n.o.minio, "server", "--address", ":" + s3Port}
	for _, m := range n.nodes {
		args = append(args, "http://"+m.address+":"+s3Port+m.dir+"/data")
	}
	env := []string{"MINIO_CI_CD=1", "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER=" + k.id, "MINIO_ROOT_PASSWORD=" + k.secret}
	for _, m := range n.nodes {
		if err := m.serve(n.ctx, env, args...); err != nil {
			return k, err
		}
	}
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	return k, n.until(func() error {
		for _, m := range n.nodes {
			resp, err := web.Get("http://" + m.address + ":" + s3Port + "/minio/health/cluster")
			if err != nil {
				return err
			}
			if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s: %s", m.name, resp.Status)
			}
		}
		return nil
	})
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return hex.EncodeToString(b)
}
