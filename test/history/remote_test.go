package history

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/relay"
	"github.com/strakefs/strake/internal/vfs/relay/relaytest"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/stack"
)

// home is a store whose server is lost again and again, by power cuts and by restarts, while clients on other machines
// use it.
type home struct {
	testing.TB
	o     stack.Options
	s     *stack.Stack
	srv   *session.Server
	node  *relaytest.Node // by way of which some clients come
	r     *rand.Rand
	mu    sync.Mutex
	open  *session.Server // that takes connections; nil: none does; guarded by mu
	conns []net.Conn      // guarded by mu
	near  bool            // whether the last client came by way of node
	pool  *rpc.Pool       // of that way
}

func newHome(t testing.TB, seed uint64) *home {
	return &home{
		TB: t, o: stack.Options{FS: osfstest.NewMem(osfstest.MemOptions{}), Cipher: fsapi.CipherAES256GCM}, r: rand.New(rand.NewPCG(*flagSeed, seed)),
		node: relaytest.NewNode(), pool: rpc.NewPool(64 << 20),
	}
}

func (h *home) ok(err error) {
	h.Helper()
	if err != nil {
		h.Error(err)
	}
}

// start opens the store and serves it.
func (h *home) start() {
	h.Helper()
	o := h.o
	o.VFSOptions = func(v *local.Options) {
		there, err := v.Meta.Sessions(context.Background())
		h.ok(err)
		v.StartInGrace = len(there) > 0
		v.OnLockConflict = func(l vfs.LockOwner, ino fsapi.Ino) { h.srv.NoteLockContention(l, ino) }
		v.StoreStaged = func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, pieces []vfs.StagedRange) (*fsapi.StoredData, error) {
			return h.node.Store(h.s.Blob)(ctx, vol, c, pieces)
		}
	}
	var err error
	if h.s, err = stack.Open(o); err != nil {
		h.Fatal(err)
	}
	local, volume := h.s.Local, h.s.Volume
	h.srv, err = session.New(context.Background(), session.Options{
		Volume: func(string) (session.Volume, error) {
			return session.Volume{ID: volume, Name: stack.VolumeName, FS: local, Local: local}, nil
		},
		Records: h.s.Meta, Key: []byte("key"), OnGraceEnd: local.EndGrace, Staging: h.node,
	})
	if err != nil {
		h.Fatal(err)
	}
	h.srv.Begin()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open = h.srv
}

// silence lets nobody hear of the server any more.
func (h *home) silence() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open = nil
	h.breakLocked()
}

func (h *home) breakLocked() {
	for _, c := range h.conns {
		_ = c.Close()
	}
	h.conns = nil
}

// cut cuts the server's power. What was not durable may be lost.
func (h *home) cut(mode osfstest.CrashMode) {
	h.silence()
	disk := h.o.FS.(*osfstest.Mem).CrashClone(h.r, mode)
	h.srv.Close()
	_ = h.s.Close() // nobody sees what becomes of that disk
	h.o.FS = disk
	h.start()
}

// restart ends the server as SIGTERM does.
func (h *home) restart() {
	h.silence()
	h.srv.Close()
	h.ok(h.s.Close())
	h.start()
}

func (h *home) dial(context.Context) (net.Conn, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the server is away")
	}
	a, b := net.Pipe()
	srv := h.open
	go func() { _ = srv.Serve(b, session.Client{}) }()
	h.conns = append(h.conns, a)
	return a, nil
}

// dialNear connects by way of a machine that keeps what is written.
func (h *home) dialNear(context.Context) (net.Conn, error) {
	o := relay.Options{Pool: h.pool, Dial: h.dial, IdleTimeout: rpc.IdleTimeout, Staging: h.node.StagingBuffer, MinStagedWrite: 1}
	near, far := net.Pipe()
	go func() { _ = relay.Serve(context.Background(), far, o) }()
	return near, nil
}

// client connects a client, near or from elsewhere.
func (h *home) client(name string, dirLeases bool) *remote.FS {
	h.Helper()
	dial := h.dial
	if h.near = !h.near; h.near {
		dial = h.dialNear
	}
	fs, err := remote.Open(context.Background(), remote.Options{Dial: dial, Host: name, DirLeases: dirLeases, SinceBoot: func() time.Duration { return time.Hour + time.Since(began) }})
	if err != nil {
		h.Fatal(err)
	}
	return fs
}

// began is when this process did.
var began = time.Now()

// sharers is how many clients use the same files.
const sharers = 4

// TestRemoteShares has clients on other machines append to one log, and count in one file under a lock, while the
// server is lost again and again: each record is there once, and no count is lost.
func TestRemoteShares(t *testing.T) {
	rounds, lives := 120, 10
	if long() {
		rounds, lives = 4000, 400
	}
	h := newHome(t, 8)
	h.start()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var work sync.WaitGroup
	for i := range sharers {
		fs := h.client(fmt.Sprint("client", i), false)
		work.Go(func() {
			s := &sharer{ctx: ctx, fs: fs, name: fmt.Sprint(i)}
			for n := range rounds {
				if err := errors.Join(s.append(n), s.increment()); err != nil {
					t.Errorf("client %d, round %d: %v", i, n, err)
					break
				}
			}
			h.ok(s.close())
			h.ok(fs.Close(ctx))
		})
	}
	h.disturb(&work, lives)
	s := &sharer{ctx: ctx, fs: h.s.Local}
	log, err := s.read("log")
	h.ok(err)
	seen := map[string]int{}
	for l := range strings.Lines(log) {
		seen[l]++
	}
	for i := range sharers {
		for n := range rounds {
			if l := record(fmt.Sprint(i), n); seen[l] != 1 {
				t.Errorf("record %q is there %d times", l, seen[l])
			}
		}
	}
	if count, err := s.read("count"); err != nil || strings.TrimSpace(count) != fmt.Sprint(sharers*rounds) {
		t.Errorf("counted to %q, want %d (%v)", count, sharers*rounds, err)
	}
	h.end()
}

// sharer is a client that uses the same files as others.
type sharer struct {
	ctx        context.Context
	fs         vfs.FS
	name       string
	log, count vfs.File
}

func record(name string, n int) string { return fmt.Sprintf("client %s, record %d\n", name, n) }

func (s *sharer) open(f *vfs.File, name string, flags vfs.OpenFlags) (err error) {
	if *f == nil {
		_, *f, err = s.fs.Create(s.ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, flags)
	}
	return err
}

func (s *sharer) append(n int) error {
	if err := s.open(&s.log, "log", vfs.OpenWrite|vfs.OpenAppend); err != nil {
		return err
	}
	_, err := s.log.WriteAt(s.ctx, []byte(record(s.name, n)), 0)
	return err
}

// increment adds one to the number in a file, under a lock.
func (s *sharer) increment() error {
	if err := s.open(&s.count, "count", vfs.OpenRead|vfs.OpenWrite); err != nil {
		return err
	}
	l := vfs.Lock{Owner: vfs.LockOwner{Door: "test", Owner: 1}, Type: vfs.LockWrite, End: math.MaxInt64}
	if err := s.count.SetLock(s.ctx, l, true); err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	var p [16]byte
	n, err := s.count.ReadAt(s.ctx, p[:], 0)
	if err != nil {
		return err
	}
	was := 0
	if n > 0 {
		if _, err := fmt.Sscan(string(p[:n]), &was); err != nil {
			return fmt.Errorf("read %q: %w", p[:n], err)
		}
	}
	if _, err := s.count.WriteAt(s.ctx, fmt.Appendf(nil, "%16d", was+1), 0); err != nil {
		return err
	}
	l.Type = vfs.LockNone
	return s.count.SetLock(s.ctx, l, false)
}

func (s *sharer) read(name string) (string, error) {
	a, err := s.fs.Lookup(s.ctx, fsapi.Root, fsapi.RootIno, name)
	if err != nil {
		return "", err
	}
	f, err := s.fs.Open(s.ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		return "", err
	}
	p := make([]byte, a.Size)
	n, err := f.ReadAt(s.ctx, p, 0)
	return string(p[:n]), errors.Join(err, f.Close())
}

func (s *sharer) close() error { return errors.Join(s.log.Close(), s.count.Close()) }

// TestRemoteLosesNothing has clients on other machines work, each in a subtree of its own that it
// compares with a model, while the server loses its power, restarts and is cut off. Nobody notices.
func TestRemoteLosesNothing(t *testing.T) {
	harness.Slow(t)
	ops, lives := 1500, 12
	if long() {
		ops, lives = 20_000, 800
	}
	if *flagOps > 0 {
		ops = *flagOps
	}
	h := newHome(t, 7)
	h.start()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var work sync.WaitGroup
	for i := range clients {
		fs := h.client(fmt.Sprint("client", i), i >= clients/2)
		a, err := fs.Mknod(ctx, fsapi.Root, fsapi.RootIno, fmt.Sprint("client", i), vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
		if err != nil {
			t.Fatal(err)
		}
		w := newWorld(ctx, fs, a.Ino, fmt.Sprint("/client", i), h.s.Policy.Atime)
		w.crashes = true
		work.Go(func() {
			for n, o := range generate(*flagSeed*1000+uint64(i), ops, opRestart, opUpkeep) {
				if err := w.run(o); err != nil {
					t.Errorf("client %d, operation %d: %v\n%s", i, n, err, tail(w.trace, 30))
					break
				}
			}
			h.ok(w.closeAll())
			h.ok(fs.Close(ctx))
		})
	}
	h.disturb(&work, lives)
	h.s.CheckClean(t)
	h.end()
}

// TestRemoteSetuid has somebody write to a program that runs as another user. A power cut does not give the program that
// right back.
func TestRemoteSetuid(t *testing.T) {
	h := newHome(t, 9)
	h.start()
	ctx := t.Context()
	fs := h.client("client", false)
	a, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "program", vfs.NewNode{Mode: 0o4777}, vfs.OpenRead|vfs.OpenWrite)
	h.ok(err)
	h.ok(f.Close())
	f, err = fs.Open(ctx, &fsapi.Cred{Uid: 1000, Gid: 1000}, a.Ino, vfs.OpenWrite)
	h.ok(err)
	_, err = f.WriteAt(ctx, []byte("something else"), 0)
	h.ok(err)
	h.cut(osfstest.CrashLose)
	if a, err = f.Attr(ctx); err != nil || a.Size == 0 || a.Mode != 0o777 {
		t.Errorf("%d bytes of mode %#o, %v", a.Size, a.Mode, err)
	}
	h.ok(f.Close())
	h.ok(fs.Close(ctx))
	h.end()
}

// disturb ends connections and servers until the work is done.
func (h *home) disturb(work *sync.WaitGroup, lives int) {
	done := make(chan struct{})
	go func() { work.Wait(); close(done) }()
	for n := 0; ; n++ {
		select {
		case <-done:
			return
		case <-time.After(time.Duration(h.r.IntN(200)) * time.Millisecond):
		}
		switch {
		case n >= lives:
		case h.r.IntN(3) == 0:
			h.mu.Lock()
			h.breakLocked()
			h.mu.Unlock()
		case h.r.IntN(3) == 0:
			h.restart()
		default:
			h.cut(osfstest.AnyCrash(h.r))
		}
	}
}

func (h *home) end() {
	h.silence()
	h.srv.Close()
	h.ok(h.s.Close())
}
