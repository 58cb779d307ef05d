package remote_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/test/harness"
)

// counted counts what a client sends.
type counted struct {
	net.Conn
	sent *atomic.Int64
}

func (c *counted) Write(p []byte) (int, error) {
	c.sent.Add(int64(len(p)))
	return c.Conn.Write(p)
}

// counting is a client, and how many bytes it has sent.
func (r *rig) counting() (*remote.FS, *atomic.Int64) {
	sent := &atomic.Int64{}
	return r.client(func(o *remote.Options) {
		dial := o.Dial
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			c, err := dial(ctx)
			return &counted{c, sent}, err
		}
	}), sent
}

// put makes a file, or replaces its bytes.
func put(t *testing.T, fs vfs.FS, name, text string) fsapi.Attr {
	t.Helper()
	_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw|vfs.OpenTrunc)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if _, err := f.WriteAt(t.Context(), []byte(text), 0); err != nil {
		t.Fatal(err)
	}
	a, err := f.Attr(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// read is the text of a file as open(2) and read(2) find it.
func read(t *testing.T, fs vfs.FS, name string) (string, error) {
	a, err := fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, name)
	if err != nil {
		return "", err
	}
	f, err := fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	p := make([]byte, 100)
	n, err := f.ReadAt(t.Context(), p, 0)
	return string(p[:n]), err
}

// TestKnownByHeart looks at files again and again. The server is asked once.
func TestKnownByHeart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		put(t, r.local, "f", "text")
		time.Sleep(2 * time.Second)
		fs, sent := r.counting()
		look := func() {
			t.Helper()
			if s, err := read(t, fs, "f"); s != "text" || err != nil {
				t.Fatalf("read %q, %v", s, err)
			}
			if _, err := fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "none"); fsapi.KindOf(err) != fsapi.NotExist {
				t.Fatalf("a name that is not there: %v", err)
			}
		}
		look()
		look() // its atime is another
		synctest.Wait()
		before := sent.Load()
		for range 1000 {
			look()
		}
		if n := sent.Load() - before; n != 0 {
			t.Errorf("asked again, with %d bytes", n)
		}
		time.Sleep(time.Hour)
		before = sent.Load()
		for range 1000 {
			look()
		}
		if n := sent.Load() - before; n == 0 || n > 200 {
			t.Errorf("after the end of the lease, asked with %d bytes", n)
		}
	})
}

// TestChangesAreSeenAtOnce has clients, and somebody at the server, change files and names that the others know by heart. Who hears that
// a change was made finds it, while connections break.
func TestChangesAreSeenAtOnce(t *testing.T) {
	harness.Slow(t)
	for _, breaks := range []bool{false, true} {
		t.Run(fmt.Sprintf("breaks=%v", breaks), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				all := []vfs.FS{r.settled(), r.client(nil), r.client(nil), r.client(nil)}
				names := []string{"a", "b", "c"}
				now := map[string]string{} // missing: there is none
				for n := range 600 {
					name := names[rand.IntN(len(names))]
					by := all[rand.IntN(len(all))]
					_, there := now[name]
					switch {
					case there && rand.IntN(3) == 0:
						if err := by.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, name); err != nil {
							t.Fatal(err)
						}
						delete(now, name)
					case there && rand.IntN(3) == 0:
						to := names[rand.IntN(len(names))]
						if err := by.Rename(t.Context(), fsapi.Root, fsapi.RootIno, name, fsapi.RootIno, to, 0); err != nil {
							t.Fatal(err)
						}
						text := now[name]
						delete(now, name)
						now[to] = text
					default:
						now[name] = fmt.Sprint("text ", n)
						put(t, by, name, now[name])
					}
					if breaks && n%7 == 0 {
						r.cut()
					}
					if n%50 == 0 {
						time.Sleep(time.Second) // nobody contests anything any more
					}
					var wg sync.WaitGroup
					for i, fs := range all {
						wg.Go(func() {
							for _, name := range names {
								want, there := now[name]
								got, err := read(t, fs, name)
								if got != want || there != (err == nil) || !there && fsapi.KindOf(err) != fsapi.NotExist {
									t.Errorf("after change %d, client %d reads %q of %s, %v: it is %q", n, i, got, name, err, want)
								}
							}
						})
					}
					if wg.Wait(); t.Failed() {
						return
					}
				}
			})
		})
	}
}

// TestSilentClientWithLease has a client fall silent that knows a file by heart. Who changes the file waits until the client
// believes nothing any more, and not again.
func TestSilentClientWithLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		fs := r.settled()
		put(t, fs, "f", "old")
		time.Sleep(2 * time.Second)
		cold := &ice{}
		silent := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				cold.wait()
				c, err := dial(ctx)
				return &frozen{Conn: c, ice: cold}, err
			}
		})
		if s, err := read(t, silent, "f"); s != "old" || err != nil {
			t.Fatal(s, err)
		}
		cold.freeze()
		start := time.Now()
		put(t, fs, "f", "new")
		took := time.Since(start)
		if took < session.CacheLeaseDuration/2 || took > 2*session.CacheLeaseDuration {
			t.Errorf("the first change took %v", took)
		}
		seen := make(chan string)
		go func() {
			s, _ := read(t, silent, "f")
			seen <- s
		}()
		start = time.Now()
		put(t, fs, "f", "newer")
		put(t, fs, "g", "")
		if took := time.Since(start); took > time.Millisecond {
			t.Errorf("later changes took %v", took)
		}
		time.Sleep(rpc.IdleTimeout)
		cold.melt()
		if s := <-seen; s != "newer" {
			t.Errorf("who was silent reads %q", s)
		}
	})
}

// TestBlockedKernel has two clients remove files of one directory at once. The kernel of one can drop a name only some
// time after its own call has returned. Neither call may wait for that, but the next mutation must.
func TestBlockedKernel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		other := r.settled()
		put(t, other, "a", "")
		put(t, other, "b", "")
		dropped := make(chan struct{})
		mount := r.client(func(o *remote.Options) {
			o.AwaitWatchers = func(ctx context.Context) error {
				select {
				case <-dropped:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
		})
		if _, err := read(t, mount, "a"); err != nil {
			t.Fatal(err)
		}
		var calls sync.WaitGroup
		unlink := func(fs vfs.FS, name string) {
			if err := fs.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, name); err != nil {
				t.Error(err)
			}
		}
		start := time.Now()
		calls.Go(func() { unlink(other, "a") })
		time.Sleep(time.Millisecond)
		unlink(mount, "b")
		calls.Wait()
		if took := time.Since(start); took > 50*time.Millisecond {
			t.Errorf("the calls waited %v for each other", took)
		}
		time.AfterFunc(200*time.Millisecond, func() { close(dropped) })
		put(t, other, "later", "")
		if !chans.IsClosed(dropped) {
			t.Error("a later mutation has returned, and the kernel still has the removed name")
		}
	})
}

// TestOpenFileOutlivesItsName removes files that a client has open, and of which the server does not know that.
func TestOpenFileOutlivesItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		fs, other := r.client(nil), r.client(nil)
		for n, remover := range []vfs.FS{fs, other, r.settled()} {
			for _, change := range []string{"", "write", "chmod"} {
				name := fmt.Sprint("f", n, change)
				a := put(t, remover, name, "first")
				time.Sleep(1100 * time.Millisecond)
				if _, err := read(t, fs, name); err != nil {
					t.Fatal(err)
				}
				f, err := fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
				r.ok(err)
				want, mode := "first", uint32(0o644)
				switch change {
				case "write":
					want = "second"
					put(t, remover, name, want)
				case "chmod":
					mode = 0o600
					_, err := remover.Setattr(t.Context(), fsapi.Root, a.Ino, vfs.SetAttr{Mode: &mode})
					r.ok(err)
				}
				named, err := r.local.Getattr(t.Context(), a.Ino)
				r.ok(err)
				r.ok(remover.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, name))
				p := make([]byte, 10)
				if m, err := f.ReadAt(t.Context(), p, 0); err != nil || string(p[:m]) != want {
					t.Errorf("%s: read %q, %v", name, p[:m], err)
				}
				if a, err := f.Attr(t.Context()); err != nil || a.Nlink != 0 || a.Mode != mode || a.Change <= named.Change {
					t.Errorf("%s: %d names, mode %#o, change %d after %d, %v", name, a.Nlink, a.Mode, a.Change, named.Change, err)
				}
				if _, err := f.Seek(t.Context(), 0, true); err != nil && remover == vfs.FS(fs) {
					t.Errorf("%s: seek: %v", name, err)
				}
				r.ok(f.Close())
			}
		}
	})
}

// TestLocksEndWithAnyFile closes a file that the server does not know to be open, after the same program locked it through another.
func TestLocksEndWithAnyFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		a := put(t, r.local, "f", "text")
		time.Sleep(2 * time.Second)
		first, second := r.client(nil), r.client(nil)
		open := func(fs vfs.FS, flags vfs.OpenFlags) vfs.File {
			f, err := fs.Open(t.Context(), fsapi.Root, a.Ino, flags)
			r.ok(err)
			return f
		}
		f, g := open(first, rw), open(second, rw)
		r.ok(f.SetLock(t.Context(), ranged(vfs.LockWrite, 2, 3), false))
		if _, err := read(t, first, "f"); err != nil {
			t.Fatal(err)
		}
		refused(t, g, whole(2, vfs.LockWrite))
		other := open(first, vfs.OpenRead)
		r.ok(other.Flush(t.Context(), whole(1, 0).Owner))
		r.ok(other.Close())
		r.ok(g.SetLock(t.Context(), whole(2, vfs.LockWrite), false))
		r.ok(f.Close())
		r.ok(g.Close())
	})
}

// TestCloseWhileAway closes a descriptor of a file that another thread uses, while the server is unreachable. execve(2) does so
// in each program that is started.
func TestCloseWhileAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		a := put(t, r.local, "f", "text")
		time.Sleep(2 * time.Second)
		fs := r.client(nil)
		if _, err := read(t, fs, "f"); err != nil {
			t.Fatal(err)
		}
		f, err := fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
		r.ok(err)
		r.stop()
		go func() { _, _ = f.Seek(t.Context(), 0, true) }() // the server must be asked
		synctest.Wait()
		begin := time.Now()
		r.ok(f.Flush(t.Context(), whole(1, 0).Owner))
		r.ok(f.Close())
		if took := time.Since(begin); took > 0 {
			t.Errorf("closing it took %v", took)
		}
		r.start()
	})
}

// TestOvertakenAnswer has a client list a directory. Before it gets the answer, it hears that the directory has another file. It finds
// that file.
func TestOvertakenAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, i, dialed := newRig(t), &ice{}, 0
		fs := r.client(func(o *remote.Options) {
			dial := o.Dial
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := dial(ctx)
				if dialed++; dialed == 2 { // for bulk data
					return &deaf{c, i}, err
				}
				return c, err
			}
		})
		d, err := fs.OpenDir(t.Context(), fsapi.Root, fsapi.RootIno)
		r.ok(err)
		i.freeze()
		listed := make(chan error)
		go func() { listed <- d.Read(t.Context(), 0, true, func(fsapi.Dirent) bool { return true }) }()
		synctest.Wait()
		put(t, r.settled(), "new", "text")
		i.melt()
		r.ok(<-listed)
		if s, err := read(t, fs, "new"); s != "text" || err != nil {
			t.Errorf("read %q, %v", s, err)
		}
		r.ok(d.Close())
	})
}

func TestDeletedFileLeavesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		put(t, r.local, "f", "text")
		time.Sleep(2 * time.Second)
		fs, _ := r.counting()
		if s, err := read(t, fs, "f"); s != "text" || err != nil || fs.CachedBytes() == 0 {
			t.Fatalf("read %q, %v, with %d bytes cached", s, err, fs.CachedBytes())
		}
		if err := fs.Unlink(t.Context(), fsapi.Root, fsapi.RootIno, "f"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n := fs.CachedBytes(); n != 0 {
			t.Errorf("%d bytes are still cached", n)
		}
	})
}
