package rig

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"
)

// The systems that are measured.
const (
	Strake    = "Strake"
	Garage    = "Garage"
	MinIO     = "MinIO"
	SeaweedFS = "SeaweedFS"
)

// S3Port is where every system serves S3.
const S3Port = "7421"

const region = "us-east-1"

// Key is an access key.
type Key struct{ ID, Secret string }

// StrakeKey is the key that Strake has made at its first start with --data DIR/data.
func StrakeKey(m *Machine) (Key, error) {
	text, err := os.ReadFile(m.Dir + "/data/credentials")
	if err != nil {
		return Key{}, err
	}
	found := regexp.MustCompile(`aws_access_key_id = (\S+)\s+aws_secret_access_key = (\S+)`).FindStringSubmatch(string(text))
	if found == nil {
		return Key{}, fmt.Errorf("%s has no access key", m.Name)
	}
	return Key{found[1], found[2]}, nil
}

// garageConfig has Garage wait for the disk, as Strake does.
const garageConfig = `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
replication_factor = %[4]d
data_fsync = true
metadata_fsync = true
rpc_bind_addr = "0.0.0.0:3901"
rpc_public_addr = "%[2]s:3901"
rpc_secret = %[3]q
[s3_api]
s3_region = "` + region + `"
api_bind_addr = "0.0.0.0:` + S3Port + `"
`

// garageSettles is how long Garage's nodes get to agree on a new layout.
const garageSettles = 12 * time.Second

// StartGarage starts Garage on machines, with two copies if there are several.
func StartGarage(ctx context.Context, binary string, machines ...*Machine) (Key, error) {
	garage := func(m *Machine, args string) (out string, err error) {
		err = Until(ctx, func() error {
			out, err = Output(m.Command(ctx, append([]string{binary, "-c", m.Dir + "/garage.toml"}, strings.Fields(args)...)...))
			return err
		})
		return out, err
	}
	k, secret := Key{"GK" + randomHex(12), randomHex(32)}, randomHex(32)
	var steps []string
	for i, m := range machines {
		config := m.Dir + "/garage.toml"
		if err := os.WriteFile(config, fmt.Appendf(nil, garageConfig, m.Dir, m.Address, secret, min(2, len(machines))), 0o600); err != nil {
			return k, err
		}
		if err := m.Serve(ctx, []string{"RUST_LOG=warn"}, binary, "-c", config, "server"); err != nil {
			return k, err
		}
		id, err := garage(m, "node id -q")
		if err != nil {
			return k, err
		}
		if i > 0 {
			steps = append(steps, "node connect "+id)
		}
		steps = append(steps, fmt.Sprintf("layout assign -z %s -c 10G %.16s", m.Name, id))
	}
	steps = append(steps, "layout apply --version 1", "key import --yes "+k.ID+" "+k.Secret, "key allow --create-bucket "+k.ID)
	for _, args := range steps {
		if _, err := garage(machines[0], args); err != nil {
			return k, err
		}
	}
	if len(machines) > 1 {
		time.Sleep(garageSettles)
	}
	return k, nil
}

// StartMinIO starts MinIO on machines, with its erasure code if there are several.
func StartMinIO(ctx context.Context, binary string, machines ...*Machine) (Key, error) {
	k := Key{"benchuser", randomHex(12)}
	var drives []string
	for _, m := range machines {
		drives = append(drives, "http://"+m.Address+":"+S3Port+m.Dir+"/data")
	}
	if len(machines) == 1 {
		drives = []string{machines[0].Dir + "/data"}
	}
	env := []string{"MINIO_CI_CD=1", "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER=" + k.ID, "MINIO_ROOT_PASSWORD=" + k.Secret}
	for _, m := range machines {
		if err := m.Serve(ctx, env, append([]string{binary, "server", "--address", ":" + S3Port}, drives...)...); err != nil {
			return k, err
		}
	}
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	return k, Until(ctx, func() error {
		for _, m := range machines {
			resp, err := web.Get("http://" + m.Address + ":" + S3Port + "/minio/health/cluster")
			if err != nil {
				return err
			}
			if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s: %s", m.Name, resp.Status)
			}
		}
		return nil
	})
}

// StartSeaweedFS starts all parts of SeaweedFS in one process. It does not wait for the disk before it answers.
func StartSeaweedFS(ctx context.Context, binary string, m *Machine) (Key, error) {
	k := Key{"benchuser", randomHex(12)}
	if err := os.Mkdir(m.Dir+"/data", 0o700); err != nil {
		return k, err
	}
	return k, m.Serve(ctx, []string{"AWS_ACCESS_KEY_ID=" + k.ID, "AWS_SECRET_ACCESS_KEY=" + k.Secret},
		binary, "server", "-ip", m.Address, "-dir", m.Dir+"/data", "-master.volumeSizeLimitMB=1024", "-volume.max=30",
		"-filer", "-s3", "-s3.port", S3Port, "-s3.port.iceberg=0", "-master.telemetry=false")
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	rand.Read(b)
	return hex.EncodeToString(b)
}
