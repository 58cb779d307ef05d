//go:build linux

package containers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

const rounds = 10

// PostgreSQL and SQLite see no error through restarts and an upgrade of the server, and lose no commit when it is killed.
// The pauses are only logged.
func TestDatabases(t *testing.T) {
	harness.NightlyOnly(t)
	r := newRig(t)
	writers := []*writer{r.postgres(), r.sqlite("wal"), r.sqlite("delete")}
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	defer stop()
	for _, w := range writers {
		writing.Go(func() { w.run(ctx) })
	}
	progress := func(event string) {
		for _, w := range writers {
			before, _ := w.results()
			harness.Eventually(t, w.name+" commits after "+event, func() error {
				if acked, errs := w.results(); len(acked) < len(before)+10 {
					return fmt.Errorf("errors: %q", errs)
				}
				return nil
			})
		}
		time.Sleep(rand.N(time.Second)) // so that events hit all phases of a commit
		for _, w := range writers {
			event += fmt.Sprintf("\t%s %v", w.name, w.pause())
		}
		t.Log("longest pause:", event)
	}
	progress("the start")

	for i := range rounds + 1 {
		event := "a restart"
		if i == rounds {
			event = "an upgrade"
			r.install()
		}
		r.must(r.server.Stop())
		r.must(r.server.Restart(r.serve()))
		progress(event)
	}
	for _, w := range writers {
		if _, errs := w.results(); len(errs) > 0 {
			t.Errorf("%s has seen errors: %q", w.name, errs)
		}
	}
	if log := r.postgresErrors(); log != nil {
		t.Errorf("PostgreSQL has logged errors: %q", log)
	}

	for range rounds {
		r.must(r.server.Restart(r.serve()))
		progress("a kill")
	}
	stop()
	writing.Wait()
	t.Logf("PostgreSQL has logged the errors %q", r.postgresErrors())

	// A new mount, since the kernel's pages could hide a loss.
	r.docker.run("stop", "postgres")
	r.interrupt()
	r.must(r.server.Restart(r.serve()))
	r.docker.run("start", "postgres")
	r.awaitPostgres()
	r.docker.run("exec", "postgres", r.pgBin+"/pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check", "postgres")
	for _, w := range writers {
		if w.name != "postgres" {
			if said := r.query(w, "PRAGMA integrity_check;"); said != "ok" {
				t.Errorf("%s is damaged: %s", w.name, said)
			}
		}
		stored := strings.Fields(r.query(w, "SELECT id FROM t;"))
		acked, errs := w.results()
		t.Logf("%s: %d commits, and the errors %q", w.name, len(acked), errs)
		if lost := slices.DeleteFunc(acked, func(id int) bool { return slices.Contains(stored, strconv.Itoa(id)) }); len(lost) > 0 {
			t.Errorf("%s has lost the commits %v", w.name, lost)
		}
	}
	r.docker.run("stop", "postgres")
}

// rig is a server with a mount, and Docker.
type rig struct {
	t                 *testing.T
	dir, built, pgBin string
	server            *harness.Process
	docker            *engine
}

func newRig(t *testing.T) *rig {
	t.Helper()
	harness.FUSE(t)
	harness.Tool(t, "/usr/bin/sqlite3")
	postgres, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // only a malformed pattern fails
	if len(postgres) == 0 {
		harness.Missing(t, "postgres")
	}
	dir, err := os.MkdirTemp("", "c")
	r := &rig{t: t, dir: dir, built: harness.Shipped(t), pgBin: filepath.Dir(postgres[0])}
	r.must(err)
	t.Cleanup(func() { r.must(os.RemoveAll(dir)) })
	r.docker = newEngine(t, dir)
	r.install()
	r.server = harness.Serve(t, r.serve())
	t.Cleanup(r.interrupt)
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// install replaces the program's file, as a package manager does.
func (r *rig) install() { r.must(exec.Command("install", r.built, r.dir+"/strake").Run()) }

func (r *rig) serve() *exec.Cmd {
	return exec.Command(r.dir+"/strake", "serve", "--data", r.dir+"/data", "--listen", "off", "--mount", r.dir+"/mnt")
}

// interrupt stops the server for good, which ends its mount.
func (r *rig) interrupt() {
	_ = r.server.Signal(os.Interrupt) // it may have failed to start
	harness.Until(r.t, "the server has exited", r.server.Exited)
}

// home makes a directory in the mount for a container's user.
func (r *rig) home(name string) string {
	dir := filepath.Join(r.dir, "mnt", name)
	r.must(os.Mkdir(dir, 0o700))
	r.must(os.Chown(dir, 1000, 1000))
	return dir
}

// size is that of a row. Some are too large for the log from which the next server repeats unsynced writes.
func size(id int) int {
	if id%50 == 0 {
		return 300 << 10
	}
	return rand.N(4 << 10)
}

// postgres starts a server with so few buffers that it always has unsynced writes.
func (r *rig) postgres() *writer {
	dir := r.home("postgres")
	r.docker.run(container(dir, "--rm", "host", r.pgBin+"/initdb", "--data-checksums", "--no-sync", "/data")...)
	r.must(exec.Command("sync", "-f", r.dir+"/mnt").Run())
	r.docker.run(container(dir, "--detach", "--name=postgres", "--restart=on-failure", "--stop-signal=INT", "--stop-timeout=120", "--env=PGHOST=/tmp", "host",
		r.pgBin+"/postgres", "-D", "/data", "-k", "/tmp", "--listen-addresses=", "--shared-buffers=512kB")...)
	r.awaitPostgres()
	return &writer{
		name: "postgres",
		client: func() *exec.Cmd {
			return r.docker.command("exec", "-i", "postgres", "sh", "-c", "exec "+r.pgBin+"/psql -qAt postgres 2>&1")
		},
		setup: "SET client_min_messages = warning; CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, n int, v text); ALTER TABLE t ALTER v SET STORAGE EXTERNAL;",
		commit: func(id int) string {
			sql := fmt.Sprintf("WITH old AS (UPDATE t SET n = n + 1 WHERE id = %d) INSERT INTO t VALUES (%d, 0, repeat(md5(random()::text), %d));", rand.N(id), id, size(id)/32)
			if id%100 == 0 {
				sql += " CHECKPOINT;"
			}
			return sql
		},
	}
}

func (r *rig) awaitPostgres() {
	harness.Eventually(r.t, "PostgreSQL is ready", func() error {
		return r.docker.command("exec", "postgres", r.pgBin+"/pg_isready", "-d", "postgres").Run()
	})
}

func (r *rig) postgresErrors() (lines []string) {
	for line := range strings.Lines(r.docker.run("logs", "postgres")) {
		isError := slices.ContainsFunc([]string{"WARNING:", "ERROR:", "FATAL:", "PANIC:", "could not"}, func(word string) bool { return strings.Contains(line, word) })
		if isError && !strings.Contains(line, "is starting up") { // pg_isready causes that
			lines = append(lines, line)
		}
	}
	return lines
}

func (r *rig) sqlite(journalMode string) *writer {
	dir := r.home(journalMode)
	return &writer{
		name: "sqlite-" + journalMode,
		client: func() *exec.Cmd {
			return r.docker.command(container(dir, "--rm", "-i", "host", "sh", "-c", "exec sqlite3 /data/db 2>&1")...)
		},
		setup: ".once /dev/null\nPRAGMA journal_mode = " + journalMode + ";\nPRAGMA synchronous = EXTRA; CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, n, v);",
		commit: func(id int) string {
			return fmt.Sprintf("BEGIN; UPDATE t SET n = n + 1 WHERE id = %d; INSERT INTO t VALUES (%d, 0, randomblob(%d)); COMMIT;", rand.N(id), id, size(id))
		},
	}
}

func (r *rig) query(w *writer, sql string) string {
	cmd := w.client()
	cmd.Stdin = strings.NewReader(sql)
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Errorf("%s: %s: %v, %s", w.name, sql, err, out)
	}
	return strings.TrimSpace(string(out))
}
