package remote_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// TestLookahead: names that are resolved ahead are checked for their user, and are used once.
func TestLookahead(t *testing.T) {
	r := newRig(t)
	_, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/a"}, {Kind: vfs.OpMkdir, Path: "/a/closed", Mode: 0o700}, {Kind: vfs.OpPut, Path: "/a/closed/f"},
	})
	r.ok(err)
	fs, ahead := r.client(nil), new(vfs.Lookahead)
	ctx := vfs.WithLookahead(t.Context(), ahead)
	walk := func(announced, c *fsapi.Cred, names ...string) (dir fsapi.Ino, err error) {
		ahead.Begin(vfs.PathAhead{Cred: announced, Names: names})
		a, err := fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, names[0])
		for i := 1; i < len(names) && err == nil; i++ {
			dir = a.Ino
			a, err = fs.Lookup(ctx, c, dir, names[i])
		}
		return dir, err
	}
	user := &fsapi.Cred{Uid: 1000, Gid: 1000}
	for _, announced := range []*fsapi.Cred{fsapi.Root, user} {
		if _, err := walk(announced, user, "a", "closed", "f"); fsapi.KindOf(err) != fsapi.Access {
			t.Errorf("a name in a closed directory, announced for uid %d: %v", announced.Uid, err)
		}
	}
	dir, err := walk(user, user, "a", "closed")
	r.ok(err)
	if _, err := walk(&fsapi.Cred{}, fsapi.Root, "a", "closed", "f"); err != nil {
		t.Errorf("the same name for root: %v", err)
	}
	fs = r.client(nil) // it has nothing cached
	if _, err := walk(user, user, "a", "new"); fsapi.KindOf(err) != fsapi.NotExist {
		t.Errorf("a missing name: %v", err)
	}
	_, err = r.local.Mknod(t.Context(), fsapi.Root, dir, "new", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
	r.ok(err)
	if _, err := fs.Lookup(ctx, user, dir, "new"); err != nil {
		t.Errorf("the name after it was made: %v", err)
	}
}

// delayed is a connection on which nothing arrives while until is set and open. Like a socket, and unlike a
// net.Pipe, it lets the peer go on writing meanwhile.
type delayed struct {
	net.Conn
	until    *atomic.Pointer[chan struct{}]
	inFlight chan []byte // closed when the connection has ended
	unread   []byte
}

func newDelayed(c net.Conn, until *atomic.Pointer[chan struct{}]) *delayed {
	d := &delayed{Conn: c, until: until, inFlight: make(chan []byte, 64)}
	go func() {
		defer close(d.inFlight)
		for {
			p := make([]byte, 64<<10)
			n, err := c.Read(p)
			if err != nil {
				return
			}
			d.inFlight <- p[:n]
		}
	}()
	return d
}

func (d *delayed) Read(p []byte) (int, error) {
	if len(d.unread) == 0 {
		var open bool
		if d.unread, open = <-d.inFlight; !open {
			return 0, io.EOF
		}
	}
	if until := d.until.Load(); until != nil {
		<-*until
	}
	n := copy(p, d.unread)
	d.unread = d.unread[n:]
	return n, nil
}

// TestFirstReadOvertakesNotice: a file is replaced in place, and the notice of that is delayed. A read
// returns the bytes of the opened version, whose ETag S3 has sent.
func TestFirstReadOvertakesNotice(t *testing.T) {
	for name, size := range map[string]int{"opened at the server": 256 << 10, "opened from the cache": 100} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				replace := func(with byte) fsapi.Attr {
					attrs, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "/f", Data: bytes.Repeat([]byte{with}, size)}})
					r.ok(err)
					return attrs[0]
				}
				replace('a')
				time.Sleep(2 * time.Second)
				_, err := read(t, r.local, "f") // further reads leave its atime, and so the cached attributes, as they are
				r.ok(err)
				time.Sleep(time.Minute)
				var until atomic.Pointer[chan struct{}]
				var dialed atomic.Int64
				fs := r.client(func(o *remote.Options) {
					o.Dial = func(ctx context.Context) (net.Conn, error) {
						c, err := r.dial(ctx)
						if dialed.Add(1) == 1 { // for all but bulk data
							c = newDelayed(c, &until)
						}
						return c, err
					}
				})
				old, err := fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "f")
				r.ok(err)
				p := make([]byte, 256<<10)
				f, _, err := fs.OpenAndRead(t.Context(), fsapi.Root, old.Ino, p, 0)
				r.ok(err)

				arrive := make(chan struct{})
				until.Store(&arrive)
				replace('b')
				synctest.Wait() // so that two notices are in flight
				want := replace('c')
				if n, err := f.ReadAt(t.Context(), p, 0); err != nil || n != size || p[0] != 'a' {
					t.Errorf("read %d bytes of %q: %v", n, p[0], err)
				}
				time.AfterFunc(time.Millisecond, func() { close(arrive) })
				got, err := f.Attr(t.Context())
				r.ok(err)
				if got.ContentStamp() != old.ContentStamp() || want.ContentStamp() == old.ContentStamp() {
					t.Errorf("old bytes with the stamp %d: it was %d, and is %d", got.ContentStamp(), old.ContentStamp(), want.ContentStamp())
				}
				r.ok(f.Close())
			})
		})
	}
}
