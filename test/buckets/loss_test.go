package buckets

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/servers"
)

var flagLosses = flag.Int("losses", 10, "how often TestLossOfMachine loses it")

// load describes the time before a loss.
type load struct {
	work     time.Duration
	lineRate int // in bytes per second
	film     int // bytes of a file that is written first
	// untilMoved extends the work until status promises a part of it.
	untilMoved bool
}

// loadOf returns one of two loads. Under one, the line is too slow even for the metadata, which has the small synced
// writes. Under the other, a film fills the line, so that the metadata arrives long before the tables' data.
func loadOf(loss int) load {
	seconds := 30 + rand.IntN(80)
	l := load{work: time.Duration(seconds) * time.Second, lineRate: 100_000, untilMoved: loss%4 == 0}
	if loss%2 == 0 {
		l.lineRate = 1_000_000
		l.film = seconds * rand.IntN(l.lineRate)
	}
	return l
}

// TestLossOfMachine checks that the bucket is a whole backup at every moment (D34). PostgreSQL runs on a disk and a bucket, behind
// a line that is too slow for it. The machine is lost ten times, and each successor recovers from the bucket alone.
func TestLossOfMachine(t *testing.T) {
	isolated(t, func() {
		provider, url := startProvider(t)
		m := newMachine(t, bucketKeys...)
		db := &database{t: t}
		db.mountOn(m)
		m.run("drive", "add", "cloud", url, "--tier=cold", "--mirror")
		kit := m.saveKit()
		db.create()
		disk, behind := t.TempDir(), 0 // the first drive is in the data directory
		for loss := range *flagLosses {
			f := db.workUntilLoss(provider, loadOf(loss), m)
			if f == nil {
				t.Fatal("status has no verdict on the loss of the machine")
			}
			if t.Logf("status says: %s (%s)", f.Verdict.Answer, f.Verdict.Why); !f.Survives {
				behind++
			}
			must(t, os.RemoveAll(disk))
			m, disk = newMachine(t, bucketKeys...), t.TempDir()
			report := m.run("recover", kit, "--yes", "--server-gone")
			if t.Log(report); !strings.Contains(report, "Drive main was not found") {
				t.Fatal("the recovery had more than the bucket")
			}
			db.mountOn(m)
			m.run("drive", "replace", "main", disk)
			db.check()
		}
		if behind < *flagLosses/2 {
			t.Errorf("the bucket was behind at only %d losses: the line is too fast", behind)
		}
	}, fmt.Sprint("-losses=", *flagLosses), "-test.timeout=1h")
}

// TestLossOfCluster is like TestLossOfMachine for a cluster that loses all its nodes at once.
func TestLossOfCluster(t *testing.T) {
	isolated(t, func() {
		provider, url := startProvider(t)
		nodes := startCluster(t)
		nodes[0].run("drive", "add", "cloud", url, "--tier=cold")
		nodes[0].run("policy", "set", "/", "copies=hot:2,cold:1", "--yes")
		kit := nodes[0].saveKit()
		db := &database{t: t}
		db.newMountPoint()
		mount := harness.Start(t, nodes[2].command(t.Context(), "mount", db.mountPoint, "--foreground"))
		must(t, mount.Await(func() error { return exec.Command("mountpoint", db.mountPoint).Run() }))
		db.alsoLost = mount
		db.create()
		db.workUntilLoss(provider, loadOf(2), nodes...)

		m := newMachine(t, bucketKeys...)
		t.Log(m.run("recover", kit, "--yes", "--server-gone"))
		db.mountOn(m)
		m.run("policy", "set", "/", "copies=cold:1", "--yes") // no disk is left for new data
		db.check()
	})
}

// startProvider starts MinIO behind a proxy, and returns the URL of a bucket there.
func startProvider(t *testing.T) (*servers.Switch, string) {
	startMinIO(t)
	provider, err := servers.NewSwitch(switchAddress, address)
	must(t, err)
	t.Cleanup(func() { provider.Close() })
	return provider, strings.Replace(bucketURL("loss"), address, switchAddress, 1)
}

// database is PostgreSQL on a mount. Beside pgbench's tables it has one with numbered ticks, which tell how old a state is.
type database struct {
	t          *testing.T
	mountPoint string
	server     *harness.Process
	alsoLost   *harness.Process // with the machines; may be nil
	lastTick   int
	promised   int // the tick that the next recovery must have
}

func (d *database) newMountPoint() {
	dir := d.t.TempDir()
	must(d.t, os.Chmod(filepath.Dir(dir), 0o755)) // for PostgreSQL's user
	d.t.Cleanup(func() { exec.Command("umount", "-l", dir).Run() })
	d.mountPoint = dir
}

// mountOn starts the server of a machine, with a mount.
func (d *database) mountOn(m *machine) {
	d.newMountPoint()
	m.start("--mount", d.mountPoint)
}

func (d *database) command(program string, args ...string) *exec.Cmd {
	return postgresCommand(d.t, d.mountPoint+"/postgres", program, args...)
}

func (d *database) run(program string, args ...string) string {
	d.t.Helper()
	out, err := output(d.command(program, args...))
	must(d.t, err)
	return strings.TrimSpace(out)
}

func (d *database) sql(query string) string {
	d.t.Helper()
	return d.run("psql", "--no-align", "--tuples-only", "-c", query)
}

func (d *database) create() {
	run(d.t, "install", "-d", "-o", "nobody", "-m", "700", d.mountPoint+"/postgres")
	d.run("initdb", "--auth=trust", "--data-checksums", "--no-sync")
	d.start()
	d.run("pgbench", "--initialize", "--scale=2")
	d.sql("CREATE EXTENSION amcheck; CREATE TABLE ticks (n int PRIMARY KEY); INSERT INTO ticks VALUES (0)")
}

// start starts the server. Few buffers and frequent checkpoints make it overwrite its tables and recycle its log.
func (d *database) start() {
	d.server = harness.Start(d.t, d.command("postgres", "-c", "unix_socket_directories=", "-c", "shared_buffers=8MB", "-c", "checkpoint_timeout=30s"))
	must(d.t, d.server.Await(func() error { return d.command("pg_isready").Run() }))
}

// workUntilLoss runs pgbench behind the slow line, and then destroys the machines. It returns what status has last said about
// the loss of the machine; nil in a cluster.
func (d *database) workUntilLoss(provider *servers.Switch, l load, machines ...*machine) (f *api.SurvivalFailure) {
	t, m := d.t, machines[0]
	must(t, os.RemoveAll(d.mountPoint+"/film"))
	m.run("flush", "--copies")
	d.promised = d.lastTick
	slow, cut := servers.SlowLine(l.lineRate)
	defer provider.Set(slow)()
	run(t, "sh", "-c", `head -c "$0" /dev/urandom >"$1" && sync "$1"`, fmt.Sprint(l.film), d.mountPoint+"/film")
	bench := harness.Start(t, d.command("pgbench", "--no-vacuum", "--client=2", "--rate=100", "--time=3600"))
	var committed []time.Time // of the ticks after d.promised
	for began := time.Now(); ; time.Sleep(time.Second) {
		d.lastTick++
		d.sql(fmt.Sprintf("INSERT INTO ticks VALUES (%d)", d.lastTick))
		if committed = append(committed, time.Now()); time.Since(began) < l.work {
			continue
		}
		ticks := 0
		if f = lossOfMachine(m); f != nil && f.Verdict.CompleteAt != nil {
			ticks, _ = slices.BinarySearchFunc(committed, *f.Verdict.CompleteAt, time.Time.Compare)
		}
		if ticks > 0 || !l.untilMoved {
			d.promised += ticks
			break
		}
		if time.Since(began) > 15*time.Minute {
			t.Fatalf("the complete point does not move: %+v", f.Verdict)
		}
	}
	if bench.Exited() {
		t.Fatalf("pgbench has ended: %s", bench.Output())
	}

	cut()
	for _, m := range machines {
		must(t, m.server.Signal(syscall.SIGKILL)) // all at once
	}
	for _, m := range machines {
		m.destroy()
	}
	if d.alsoLost != nil {
		d.alsoLost.Kill()
	}
	_ = syscall.Unmount(d.mountPoint, syscall.MNT_FORCE) // it is busy, but PostgreSQL no longer waits for the next server
	bench.Kill()
	_ = d.server.Signal(syscall.SIGQUIT) // it may have ended by itself
	harness.Until(t, "PostgreSQL has ended", d.server.Exited)
	return f
}

// lossOfMachine returns what status says about it; nil in a cluster.
func lossOfMachine(m *machine) *api.SurvivalFailure {
	text, _ := m.try("status", "--json") // it exits with an error code for its problems
	var status api.Status
	must(m.t, json.Unmarshal([]byte(text), &status))
	if i := slices.IndexFunc(status.Survival.Failures, func(f api.SurvivalFailure) bool { return f.Kind == api.LossMachine }); i >= 0 {
		return &status.Survival.Failures[i]
	}
	return nil
}

// check starts the server after a recovery, and checks the database.
func (d *database) check() {
	d.start()
	d.run("pg_amcheck", "--heapallindexed", "--parent-check")
	if d.sql("SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT coalesce(sum(delta), 0) FROM pgbench_history)") != "t" {
		d.t.Fatal("the accounts do not match their history")
	}
	var last, count int
	_, err := fmt.Sscanf(d.sql("SELECT max(n), count(*) FROM ticks"), "%d|%d", &last, &count)
	must(d.t, err)
	d.t.Logf("tick %d of %d is back, and %d was promised", last, d.lastTick, d.promised)
	if last < d.promised || count != last+1 {
		d.t.Fatalf("the database has %d ticks up to %d, and status has promised tick %d", count, last, d.promised)
	}
	d.lastTick = last
}
