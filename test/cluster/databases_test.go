package cluster

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// inserter commits one row after another through a database's shell, which must end at the first error.
type inserter struct {
	name    string
	rows    atomic.Int64
	longest atomic.Int64 // nanoseconds that a row took
	stop    atomic.Bool
	ended   chan error
}

func newInserter(t *testing.T, shell *exec.Cmd, setup string) *inserter {
	w := &inserter{name: filepath.Base(shell.Path), ended: make(chan error, 1)}
	var complaints strings.Builder
	shell.Stderr = &complaints
	in, inErr := shell.StdinPipe()
	out, outErr := shell.StdoutPipe()
	if err := errors.Join(inErr, outErr, shell.Start()); err != nil {
		t.Fatal(err)
	}
	go func() {
		var wrong error
		_, _ = fmt.Fprintln(in, setup, "create table t (x text);") // a failure shows below
		for lines := bufio.NewScanner(out); wrong == nil && !w.stop.Load(); w.rows.Add(1) {
			began := time.Now()
			_, _ = fmt.Fprintln(in, "insert into t values ('row'); select 'rows ' || count(*) from t;")
			for lines.Scan() && !strings.HasPrefix(lines.Text(), "rows ") {
			}
			if want := "rows " + strconv.FormatInt(w.rows.Load()+1, 10); lines.Text() != want {
				wrong = fmt.Errorf("%q, want %q", lines.Text(), want)
			}
			w.longest.Store(max(w.longest.Load(), int64(time.Since(began))))
			time.Sleep(5 * time.Millisecond)
		}
		err := errors.Join(wrong, in.Close(), shell.Wait())
		if err != nil {
			err = fmt.Errorf("%w: %s", err, &complaints)
		}
		w.ended <- err
	}()
	return w
}

// more waits for further rows, and returns the longest pause since its last call.
func (w *inserter) more(n *network) time.Duration {
	n.t.Helper()
	to := w.rows.Load() + 50
	n.until(w.name+" goes on", func() string {
		if len(w.ended) > 0 {
			n.t.Fatalf("%s: %v", w.name, <-w.ended)
		}
		if rows := w.rows.Load(); rows < to {
			return fmt.Sprint(rows, " rows")
		}
		return ""
	})
	return time.Duration(w.longest.Swap(0)).Round(time.Millisecond)
}

// startPostgres runs a server with its data in a mount, and returns the command of a shell for it.
func (n *network) startPostgres(mount string) *exec.Cmd {
	n.t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	if len(found) == 0 {
		n.t.Skip("needs postgresql")
	}
	const nobody = 65534
	data, sockets := filepath.Join(mount, "postgres"), n.t.TempDir()
	if err := errors.Join(os.Mkdir(data, 0o700), os.Chown(data, nobody, nobody), os.Chmod(sockets, 0o777), os.Chmod(filepath.Dir(sockets), 0o711)); err != nil {
		n.t.Fatal(err)
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(n.t.Context(), filepath.Join(found[0], name), args...)
		cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		return cmd
	}
	if out, err := command("initdb", "--data-checksums", data).CombinedOutput(); err != nil {
		n.t.Fatalf("initdb: %v\n%s", err, out)
	}
	server := harness.Start(n.t, command("postgres", "-D", data, "-k", sockets, "-c", "listen_addresses="))
	if err := server.Await(func() error { return command("pg_isready", "-h", sockets).Run() }); err != nil {
		n.t.Fatal(err)
	}
	return command("psql", "-h", sockets, "-qAt", "-v", "ON_ERROR_STOP=1", "postgres")
}

// TestDatabasesOutliveNodes: PostgreSQL and SQLite write to a node's mount without an error while each node restarts in turn,
// as a follower and as the leader.
func TestDatabasesOutliveNodes(t *testing.T) {
	harness.FUSE(t)
	harness.NightlyOnly(t)
	sqlite := harness.Tool(t, "sqlite3")
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	host := all[1]
	host.stop()
	dir := host.ownMount("allow_other = true\n")
	host.start()
	n.awaitMount(dir)
	writers := []*inserter{
		newInserter(t, n.startPostgres(dir), ""),
		newInserter(t, exec.CommandContext(t.Context(), sqlite, "-bail", filepath.Join(dir, "sqlite")), "pragma journal_mode=wal;"),
	}
	report := func(what string) {
		for _, w := range writers {
			t.Logf("%s: %s paused for %v", what, w.name, w.more(n))
		}
	}
	report("without a restart")
	for round := range 4 {
		for _, m := range all {
			leader := n.voters(3, all...)
			if round%2 == 1 {
				leader = m
				m.moveLeader()
			}
			m.stop()
			m.start()
			report(fmt.Sprintf("%s restarts (leader %v, has the mount %v)", m.host, m == leader, m == host))
		}
	}
	for _, w := range writers {
		w.stop.Store(true)
		if err := <-w.ended; err != nil {
			t.Errorf("%s: %v", w.name, err)
		}
	}
}
