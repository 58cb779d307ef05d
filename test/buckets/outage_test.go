package buckets

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

// switchAddress is that of the proxy through which the store reaches MinIO. On loopback, the bucket would count as lost
// with the machine.
const (
	switchHost    = "192.168.77.1"
	switchAddress = switchHost + ":9001"
)

var bucketKeys = []string{"AWS_ACCESS_KEY_ID=" + accessKey, "AWS_SECRET_ACCESS_KEY=" + secretKey}

// TestOutageOfStore runs real programs on a store whose data and metadata are all in a bucket.
func TestOutageOfStore(t *testing.T) {
	isolated(t, func() {
		workThroughOutages(t, func(url, dir string) *machine {
			m := newMachine(t, bucketKeys...)
			m.start("--bucket", url, "--mount", dir)
			return m
		})
	})
}

// TestOutageOfCluster runs them on the third node of a cluster whose data is only in a bucket.
func TestOutageOfCluster(t *testing.T) {
	isolated(t, func() {
		workThroughOutages(t, func(url, dir string) *machine {
			nodes := startCluster(t)
			first, m := nodes[0], nodes[2]
			first.run("drive", "add", "cloud", url, "--tier=cold")
			first.run("policy", "set", "/", "copies=cold:1", "--yes")
			mount := harness.Start(t, m.command(t.Context(), "mount", dir, "--foreground"))
			must(t, mount.Await(func() error { return exec.Command("mountpoint", dir).Run() }))
			return m
		})
	})
}

// startCluster returns the nodes of a new cluster, once all three vote.
func startCluster(t *testing.T) (nodes []*machine) {
	for n := range 3 {
		m := newMachine(t, bucketKeys...)
		config := tempFile(t, fmt.Sprintf("[cluster]\nname = \"n%d\"\nlisten = \"127.0.0.1:750%[1]d\"\naddress = \"127.0.0.1:750%[1]d\"\n", n))
		if nodes = append(nodes, m); n == 0 {
			m.start("--config", config)
			m.run("cluster", "init")
			continue
		}
		var invited api.ClusterInvited
		must(t, json.Unmarshal([]byte(nodes[0].run("cluster", "invite", "--json")), &invited))
		m.run("cluster", "join", "--config", config, invited.Invite)
		m.start("--config", config)
	}
	harness.Until(t, "the cluster has three voters", func() bool {
		status, _ := nodes[0].try("cluster", "status", "--json")
		var c api.Cluster
		return json.Unmarshal([]byte(status), &c) == nil && len(slices.DeleteFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter })) == 3
	})
	return nodes
}

// workThroughOutages runs pgbench, Go builds and large copies side by side while MinIO restarts three times, and answers
// 503 for a minute. None may see an error. mount makes a store in the bucket at url, and mounts it at dir.
func workThroughOutages(t *testing.T, mount func(url, dir string) *machine) {
	restartMinIO := startMinIO(t)
	provider, err := servers.NewSwitch(switchAddress, address)
	must(t, err)
	t.Cleanup(func() { provider.Close() })
	dir := t.TempDir()
	must(t, os.Chmod(filepath.Dir(dir), 0o755)) // for PostgreSQL's user
	t.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
	m := mount(strings.Replace(bucketURL("outage"), address, switchAddress, 1), dir)
	pg := startPostgres(t, dir+"/postgres")

	ctx, stop := context.WithCancel(t.Context())
	var work sync.WaitGroup
	finish := func() { stop(); work.Wait() }
	defer finish()
	for name, round := range map[string]func() error{
		"pgbench":  func() error { return pg("pgbench", "--no-vacuum", "--client=4", "--time=10") },
		"go build": func() error { return buildGofmt(dir + "/build") },
		"copy":     func() error { return copyAndCompare(dir + "/film") },
	} {
		work.Go(func() {
			rounds := 0
			for ; ctx.Err() == nil; rounds++ {
				if err := round(); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
			}
			t.Logf("%s: %d rounds", name, rounds)
		})
	}
	for _, down := range []time.Duration{3 * time.Second, 0, 15 * time.Second} {
		time.Sleep(10 * time.Second)
		restartMinIO(down)
	}
	time.Sleep(10 * time.Second)
	undo := provider.Set(servers.Overloaded)
	time.Sleep(time.Minute)
	status, _ := m.try("status") // it exits with an error code for its problems
	undo()
	t.Log(status)
	if !strings.Contains(status, "wait") || strings.Contains(status, "from a backup") || strings.Contains(status, "copies lost") {
		t.Error("the status must say what waits, and speak of no loss")
	}
	finish()

	must(t, pg("psql", "-c", "DO $$ BEGIN ASSERT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(delta) FROM pgbench_history); END $$"))
	must(t, pg("pg_ctl", "stop", "--timeout=300"))
	must(t, pg("pg_checksums", "--check"))
	log, err := os.ReadFile(dir + "/postgres/log")
	must(t, err)
	if bad := regexp.MustCompile(`(ERROR|FATAL|PANIC|could not).*`).FindAll(log, 5); bad != nil {
		t.Errorf("PostgreSQL logged %q", bad)
	}
	m.run("fsck", "--online", "--deep")
}

// postgresCommand returns a command for one of PostgreSQL's programs, for the database in dir.
func postgresCommand(t *testing.T, dir, program string, args ...string) *exec.Cmd {
	bins, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pgbench")
	if len(bins) == 0 {
		t.Fatal("PostgreSQL is missing: tools/needs acceptance installs it")
	}
	cmd := exec.Command("setpriv", append([]string{"--reuid=nobody", "--regid=nogroup", "--clear-groups", filepath.Dir(bins[0]) + "/" + program}, args...)...)
	cmd.Dir, cmd.Env = "/", []string{"PGDATA=" + dir, "PGHOST=127.0.0.1", "PGDATABASE=postgres", "LC_ALL=C"}
	return cmd
}

// startPostgres starts a server with pgbench's tables in dir. It returns a function that runs one of its programs.
func startPostgres(t *testing.T, dir string) func(program string, args ...string) error {
	pg := func(program string, args ...string) error {
		_, err := output(postgresCommand(t, dir, program, args...))
		return err
	}
	run(t, "install", "-d", "-o", "nobody", "-m", "700", dir)
	must(t, pg("initdb", "--auth=trust", "--data-checksums", "--no-sync"))
	// Few buffers and frequent checkpoints make it read, and sync much at once.
	must(t, pg("pg_ctl", "start", "-l", dir+"/log", "-o", "-c unix_socket_directories= -c shared_buffers=8MB -c checkpoint_timeout=30s"))
	t.Cleanup(func() { pg("pg_ctl", "stop", "--mode=immediate") })
	must(t, pg("pgbench", "--initialize", "--scale=4"))
	return pg
}

// buildGofmt builds and runs a program, with a new build cache and all temporary files in dir.
func buildGofmt(dir string) error {
	cmd := exec.Command("sh", "-ec", `mkdir "$0"; cd "$0"; "$GOROOT/bin/go" build -o gofmt cmd/gofmt; echo package p | ./gofmt; rm -r "$0"`, dir)
	cmd.Env = append(os.Environ(), "GOCACHE="+dir+"/cache", "GOTMPDIR="+dir, "CGO_ENABLED=0")
	_, err := output(cmd)
	return err
}

// copyAndCompare writes more than the server's memory holds, reads it back and deletes it.
func copyAndCompare(name string) error {
	// This process must not open the file. The child that becomes MinIO would close it, and that waits for MinIO.
	wrote, write := sha256.New(), exec.Command("dd", "of="+name, "bs=1M", "iflag=fullblock", "conv=fsync")
	write.Stdin = io.TeeReader(io.LimitReader(rand.Reader, 1<<30), wrote)
	if _, err := output(write); err != nil {
		return err
	}
	read, err := output(exec.Command("bash", "-o", "pipefail", "-c", `dd if="$0" bs=1M iflag=direct | sha256sum`, name))
	if err == nil && !strings.HasPrefix(read, fmt.Sprintf("%x", wrote.Sum(nil))) {
		err = errors.New("the file reads differently")
	}
	return errors.Join(err, os.Remove(name))
}
