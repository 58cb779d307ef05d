package groups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// session opens a volume as a mount on the node does.
func (r *rig) session(volume, dir string, predecessor fsapi.SessionID) *remote.FS {
	r.Helper()
	route, err := forward.NewVolumeDialer(r.Context(), r.data, volume)
	r.ok(err)
	fs, err := remote.Open(r.Context(), remote.Options{
		Dial:   func(ctx context.Context) (net.Conn, error) { return route.Dial(ctx, false) },
		Volume: volume, Host: "here", Dir: dir, Predecessor: predecessor, SinceBoot: host.Uptime,
	})
	r.ok(err)
	r.Cleanup(func() { _ = fs.Close(r.Context()) })
	return fs
}

func (r *rig) create(fs vfs.FS, name string) vfs.File {
	r.Helper()
	_, f, err := fs.Create(r.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o666}, vfs.OpenRead|vfs.OpenWrite)
	r.ok(err)
	return f
}

var wholeFile = vfs.Lock{Owner: vfs.LockOwner{Door: "test"}, Type: vfs.LockWrite, End: math.MaxInt64}

// TestMoveWaitsForLockHolder: a volume stays while a mount with a lock restarts, and then moves with that lock.
func TestMoveWaitsForLockHolder(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	r, ctx := newRig(t), t.Context()
	r.run("volume", "create", "v", "--group", "1")
	first := r.session("v", "/mnt", 0)
	r.ok(r.create(first, "f").SetLock(ctx, wholeFile, false))
	id, _ := first.Succession().Session()
	first.Succession().Expect()
	r.ok(first.Close(ctx))

	r.run("volume", "move", "v", "--group", "0", "--without-history")
	r.until("v", func(v volume) bool {
		return v.Moving != nil && strings.Contains(v.Moving.Waits, "here:/mnt has locks and does not answer")
	})
	next, again := r.session("v", "/mnt", id), wholeFile
	if again.Reclaim = true; !next.Succession().Pending() {
		t.Fatal("the lock was not kept")
	}
	r.ok(errors.Join(r.create(next, "f").SetLock(ctx, again, false), next.Succession().End(ctx)))
	if v := r.moved("v"); v.Group != 0 {
		t.Errorf("the volume is %+v", v)
	}
	if err := r.create(r.session("v", "/other", 0), "f").SetLock(ctx, wholeFile, false); !errors.Is(err, fsapi.WouldBlock) {
		t.Errorf("the lock of another: %v", err)
	}
}

// TestLockOutlastsBothServers: a WebDAV lock in a further group holds although that group's server and the first die together.
func TestLockOutlastsBothServers(t *testing.T) {
	harness.NightlyOnly(t)
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "1")
	f, token := r.create(r.session("v", "/mnt", 0), "f"), r.token()
	lock := func() int {
		const info = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`
		resp := r.request("LOCK", r.url("webdav")+"/@v/f", token, info)
		r.ok(resp.Body.Close())
		return resp.StatusCode
	}
	if status := lock(); status != http.StatusOK {
		t.Fatal("LOCK: ", status)
	}
	r.group.Kill()
	r.first.Kill()
	for _, start := range []func(){r.startGroup, r.startGroup, r.startFirst} {
		start()
		if err := f.SetLock(t.Context(), wholeFile, false); !errors.Is(err, fsapi.WouldBlock) {
			t.Fatalf("the lock of a mount: %v", err)
		}
	}
	if status := lock(); status != http.StatusLocked {
		t.Error("another LOCK: ", status)
	}
}

// TestSQLiteThroughTwoMounts: a database in WAL mode is refused at a second mount while it is in use at the first.
func TestSQLiteThroughTwoMounts(t *testing.T) {
	harness.NightlyOnly(t) // SQLite tries for ten seconds
	sqlite := harness.Tool(t, "sqlite3")
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "1")
	near, far := r.mounts("v")
	run := func(dir, sql string) (string, error) {
		out, err := exec.CommandContext(t.Context(), sqlite, filepath.Join(dir, "db"), sql).CombinedOutput()
		return strings.Join(strings.Fields(string(out)), " "), err
	}
	user := exec.CommandContext(t.Context(), sqlite, "-bail", filepath.Join(near, "db"))
	in, inErr := user.StdinPipe()
	out, outErr := user.StdoutPipe()
	r.ok(errors.Join(inErr, outErr, user.Start()))
	_, err := fmt.Fprintln(in, "pragma journal_mode=wal; create table t(x); insert into t values (1); select 'ready';")
	r.ok(err)
	for lines := bufio.NewScanner(out); lines.Scan() && lines.Text() != "ready"; {
	}
	if out, err := run(near, "insert into t values (2)"); err != nil {
		t.Errorf("a second user at the same mount: %s", out)
	}
	if out, err := run(far, "insert into t values (3)"); err == nil || !strings.Contains(out, "lock") {
		t.Errorf("a user at another mount: %q, %v", out, err)
	} else {
		t.Log(out)
	}
	r.ok(errors.Join(in.Close(), user.Wait()))
	if out, err := run(far, "insert into t values (4); select x from t; pragma integrity_check"); out != "1 2 4 ok" {
		t.Errorf("after the first has closed it: %q, %v", out, err)
	}
}
