package ninep

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// volumes are two, of which the first is the default.
type volumes struct{ main, other vfs.FS }

func (v volumes) Number(name string) (fsapi.VolumeID, error) {
	switch name {
	case "", "main":
		return 1, nil
	case "other":
		return 2, nil
	}
	return 0, fsapi.Errorf(fsapi.NotExist, "no volume %q", name)
}

func (v volumes) Numbered(id fsapi.VolumeID) (vfs.FS, error) {
	return map[fsapi.VolumeID]vfs.FS{1: v.main, 2: v.other}[id], nil
}

// rig is a door on a socket and on a port of this machine.
type rig struct {
	testing.TB
	volumes
	door *Door
	log  *bytes.Buffer // to be read after Shutdown
	unix string
	tcp  string
}

func newRig(t testing.TB, o Options) *rig {
	t.Helper()
	r := &rig{
		TB: t, volumes: volumes{model.New(model.Options{}), model.New(model.Options{})}, log: &bytes.Buffer{},
		unix: filepath.Join(t.TempDir(), "s"),
	}
	if given, ok := o.Volumes.(volumes); ok {
		r.volumes = given
	}
	o.Volumes, o.Log = r.volumes, slog.New(slog.NewTextHandler(r.log, nil))
	var err error
	r.door, err = New(o)
	r.ok(err)
	l, err := net.Listen("unix", r.unix)
	r.ok(err)
	r.door.Serve(l)
	l, err = net.Listen("tcp", "127.0.0.1:0")
	r.ok(err)
	r.tcp = l.Addr().String()
	r.door.Serve(l)
	t.Cleanup(func() {
		r.ok(r.door.Shutdown(context.Background()))
		if n := r.door.pool.Used(); n != 0 {
			t.Errorf("%d bytes of the pool were not given back", n)
		}
		if n := r.door.fids.Load(); n != 0 {
			t.Errorf("%d fids are left", n)
		}
	})
	return r
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// peer is a client. Its calls may run side by side.
type peer struct {
	*rig
	net.Conn
	msize uint32

	out sync.Mutex

	mu      sync.Mutex
	lastTag uint16
	lastFid uint32
	calls   map[uint16]*call
	err     error // why nothing comes any more
}

type call struct {
	reply ninep.Message
	done  chan error
}

// dial connects without a word.
func (r *rig) dial(network, at string) *peer {
	r.Helper()
	c, err := net.Dial(network, at)
	r.ok(err)
	r.Cleanup(func() { c.Close() })
	return &peer{rig: r, Conn: c, calls: map[uint16]*call{}}
}

// session is a client of this machine that has begun a session.
func (r *rig) session(msize uint32) *peer {
	r.Helper()
	return r.dial("unix", r.unix).begin(msize)
}

func (p *peer) begin(msize uint32) *peer {
	p.Helper()
	p.say(ninep.Append(nil, ninep.NoTag, &ninep.Tversion{Msize: msize, Version: ninep.Version}))
	var v ninep.Rversion
	p.ok(ninep.Parse(p.hear(ninep.TypeRversion, ninep.NoTag), &v))
	if v.Version != ninep.Version || v.Msize > msize {
		p.Fatalf("the server speaks %+v", v)
	}
	p.msize = v.Msize
	go p.listen()
	return p
}

func (p *peer) say(b []byte) {
	p.Helper()
	_, err := p.Write(b)
	p.ok(err)
}

// hear reads the body of a message, while nobody else listens.
func (p *peer) hear(t ninep.Type, tag uint16) []byte {
	p.Helper()
	h, b, err := p.next()
	if err != nil || h.Type != t || h.Tag != tag {
		p.Fatalf("a message of type %d for %d, not %d for %d (%v)", h.Type, h.Tag, t, tag, err)
	}
	return b
}

func (p *peer) next() (h ninep.Header, b []byte, err error) {
	b = make([]byte, ninep.HeaderSize)
	if _, err = io.ReadFull(p, b); err != nil {
		return h, nil, err
	}
	if h, err = ninep.ParseHeader(b); err != nil {
		return h, nil, err
	}
	b = make([]byte, h.Size-ninep.HeaderSize)
	_, err = io.ReadFull(p, b)
	return h, b, err
}

// listen hands replies to those who wait for them.
func (p *peer) listen() {
	for {
		h, b, err := p.next()
		p.mu.Lock()
		if err != nil {
			p.err = err
			for _, c := range p.calls {
				c.done <- err
			}
			p.calls = nil
			p.mu.Unlock()
			return
		}
		c := p.calls[h.Tag]
		delete(p.calls, h.Tag)
		p.mu.Unlock()
		switch {
		case c == nil:
			p.Errorf("a reply of type %d to the tag %d, which nobody has", h.Type, h.Tag)
		case h.Type == ninep.TypeRlerror:
			var e ninep.Rlerror
			c.done <- errors.Join(ninep.Parse(b, &e), e.Errno)
		case h.Type != c.reply.Type():
			c.done <- errors.New("a reply of another type")
		default:
			c.done <- ninep.Parse(b, c.reply)
		}
	}
}

// start sends a request.
func (p *peer) start(m, reply ninep.Message) (tag uint16, done chan error) {
	c := &call{reply: reply, done: make(chan error, 1)}
	p.mu.Lock()
	if p.err != nil {
		p.mu.Unlock()
		c.done <- p.err
		return 0, c.done
	}
	for p.calls[p.lastTag] != nil || p.lastTag == ninep.NoTag {
		p.lastTag++
	}
	tag = p.lastTag
	p.lastTag++
	p.calls[tag] = c
	p.mu.Unlock()
	p.out.Lock()
	defer p.out.Unlock()
	_, _ = p.Write(ninep.Append(nil, tag, m)) // the reader hears of it
	return tag, c.done
}

// do sends a request and waits. It flushes the request when ctx ends.
func (p *peer) do(ctx context.Context, m, reply ninep.Message) error {
	tag, done := p.start(m, reply)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	_, flushed := p.start(&ninep.Tflush{OldTag: tag}, &ninep.Rflush{})
	if err := <-flushed; err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	default:
		return errors.New("an Rflush came before the reply")
	}
}

// must is do where it succeeds.
func (p *peer) must(m, reply ninep.Message) {
	p.Helper()
	if err := p.do(context.Background(), m, reply); err != nil {
		p.Fatalf("%T: %v", m, err)
	}
}

// refused is do where it fails with an error.
func (p *peer) refused(want ninep.Errno, m, reply ninep.Message) {
	p.Helper()
	if err := p.do(context.Background(), m, reply); !errors.Is(err, want) {
		p.Fatalf("%+v: %v, want %v", m, err, want)
	}
}

// fid is a new number.
func (p *peer) fid() uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastFid++
	return p.lastFid
}

// attach is the fid of a directory for a user.
func (p *peer) attach(aname string, uid uint32) uint32 {
	p.Helper()
	n := p.fid()
	p.must(&ninep.Tattach{Fid: n, Afid: ninep.NoFid, Aname: aname, NUname: uid}, &ninep.Rattach{})
	return n
}

// walk is a new fid for a path from another.
func (p *peer) walk(from uint32, names ...string) uint32 {
	p.Helper()
	n := p.fid()
	var r ninep.Rwalk
	p.must(&ninep.Twalk{Fid: from, NewFid: n, Names: names}, &r)
	if len(r.Qids) != len(names) {
		p.Fatalf("%q: only %d were found", names, len(r.Qids))
	}
	return n
}

// create makes a file and is its fid, open for reading and writing.
func (p *peer) create(dir uint32, name string, mode uint32) uint32 {
	p.Helper()
	n := p.walk(dir)
	p.must(&ninep.Tlcreate{Fid: n, Name: name, Flags: ninep.OpenReadWrite, Mode: mode}, &ninep.Rlcreate{})
	return n
}

// open is a new fid for a file, open.
func (p *peer) open(dir uint32, flags ninep.OpenFlags, names ...string) uint32 {
	p.Helper()
	n := p.walk(dir, names...)
	p.must(&ninep.Tlopen{Fid: n, Flags: flags}, &ninep.Rlopen{})
	return n
}

// ended checks that the server closes the connection without another word.
func (p *peer) ended() {
	p.Helper()
	if n, err := io.Copy(io.Discard, p); n > 0 {
		p.Errorf("%d bytes instead of the end of the connection (%v)", n, err)
	}
}
