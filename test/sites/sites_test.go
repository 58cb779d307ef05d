package sites

import (
	crand "crypto/rand"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/harness"
)

var (
	flagSeed = flag.Uint64("seed", 1, "seed of the first history")
	flagFor  = flag.Duration("for", 0, "how long to go on with further histories")
)

const volume = "photos"

// fewDoors is a configuration that leaves the usual ports to other servers of the machine.
const fewDoors = `
s3.listen = "off"
nfs.listen = "off"
webdav.listen = "off"
`

// pair is a source and its replica.
type pair struct {
	*testing.T
	bin  string
	a, b *server
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{T: t, bin: harness.Program(t)}
	p.a, p.b = p.server("a"), p.server("b")
	_, err := call[api.Volume](t.Context(), p.a, "POST", "/v1/admin/volumes", api.VolumeCreate{Name: volume})
	p.ok(err)
	p.follow(p.b, p.a, false)
	return p
}

func (p *pair) ok(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *pair) server(name string, args ...string) *server {
	p.Helper()
	dir := filepath.Join(p.TempDir(), name)
	p.ok(os.WriteFile(dir+".toml", []byte(fewDoors), 0o600))
	s := &server{bin: p.bin, dir: dir, args: append(args, "--config", dir+".toml")}
	p.ok(s.start(p.Context()))
	p.Cleanup(func() {
		if p.Failed() {
			p.Logf("%s:\n%s", name, s.output())
		}
		s.kill()
		_ = s.way.close()
	})
	return s
}

func (p *pair) follow(replica, source *server, exists bool) api.VolumeReplica {
	p.Helper()
	token, err := source.token()
	p.ok(err)
	r, err := call[api.VolumeReplica](p.Context(), replica, "POST", "/v1/admin/replicas", api.ReplicaCreate{
		Volume: volume, DemoteExisting: exists, Server: source.way.address(), Token: token, ReplicaName: filepath.Base(replica.dir),
	})
	p.ok(err)
	return r
}

func (p *pair) list(s *server) api.VolumeReplicas {
	p.Helper()
	l, err := call[api.VolumeReplicas](p.Context(), s, "GET", "/v1/admin/replicas", nil)
	p.ok(err)
	return l
}

// caughtUp waits until a replica has all that its source had at the call.
func (p *pair) caughtUp(s *server) {
	p.Helper()
	since := time.Now()
	p.until("catching up", func() error {
		passed := time.Since(since)
		l, err := call[api.VolumeReplicas](p.Context(), s, "GET", "/v1/admin/replicas", nil)
		for _, r := range l.Replicas {
			if r.LagSeconds != nil && time.Duration(*r.LagSeconds+1)*time.Second < passed {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%w: %+v", errBehind, l))
	})
}

// until waits for something that comes by itself.
func (p *pair) until(what string, fn func() error) {
	p.Helper()
	defer p.took(what)()
	harness.Eventually(p, what, fn)
}

// run gives a command that must succeed.
func (p *pair) run(s *server, args ...string) string {
	p.Helper()
	out, err := s.try(p.Context(), args...)
	p.ok(err)
	return out
}

// look is all that can be seen of the volume at a server, or of one of its snapshots.
func (p *pair) look(s *server, snapshot string) map[string]string {
	p.Helper()
	fs, err := s.mount(p.Context(), volume)
	p.ok(err)
	defer fs.Close(p.Context())
	return p.lookThrough(fs, snapshot)
}

// lookThrough is look by a mount that is there already.
func (p *pair) lookThrough(fs vfs.FS, snapshot string) map[string]string {
	p.Helper()
	defer p.took("looking")()
	root := "/"
	if snapshot != "" {
		root = "/.strake/snapshots/" + snapshot
	}
	all, err := Look(p.Context(), fs, root)
	p.ok(err)
	return all
}

func (p *pair) took(what string) func() {
	start := time.Now()
	return func() { p.Logf("%s: %v", what, time.Since(start)) }
}

func (p *pair) same(want, got map[string]string) {
	p.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		p.Fatalf("the sites differ (-source +replica):\n%s", diff)
	}
}

// work changes the volume at a server, with harm on the way.
func (p *pair) work(s *server, r *rand.Rand, steps int, harm func(step int)) {
	p.Helper()
	defer p.took(fmt.Sprint("steps ", steps))()
	fs, err := s.mount(p.Context(), volume)
	p.ok(err)
	w := &Worker{FS: fs, Rand: r}
	for i := range steps {
		p.ok(w.Step(p.Context()))
		if harm != nil {
			harm(i)
		}
	}
	p.ok(fs.Syncfs(p.Context()))
	p.ok(fs.Close(p.Context()))
}

// put writes a file that cannot be compressed.
func (p *pair) put(s *server, name string, mib int) {
	p.Helper()
	fs, err := s.mount(p.Context(), volume)
	p.ok(err)
	data := make([]byte, mib<<20)
	crand.Read(data)
	_, f, err := fs.Create(p.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	p.ok(err)
	_, err = f.WriteAt(p.Context(), data, 0)
	p.ok(errors.Join(err, f.Sync(p.Context(), false), f.Close(), fs.Close(p.Context())))
}

// level waits for a replica, and compares it with its source.
func (p *pair) level(source, replica *server) {
	p.Helper()
	p.caughtUp(replica)
	p.same(p.look(source, ""), p.look(replica, ""))
}

// TestLostSite changes a volume while connections are cut and both servers are killed, loses the source in the
// middle of it, promotes the replica, and lets the old source follow.
func TestLostSite(t *testing.T) {
	harness.Slow(t)
	until := time.Now().Add(*flagFor)
	for seed := *flagSeed; ; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { lostSite(t, seed) })
		if t.Failed() || !time.Now().Before(until) {
			return
		}
	}
}

func lostSite(t *testing.T, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 1))
	p := newPair(t)
	reader, err := p.b.mount(t.Context(), volume)
	p.ok(err)
	defer reader.Close(t.Context())
	p.lookThrough(reader, "") // so that it remembers what it must forget
	p.work(p.a, r, 400, func(step int) {
		switch {
		case step%40 == 39:
			p.a.way.cut()
		case step == 150:
			p.b.kill()
			p.ok(p.b.start(t.Context()))
		case step == 250: // the mount goes on with the next server
			p.a.kill()
			p.ok(p.a.start(t.Context()))
		}
	})
	p.caughtUp(p.b)
	p.same(p.look(p.a, ""), p.look(p.b, ""))
	p.same(p.look(p.a, ""), p.lookThrough(reader, ""))

	// The source is lost while more is on its way.
	p.work(p.a, r, 200, nil)
	time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
	p.a.kill()
	p.b.kill()
	p.ok(p.b.start(t.Context()))
	done, err := call[api.ReplicaPromoted](t.Context(), p.b, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume})
	p.ok(err)
	promoted := p.look(p.b, "")
	p.work(p.b, r, 100, nil)

	// The way back: the old source has what never arrived in a snapshot, and follows.
	p.ok(p.a.start(t.Context()))
	p.same(p.look(p.a, done.Snapshot), promoted)
	left := p.look(p.a, "")
	if back := p.follow(p.a, p.b, true); back.DivergedSnapshot != "" {
		p.same(left, p.look(p.a, back.DivergedSnapshot))
	} else {
		p.same(left, promoted)
	}
	p.caughtUp(p.a)
	p.same(p.look(p.b, ""), p.look(p.a, ""))

	// A planned switch loses nothing.
	p.work(p.b, r, 100, nil)
	last := p.look(p.b, "")
	_, err = call[api.ReplicaPromoted](t.Context(), p.a, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume, Switchover: true})
	p.ok(err)
	p.same(last, p.look(p.a, ""))
	p.work(p.a, r, 20, nil)
	for _, s := range []*server{p.a, p.b} {
		p.ok(s.stop())
		p.ok(s.fsck(t.Context()))
	}
}

// TestStandbyInBucket promotes a replica whose server owns nothing: another machine takes its store over from the
// bucket when both sites are lost.
func TestStandbyInBucket(t *testing.T) {
	harness.Slow(t)
	p := &pair{T: t, bin: harness.Program(t)}
	p.a = p.server("a")
	_, err := call[api.Volume](t.Context(), p.a, "POST", "/v1/admin/volumes", api.VolumeCreate{Name: volume})
	p.ok(err)
	bucket := "file://" + filepath.Join(t.TempDir(), "bucket")
	p.b = p.server("b", "--bucket", bucket)
	p.follow(p.b, p.a, false)
	p.work(p.a, rand.New(rand.NewPCG(*flagSeed, 2)), 200, nil)
	p.caughtUp(p.b)
	want := p.look(p.a, "")
	p.b.kill()
	p.a.kill()
	c := p.server("c", "--bucket", bucket, "--password-file", filepath.Join(p.b.dir, "password"))
	_, err = call[api.ReplicaPromoted](t.Context(), c, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume})
	p.ok(err)
	p.same(want, p.look(c, ""))
	p.work(c, rand.New(rand.NewPCG(*flagSeed, 3)), 20, nil)
}

// TestRefusals asks for replicas that cannot be: each answer comes at once.
func TestRefusals(t *testing.T) {
	p := newPair(t)
	token, err := p.b.token()
	p.ok(err)
	c := p.server("c")
	for name, x := range map[string]struct {
		req  api.ReplicaCreate
		want string
	}{
		"replica of a replica": {api.ReplicaCreate{Volume: volume, Server: p.b.way.address(), Token: token}, "itself a replica"},
		"wrong token":          {api.ReplicaCreate{Volume: volume, Server: p.a.way.address(), Token: token}, "does not know this token"},
		"no such volume":       {api.ReplicaCreate{Volume: "other", Server: p.b.way.address(), Token: token}, "no volume \"other\""},
		"it exists":            {api.ReplicaCreate{Volume: "main", Server: p.b.way.address(), Token: token}, "already"},
		"another volume":       {api.ReplicaCreate{Volume: "main", DemoteExisting: true, Server: p.b.way.address(), Token: token}, "was not made from"},
		"plain HTTP":           {api.ReplicaCreate{Volume: volume, Server: "https://" + p.b.way.address(), Token: token}, "does not speak HTTPS"},
		"nobody there":         {api.ReplicaCreate{Volume: volume, Server: "127.0.0.1:1", Token: token}, "no server answers"},
	} {
		_, err := call[api.VolumeReplica](t.Context(), c, "POST", "/v1/admin/replicas", x.req)
		if err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v, want one that says %q", name, err, x.want)
		}
	}
	if l := p.list(c); len(l.Replicas) > 0 {
		t.Errorf("what was refused left %+v", l.Replicas)
	}
}

// TestSourceRefuses promotes a replica whose source answers and does not know it any more: that is no lost site.
func TestSourceRefuses(t *testing.T) {
	harness.Slow(t)
	p := newPair(t)
	p.caughtUp(p.b)
	name := "pictures"
	_, err := call[api.Volume](t.Context(), p.a, "POST", "/v1/admin/volumes/set", api.VolumeSet{Name: volume, Rename: &name})
	p.ok(err)
	promote := func(anyway bool) error {
		_, err := call[api.ReplicaPromoted](t.Context(), p.b, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume, Switchover: anyway, Force: anyway})
		return err
	}
	if err := promote(false); err == nil || !strings.Contains(err.Error(), "--anyway") {
		t.Errorf("promoted beside a source that lives: %v", err)
	}
	p.ok(promote(true)) // although the switchover fails
}

// TestSourceBreaksOff promotes a replica whose source ends a connection, as a cluster does whose home moves: that is no
// lost site.
func TestSourceBreaksOff(t *testing.T) {
	harness.Slow(t)
	p := newPair(t)
	p.caughtUp(p.b)
	p.a.way.dropNext()
	if out, err := p.b.try(t.Context(), "replica", "promote", volume); err == nil || !strings.Contains(out, "--switch") {
		t.Errorf("promoted beside a source that lives: %s", out)
	}

	// Anyway does not cancel a switchover that is possible.
	p.put(p.a, "last", 1)
	_, err := call[api.ReplicaPromoted](t.Context(), p.b, "POST", "/v1/admin/replicas/promote", api.ReplicaPromote{Volume: volume, Switchover: true, Force: true})
	p.ok(err)
	p.same(p.look(p.a, ""), p.look(p.b, ""))
	p.run(p.a, "replica", "promote", volume) // it fails unless the source is frozen
}

// TestSourceHasNewAddress tells a replica where its source is now.
func TestSourceHasNewAddress(t *testing.T) {
	harness.Slow(t)
	p := newPair(t)
	p.ok(errors.Join(p.a.stop(), p.a.way.close()))
	p.a.way = nil
	p.ok(p.a.start(t.Context()))
	p.work(p.a, rand.New(rand.NewPCG(*flagSeed, 6)), 50, nil)
	_, err := p.b.try(t.Context(), "replica", "follow", volume, "--source", "main", "--from", p.a.way.address(), "--from-token", filepath.Join(p.a.dir, "token"))
	if err == nil {
		t.Fatal("the replica follows another volume")
	}
	p.follow(p.b, p.a, true)
	p.level(p.a, p.b)
}

// TestCopiesOnTheWayBack brings a file back to a site whose policy asks for two copies of it.
func TestCopiesOnTheWayBack(t *testing.T) {
	harness.Slow(t)
	for name, at := range map[string]string{"root": "/", "directory": "/dir"} {
		t.Run(name, func(t *testing.T) {
			p, disks := &pair{T: t, bin: harness.Program(t)}, t.TempDir()
			p.a, p.b = p.server("a", "--drive", filepath.Join(disks, "one"), "--drive", filepath.Join(disks, "two")), p.server("b")
			p.run(p.a, "volume", "create", volume)
			p.run(p.a, "mkdir", "--volume", volume, "/dir")
			p.run(p.a, "policy", "set", "--volume", volume, at, "copies=hot:2")
			p.follow(p.b, p.a, false)
			p.run(p.b, "replica", "promote", volume, "--switch")
			p.put(p.b, "file", 8)
			p.run(p.b, "mv", "--volume", volume, "/file", "/dir/file")
			p.follow(p.a, p.b, true)
			p.run(p.a, "replica", "promote", volume, "--switch")
			p.until("two copies", func() error {
				for _, disk := range []string{"one", "two"} {
					if segments, _ := filepath.Glob(filepath.Join(disks, disk, "seg", "*", "*")); len(segments) == 0 {
						return fmt.Errorf("drive %s has nothing", disk)
					}
				}
				return nil
			})
		})
	}
}
