package clients

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/vm"
)

// TestNFS4BesideOtherDoors: what a kernel holds by NFS version 4 stands against every other door, and ends with its lease.
func TestNFS4BesideOtherDoors(t *testing.T) {
	r := &rig{Net: vm.New(t), t: t, strake: harness.Program(t), data: filepath.Join(t.TempDir(), "data")}
	r.start(r.data, strings.Replace(configuration, "[nfs]\n", "[nfs]\nlease = \"10s\"\n", 1))
	agent, here := newAgent(t, r), descriptors{}
	r.run("mkdir", "/box")
	// Another minor version makes another client.
	m := r.Start(`set -e
modprobe -a 9p 9pnet_fd
mkdir -p /mnt/{4.2,4.1,3,9p}
for version in 4.2 4.1; do mount -t nfs -o vers=$version server:/box /mnt/$version; done
mount -t nfs -o vers=3,port=2049,mountport=2049,mountproto=tcp,nolock server:/box /mnt/3
mount -t 9p -o trans=tcp,privport,version=9p2000.L,aname=/box ` + vm.Server + ` /mnt/9p
` + agent.command)
	if !agent.await(m) {
		out, _ := m.Wait()
		t.Fatalf("the machine has ended:\n%s", out)
	}
	local, remote, unmount := r.mounts(here)
	defer unmount()
	local.dir, remote.dir = local.dir+"/box", remote.dir+"/box"
	var user api.UserCreated
	r.told(&user, "user", "create", "ann", "--policy", "readwrite")
	key := user.Key.ID + ":" + user.Key.Secret
	holder, dav := mount{"nfs4", "/mnt/4.2", agent}, mount{"webdav", "/box", web{r, "7422", []string{"-u", key}}}
	s3 := web{r, "7421", []string{"-u", key, "--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"}}
	for _, other := range []mount{
		local, remote, {"nfs3", "/mnt/3", agent}, {"nfs4", "/mnt/4.1", agent}, {"9p", "/mnt/9p", agent}, dav, {"s3", "/box", s3},
	} {
		t.Run("recall/"+other.name, func(t *testing.T) { r.recalls(t, holder, other) })
	}

	t.Run("WebDAV lock", func(t *testing.T) {
		name := r.delegated(t, holder, opOpen, "write")
		holder.must(t, name, opLock, "")
		if _, err := dav.do(request{Op: opLock, Path: dav.dir + "/" + name}); err == nil || !strings.Contains(err.Error(), "423") {
			t.Errorf("LOCK of a file that the holder of a delegation has locked: %v", err)
		}
		if locks := r.locksOf(name); !slices.Equal(locks, []string{"nfs4 write"}) {
			t.Errorf("the locks are %q", locks)
		}
	})
	t.Run("a lock that only the client knows", func(t *testing.T) {
		name := r.delegated(t, holder, opOpen, "write")
		holder.must(t, name, opLock, "")
		remote.must(t, name, opOpen, "")
		defer remote.must(t, name, opClose, "")
		if remote.must(t, name, opTryLock, "") != "refused" {
			t.Error("another gets it")
		}
	})
	t.Run("opened again", func(t *testing.T) { // a delegation would make the client trust what it has cached
		name, second := fileFor(t), mount{"nfs4", "/mnt/4.1", agent}
		second.must(t, name, opMake, "old") // and so gets no delegation, whose recall would rule out the next for a while
		holder.must(t, name, opOpen, "")
		holder.must(t, name, opRead, "")
		second.must(t, name, opOverwrite, "new")
		second.must(t, name, opClose, "")
		holder.must(t, name, opReadFile, "")
		holder.must(t, name, opLock, "")
		if got := holder.must(t, name, opRead, ""); got != "new" {
			t.Errorf("under the lock it reads %q", got)
		}
	})
	t.Run("waiting", func(t *testing.T) { waitForLock(t, holder, local) })
	t.Run("killed", func(t *testing.T) {
		name, delegated := fileFor(t)+".locked", r.delegated(t, holder, opOpen, "write")
		local.must(t, name, opCreate, "")
		local.must(t, name, opOpen, "")
		defer local.must(t, name, opClose, "")
		holder.must(t, name, opOpen, "")
		holder.must(t, name, opLock, "")
		m.Kill()
		begun := time.Now()
		harness.Until(t, "the lock ends", func() bool { return local.must(t, name, opTryLock, "") != "refused" })
		t.Logf("the lock ended after %v", time.Since(begun))
		local.must(t, delegated, opCreate, "free")
	})
}

// recalls is D18 for a client that has delegations, and so asks the server nothing.
func (r *rig) recalls(t *testing.T, holder, other mount) {
	reads := func(m mount, name, want string) {
		t.Helper()
		if got := m.must(t, name, opReadFile, ""); got != want {
			t.Errorf("%s reads %q, not %q", m.name, got, want)
		}
	}
	name := r.delegated(t, holder, opOpen, "write")
	holder.must(t, name, opOverwrite, "of the holder")
	holder.must(t, name, opClose, "") // it keeps the delegation
	begun := time.Now()
	reads(other, name, "of the holder")
	t.Logf("a write delegation came back after %v", time.Since(begun))
	if locks := r.locksOf(name); slices.Contains(locks, "nfs4 write"+api.LockDelegation) {
		t.Errorf("it was not recalled: %q", locks)
	}

	name = r.delegated(t, holder, opReadFile, "read")
	reads(other, name, "old")
	begun = time.Now()
	other.must(t, name, opCreate, "new")
	t.Logf("a read delegation came back after %v", time.Since(begun))
	reads(holder, name, "new")
}

// delegated makes a file, of which a mount gets a delegation by opening it.
func (r *rig) delegated(t *testing.T, m mount, open op, kind string) (name string) {
	t.Helper()
	name = strings.ReplaceAll(fileFor(t), " ", "_") + "." + kind
	m.must(t, name, opCreate, "old")
	m.must(t, name, open, "")
	if locks := r.locksOf(name); !slices.Equal(locks, []string{"nfs4 " + kind + api.LockDelegation}) {
		t.Fatalf("there is no %s delegation: %q", kind, locks)
	}
	return name
}

// locksOf are the doors, types and kinds of a file's locks, sorted.
func (r *rig) locksOf(name string) (locks []string) {
	var all api.Locks
	r.told(&all, "lock", "list")
	for _, l := range all.Locks {
		if filepath.Base(l.Path) == name {
			locks = append(locks, l.Door+" "+l.Type+l.Kind)
		}
	}
	slices.Sort(locks)
	return locks
}

// waitForLock: the server calls a client that waits. By itself, Linux asks again after 30 seconds.
func waitForLock(t *testing.T, waiter, other mount) {
	name := fileFor(t)
	other.must(t, name, opCreate, "")
	for _, m := range []mount{other, waiter} {
		m.must(t, name, opOpen, "")
		defer m.must(t, name, opClose, "")
	}
	other.must(t, name, opLock, "")
	got := make(chan error, 1)
	go func() {
		_, err := waiter.do(request{Op: opLock, Path: filepath.Join(waiter.dir, name)})
		got <- err
	}()
	select {
	case err := <-got:
		t.Fatalf("it does not wait: %v", err)
	case <-time.After(time.Second):
	}
	other.must(t, name, opUnlock, "")
	begun := time.Now()
	err := <-got
	took := time.Since(begun)
	if t.Logf("granted after %v", took); err != nil || took > 20*time.Second {
		t.Errorf("the wait ends after %v: %v", took, err)
	}
}

// web is a worker that asks a door of HTTP, at a port of the server's loopback interface.
type web struct {
	r    *rig
	port string
	auth []string // flags of curl
}

func (w web) do(q request) (string, error) {
	args := map[op][]string{
		opCreate: {"-X", "PUT", "--data-binary", q.Data},
		opLock:   {"-X", "LOCK", "--data-binary", `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`},
	}[q.Op]
	args = slices.Concat(args, w.auth, []string{"-sS", "--noproxy", "*", "--fail-with-body", "http://127.0.0.1:" + w.port + q.Path})
	out, err := w.r.Command("curl", args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return string(out), err
}

// run runs a command of the program at the server. Its output goes nowhere, as a mount's process would keep a pipe open.
func (r *rig) run(args ...string) {
	r.t.Helper()
	c := r.Command(r.strake, args...)
	c.Env, c.Stderr = append(os.Environ(), "STRAKE_DATA="+r.data), os.Stderr
	if err := c.Run(); err != nil {
		r.t.Fatalf("strake %v: %v", args, err)
	}
}

// told decodes what a command says as JSON.
func (r *rig) told(into any, args ...string) {
	r.t.Helper()
	out, err := r.Command(r.strake, append(args, "--json", "--data", r.data)...).Output()
	if err == nil {
		err = json.Unmarshal(out, into)
	}
	if err != nil {
		r.t.Fatalf("strake %v: %v", args, err)
	}
}
