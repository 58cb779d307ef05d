package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// database is a running sqlite3 shell.
type database struct {
	*workload
	in  io.Writer
	out *bufio.Scanner
}

// openDatabase creates a database in a directory of its own.
func (t *turn) openDatabase(ctx context.Context, w *workload) (*database, error) {
	cmd := t.inNewDirectory(ctx, w.name, "sqlite3", "-bail", "db")
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := t.startClient(cmd); err != nil {
		return nil, err
	}
	db := &database{w, in, bufio.NewScanner(out)}
	return db, db.execute("pragma journal_mode=" + w.journalMode + "; pragma synchronous=extra; create table t(b)")
}

func (db *database) execute(sql string) error {
	fmt.Fprintln(db.in, sql+"; select 'done';")
	for db.out.Scan() {
		if db.out.Text() == "done" {
			return nil
		}
	}
	return fmt.Errorf("sqlite3 ended during %q", sql)
}

// commitInTurns has the databases commit one after the other, each at least once, and returns the seconds of each commit.
func commitInTurns(dbs []*database, duration time.Duration) ([][]float64, error) {
	const pause = 50 * time.Millisecond
	times := make([][]float64, len(dbs))
	for end := time.Now().Add(duration); times[0] == nil || time.Now().Before(end); {
		for i, db := range dbs {
			start := time.Now()
			if err := db.execute(fmt.Sprintf("insert into t values(randomblob(%d))", db.bytes)); err != nil {
				return nil, err
			}
			times[i] = append(times[i], time.Since(start).Seconds())
			time.Sleep(pause)
		}
	}
	return times, nil
}

// inNewDirectory returns a command that runs in a new directory of the mount. This process never touches the mount: it
// serves the slow disk below, and could not be killed while it waits for that.
func (t *turn) inNewDirectory(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", `mkdir "$0" && cd "$0" && exec "$@"`, t.dir + "/mnt/" + name}, args...)...)
	cmd.Stderr = os.Stderr
	return cmd
}
