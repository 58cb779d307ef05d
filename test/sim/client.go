package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// saved is a file whose fsync has returned: it must be there, whatever happens.
type saved struct {
	dir  fsapi.Ino
	name string
	seed uint64
	size int
}

// content is what such a file holds.
func (s *saved) content() []byte {
	b := make([]byte, s.size+8)
	r := rand.New(rand.NewPCG(s.seed, uint64(s.size)))
	for i := 0; i < s.size; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], r.Uint64())
	}
	return b[:s.size]
}

// client is a machine that has the volume mounted, and somebody who works there.
type client struct {
	c    *cluster
	id   int
	site int
	r    *rand.Rand

	fs    *remote.FS
	dir   fsapi.Ino
	next  int
	saved []saved
	err   error       // that a call has returned
	cut   atomic.Bool // nobody else can hear it, or could a moment ago: its session may have ended
}

// crowd is all clients, with what they have seen.
type crowd struct {
	c       *cluster
	clients []*client

	mu      sync.Mutex
	calls   int           // operations that have ended; guarded by mu
	sum     time.Duration // that they took; guarded by mu
	worst   time.Duration // since it was last asked for; guarded by mu
	refused int           // operations of clients that were cut off and whose session has ended; guarded by mu
}

func (c *cluster) crowd() *crowd {
	w := &crowd{c: c}
	for i := range c.o.clients {
		w.clients = append(w.clients, &client{c: c, id: i, site: i % c.o.fleet.sites, r: rand.New(rand.NewPCG(c.o.seed, uint64(i)<<8|3))})
	}
	return w
}

// mount connects the client.
func (cl *client) mount(ctx context.Context) (err error) {
	start := time.Now()
	for {
		cl.fs, err = remote.Open(ctx, remote.Options{
			Dial:        func(ctx context.Context) (net.Conn, error) { return cl.c.dial(ctx, cl.site) },
			IdleTimeout: func() time.Duration { return 2500 * time.Millisecond }, // as `strake mount` where there are several servers
			Host:        fmt.Sprint("client", cl.id), Dir: "/mnt", SelectiveNotices: true, SinceBoot: func() time.Duration { return time.Hour + time.Since(start) },
		})
		if err == nil || ctx.Err() != nil {
			break
		}
		time.Sleep(time.Second) // somebody types it again
	}
	if err != nil || cl.dir != 0 {
		return err
	}
	a, err := cl.fs.Mknod(ctx, fsapi.Root, fsapi.RootIno, fmt.Sprint("c", cl.id), vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	cl.dir = a.Ino
	return err
}

// run works until ctx ends.
func (w *crowd) run(ctx context.Context, cl *client) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(cl.r.ExpFloat64() * float64(w.c.o.think))):
		}
		start := time.Now()
		err := cl.work(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, fsapi.Lost) && cl.cut.Load() {
			w.mu.Lock()
			w.refused++
			w.mu.Unlock()
			continue
		}
		if err != nil {
			cl.err = fmt.Errorf("client %d at %v: %w", cl.id, time.Since(w.c.begun), err)
			return
		}
		w.note(time.Since(start))
	}
}

func (w *crowd) note(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls++
	w.sum += took
	w.worst = max(w.worst, took)
}

// seen is what there was since it was last asked for.
func (w *crowd) seen() (calls, refused int, mean, worst time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	calls, refused, mean, worst = w.calls, w.refused, w.sum/time.Duration(max(w.calls, 1)), w.worst
	w.calls, w.refused, w.sum, w.worst = 0, 0, 0, 0
	return calls, refused, mean, worst
}

// work is one operation: a program saves a file, reads one, or looks at names.
func (cl *client) work(ctx context.Context) error {
	switch n := cl.r.IntN(10); {
	case n < 3 || len(cl.saved) == 0:
		return cl.save(ctx)
	case n < 5:
		return cl.replace(ctx, cl.r.IntN(len(cl.saved)))
	case n < 8:
		return cl.check(ctx, cl.fs, &cl.saved[cl.r.IntN(len(cl.saved))])
	default:
		s := &cl.saved[cl.r.IntN(len(cl.saved))]
		a, err := cl.fs.Lookup(ctx, fsapi.Root, s.dir, s.name)
		if err == nil && a.Size != int64(s.size) {
			err = fmt.Errorf("%s has %d bytes, not %d", s.name, a.Size, s.size)
		}
		return err
	}
}

// save writes a new file.
func (cl *client) save(ctx context.Context) error {
	s, err := cl.write(ctx)
	if err == nil {
		cl.saved = append(cl.saved, s)
	}
	return err
}

// replace saves a file as editors do: a new one takes the name of the old.
func (cl *client) replace(ctx context.Context, i int) error {
	old := cl.saved[i]
	s, err := cl.write(ctx)
	if err != nil {
		return err
	}
	if err = cl.fs.Rename(ctx, fsapi.Root, s.dir, s.name, old.dir, old.name, 0); err != nil {
		cl.saved = slices.Delete(cl.saved, i, i+1) // who knows which it is
		return err
	}
	s.name = old.name
	cl.saved[i] = s
	return nil
}

// write writes a file and has it made durable.
func (cl *client) write(ctx context.Context) (s saved, err error) {
	cl.next++
	s = saved{dir: cl.dir, name: fmt.Sprint("f", cl.next), seed: uint64(cl.id)<<32 | uint64(cl.next), size: 1 + cl.r.IntN(16<<10)}
	_, f, err := cl.fs.Create(ctx, fsapi.Root, cl.dir, s.name, vfs.NewNode{Mode: 0o644}, vfs.OpenRead|vfs.OpenWrite)
	if err != nil {
		return s, err
	}
	if _, err = f.WriteAt(ctx, s.content(), 0); err == nil {
		err = f.Sync(ctx, false)
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return s, err
}

// check reads a file that was saved.
func (cl *client) check(ctx context.Context, fs vfs.FS, s *saved) error {
	a, err := fs.Lookup(ctx, fsapi.Root, s.dir, s.name)
	if err != nil {
		return fmt.Errorf("%s of client %d was saved: %w", s.name, cl.id, err)
	}
	f, err := fs.Open(ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	got := make([]byte, s.size+1)
	n, err := f.ReadAt(ctx, got, 0)
	if err != nil {
		return err
	}
	if string(got[:n]) != string(s.content()) {
		return fmt.Errorf("%s of client %d has other content than was saved", s.name, cl.id)
	}
	return nil
}
