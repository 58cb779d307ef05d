package nbd

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

const diskSize = 8<<20 + 100 // no multiple of anything

// volumes are two, of which the first is the default.
type volumes struct{ main, other vfs.FS }

func (v volumes) Names() []string { return []string{"main", "other"} }

func (v volumes) Volume(name string) (vfs.FS, string, error) {
	switch name {
	case "", "main":
		return v.main, "main", nil
	case "other":
		return v.other, name, nil
	}
	return nil, "", fsapi.Errorf(fsapi.NotExist, "no volume %q", name)
}

// rig is a door on a socket, with the devices disk and other/disk.
type rig struct {
	*testing.T
	volumes
	door *Door
	log  *bytes.Buffer // to be read after Shutdown
	at   string
}

func newRig(t *testing.T, secure *tls.Config) *rig {
	t.Helper()
	return newRigOf(t, secure, model.New(model.Options{}))
}

// newRigOf is newRig with a default volume of the test's own.
func newRigOf(t *testing.T, secure *tls.Config, main vfs.FS) *rig {
	t.Helper()
	r := &rig{T: t, volumes: volumes{main, model.New(model.Options{})}, log: &bytes.Buffer{}}
	for _, fs := range []vfs.FS{r.main, r.other} {
		r.ok(Create(t.Context(), fs, "disk", diskSize, false))
	}
	r.door = New(Options{Volumes: r.volumes, Log: slog.New(slog.NewTextHandler(r.log, nil))})
	r.at = filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", r.at)
	r.ok(err)
	r.door.Serve(l, secure)
	t.Cleanup(func() {
		r.ok(r.door.Shutdown(context.Background()))
		if n := r.door.pool.Used(); n != 0 {
			t.Errorf("%d bytes of the pool were not given back", n)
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

// peer is a client.
type peer struct {
	*rig
	net.Conn
	structured bool
	cookie     uint64
}

// dial connects as a modern client.
func (r *rig) dial() *peer {
	r.Helper()
	return r.dialWith(nbd.FixedNewstyle | nbd.NoZeroes)
}

func (r *rig) dialWith(f nbd.HandshakeFlags) *peer {
	r.Helper()
	c, err := net.Dial("unix", r.at)
	r.ok(err)
	r.Cleanup(func() { c.Close() })
	p := &peer{rig: r, Conn: c}
	if _, err := nbd.ParseGreeting(p.read(nbd.GreetingSize)); err != nil {
		r.Fatal(err)
	}
	p.say(nbd.AppendClientFlags(nil, f))
	return p
}

func (p *peer) say(b []byte) {
	p.Helper()
	_, err := p.Write(b)
	p.ok(err)
}

func (p *peer) read(n int) []byte {
	p.Helper()
	b := make([]byte, n)
	if _, err := io.ReadFull(p, b); err != nil {
		p.Fatalf("read %d bytes: %v", n, err)
	}
	return b
}

// option sends one and collects the data of its replies before the last.
func (p *peer) option(o nbd.Option, data []byte) (last nbd.OptionReply, all [][]byte) {
	p.Helper()
	p.say(nbd.AppendOption(nil, o, data))
	for {
		to, rep, data, err := nbd.ReadReply(p)
		p.ok(err)
		if to != o {
			p.Fatalf("a reply to option %d, not %d", to, o)
		}
		if rep == nbd.RepAck || rep.IsError() {
			return rep, all
		}
		all = append(all, data)
	}
}

// must is option where it succeeds.
func (p *peer) must(o nbd.Option, data []byte) [][]byte {
	p.Helper()
	rep, all := p.option(o, data)
	if rep != nbd.RepAck {
		p.Fatalf("option %d: %#x", o, uint32(rep))
	}
	return all
}

// attach begins to use a device, with all that can be negotiated or nothing.
func (r *rig) attach(name string, structured bool) *peer {
	r.Helper()
	p := r.dial()
	if structured {
		p.must(nbd.OptStructuredReply, nil)
		p.must(nbd.OptSetMetaContext, (&nbd.MetaContexts{Name: name, Queries: []string{nbd.Allocation}}).Append(nil))
		p.structured = true
	}
	p.must(nbd.OptGo, (&nbd.Go{Name: name}).Append(nil))
	return p
}

// send begins a request.
func (p *peer) send(c nbd.Command, f nbd.CommandFlags, off, n int, data []byte) {
	p.Helper()
	p.cookie++
	r := nbd.Request{Flags: f, Command: c, Cookie: p.cookie, Offset: uint64(off), Length: uint32(n)}
	p.say(append(r.Append(nil), data...))
}

// result is what came back for a request.
type result struct {
	err    nbd.Errno
	data   []byte
	chunks int // of data and holes
	holes  int // bytes
	exts   []nbd.Extent
}

// do sends a request and reads its reply.
func (p *peer) do(c nbd.Command, f nbd.CommandFlags, off, n int, data []byte) result {
	p.Helper()
	p.send(c, f, off, n, data)
	return p.answer(c, off, n)
}

func (p *peer) answer(c nbd.Command, off, n int) (r result) {
	p.Helper()
	for {
		magic := p.read(4)
		if binary.BigEndian.Uint32(magic) == nbd.MagicSimple {
			cookie, e, err := nbd.ParseSimple(append(magic, p.read(nbd.SimpleSize-4)...))
			if err != nil || cookie != p.cookie || p.structured && c == nbd.CmdRead {
				p.Fatalf("a simple reply to %d, not %d: %v", cookie, p.cookie, err)
			}
			if r.err = e; e == 0 && c == nbd.CmdRead {
				r.data = p.read(n)
			}
			return r
		}
		h, err := nbd.ParseChunk(append(magic, p.read(nbd.ChunkSize-4)...))
		if err != nil || h.Cookie != p.cookie || !p.structured {
			p.Fatalf("a chunk for %d, not %d: %v", h.Cookie, p.cookie, err)
		}
		r.add(p, h, p.read(int(h.Length)), off, n)
		if h.Flags&nbd.ChunkDone != 0 {
			return r
		}
	}
}

// add takes a chunk.
func (r *result) add(p *peer, h nbd.Chunk, b []byte, off, n int) {
	p.Helper()
	if r.data == nil && (h.Type == nbd.ChunkData || h.Type == nbd.ChunkHole) {
		r.data = bytes.Repeat([]byte{0xee}, n)
	}
	var err error
	switch h.Type {
	case nbd.ChunkData:
		r.chunks++
		copy(r.data[int(binary.BigEndian.Uint64(b))-off:], b[8:])
	case nbd.ChunkHole:
		r.chunks++
		size := int(binary.BigEndian.Uint32(b[8:]))
		r.holes += size
		clear(r.data[int(binary.BigEndian.Uint64(b))-off:][:size])
	case nbd.ChunkBlockStatus:
		_, r.exts, err = nbd.ParseBlockStatus(b)
	case nbd.ChunkError:
		r.err, _, err = nbd.ParseError(b)
	case nbd.ChunkNone:
	default:
		p.Fatalf("a chunk of type %d", h.Type)
	}
	p.ok(err)
}

// ended checks that the server has closed the connection.
func (p *peer) ended() {
	p.Helper()
	if n, err := io.Copy(io.Discard, p); n > 0 {
		p.Errorf("%d bytes instead of the end of the connection (%v)", n, err)
	}
}
