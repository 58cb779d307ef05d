package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
)

// pgUser is whom PostgreSQL runs as: it refuses root.
const pgUser = "nobody"

// postgres is a PostgreSQL cluster on the mount. It listens on a socket only.
type postgres struct {
	bin  string // directory of the programs
	data string // of the cluster
	sock string // of its socket and log, not on the mount
	cred *syscall.Credential
}

// pgbench runs PostgreSQL's own benchmark with its defaults, so that each commit waits for the disk.
func pgbench(m *machine) (err error) {
	p, err := newPostgres(m)
	if err != nil {
		return err
	}
	if _, err := p.run(m.ctx, "initdb", "--auth=trust", "--no-sync"); err != nil {
		return fmt.Errorf("%w\nthe user %s must be able to reach %s", err, pgUser, p.data)
	}
	// Also after a start that failed half way: a server that stays keeps the mount busy.
	defer func() {
		_, stopErr := p.run(context.WithoutCancel(m.ctx), "pg_ctl", "-w", "-m", "immediate", "stop")
		err = errors.Join(err, stopErr)
	}()
	if _, err := p.run(m.ctx, "pg_ctl", "-w", "-l", p.sock+"/log", "-o", "-k "+p.sock+" -c listen_addresses=", "start"); err != nil {
		return err
	}
	load, err := timed(func() error {
		_, err := p.run(m.ctx, "pgbench", "-i", "-s", "10", "-q")
		return err
	})
	if err != nil {
		return err
	}
	m.value("pgbench-load", load)
	if _, err := p.run(m.ctx, "psql", "-c", "CHECKPOINT"); err != nil { // else the load is written back during the measure
		return err
	}
	before := m.spent()
	tps, err := p.transactions(m.ctx)
	m.value("pgbench", tps)
	m.value("gets-pgbench", m.spent().Gets-before.Gets)
	m.perOp("pgbench", before, tps*pgSeconds)
	return err
}

// newPostgres makes the directories of a cluster.
func newPostgres(m *machine) (*postgres, error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // Debian keeps them out of the PATH
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		return nil, errors.New("PostgreSQL is not installed: install it, or choose other groups with -only")
	}
	u, err := user.Lookup(pgUser)
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return nil, err
	}
	p := &postgres{bin: filepath.Dir(found[0]), data: m.path("postgres"), cred: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	if p.sock, err = os.MkdirTemp("", "strake-pg"); err != nil { // the path of a socket must be short
		return nil, err
	}
	m.beside = append(m.beside, func() error { return os.RemoveAll(p.sock) })
	return p, errors.Join(os.Chown(p.sock, uid, gid), os.Chmod(m.mnt(), 0o755), os.Mkdir(p.data, 0o700), os.Chown(p.data, uid, gid))
}

// run runs one of PostgreSQL's programs.
func (p *postgres) run(ctx context.Context, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(p.bin, name), args...)
	cmd.Dir = p.sock
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "PGDATA=" + p.data, "PGHOST=" + p.sock, "PGDATABASE=postgres"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: p.cred}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", name, err, out)
	}
	return out, nil
}

// pgSeconds is how long transactions are made.
const pgSeconds = 8

// transactions is how many pgbench makes in a second, with eight clients.
func (p *postgres) transactions(ctx context.Context) (float64, error) {
	out, err := p.run(ctx, "pgbench", "-c", "8", "-j", "2", "-T", strconv.Itoa(pgSeconds))
	if err != nil {
		return 0, err
	}
	tps := regexp.MustCompile(`(?m)^tps = ([0-9.]+)`).FindSubmatch(out)
	if tps == nil {
		return 0, fmt.Errorf("pgbench says %q", brief(out))
	}
	return strconv.ParseFloat(string(tps[1]), 64)
}
