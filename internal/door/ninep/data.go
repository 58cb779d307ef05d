package ninep

import (
	"io"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// answer makes the first n bytes of data in the request's piece its reply.
func (r *request) answer(t ninep.Type, n int) {
	r.data = r.p.Buf[:ninep.DataHeaderSize+n]
	ninep.PutData(r.data, t, r.tag)
}

func (r *request) read(in *ninep.Tread) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if len(r.p.Buf) < ninep.DataHeaderSize || in.Offset > math.MaxInt64 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a read of %d bytes at %d", in.Count, in.Offset)
	}
	buf := r.p.Buf[ninep.DataHeaderSize:]
	n := 0
	switch {
	case p.open == nil:
		return nil, errNotOpen
	case p.open.file != nil:
		n, err = p.open.file.ReadAt(r, buf, int64(in.Offset))
	case p.open.value != nil:
		n, err = p.open.value.read(buf, in.Offset)
	default:
		return nil, fsapi.Errorf(fsapi.IsDir, "it is a directory")
	}
	if err != nil {
		return nil, err
	}
	r.answer(ninep.TypeRread, n)
	return nil, nil
}

func (r *request) readdir(in *ninep.Treaddir) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open == nil || p.open.dir == nil {
		return nil, errNotOpen
	}
	p.open.mu.Lock()
	defer p.open.mu.Unlock()
	b, full := r.p.Buf[:ninep.DataHeaderSize], false
	err = vfs.ResumeDir(r, p.open.dir, in.Offset, false, func(e fsapi.Dirent) bool {
		if p.ino == p.Root && e.Name == ".." { // nothing is above it
			e.Ino = p.ino
		}
		d := ninep.Dirent{
			Qid:    ninep.Qid{Type: qidType(e.Type), Path: e.Ino.Serial()},
			Offset: e.Cookie, Type: uint8(formats[e.Type] >> 12), Name: e.Name,
		}
		full = len(b)+d.Size() > len(r.p.Buf)
		if !full {
			b = d.Append(b)
		}
		return !full
	})
	if err == nil && full && len(b) == ninep.DataHeaderSize {
		err = fsapi.Errorf(fsapi.Invalid, "%d bytes have no room for an entry", in.Count)
	}
	if err != nil {
		return nil, err
	}
	r.answer(ninep.TypeRreaddir, len(b)-ninep.DataHeaderSize)
	return nil, nil
}

// write reads a Twrite and starts it. Its data has a place of its own from the first.
func (c *conn) write(h ninep.Header, rest int) error {
	var b [ninep.WriteHeaderSize]byte
	if rest < len(b) {
		return fsapi.Errorf(fsapi.Invalid, "a write of %d bytes altogether", h.Size)
	}
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return err
	}
	m, count, err := ninep.ParseWrite(b[:])
	if err != nil {
		return err
	}
	rest -= len(b)
	if uint64(count) != uint64(rest) {
		return fsapi.Errorf(fsapi.Invalid, "a write of %d bytes has %d", count, rest)
	}
	r, err := c.begin(h.Tag, &m)
	if err != nil {
		return err
	}
	if rest > 0 {
		r.p = c.window.Take(rest)
		m.Data = r.p.Buf
	}
	if _, err := io.ReadFull(c.in, m.Data); err != nil {
		r.free()
		return err
	}
	rest -= len(m.Data)
	if rest == 0 {
		c.start(r)
		return nil
	}
	return c.writeParts(r, &m, rest)
}

// writeParts carries out a write for which there is no room as a whole: each part before the next
// is read. Others have the memory, and this connection waits for them.
func (c *conn) writeParts(r *request, m *ninep.Twrite, rest int) error {
	done := uint32(0)
	for {
		_, err := r.write(m)
		done += uint32(len(m.Data))
		if err != nil || rest == 0 {
			r.finish(&ninep.Rwrite{Count: done}, err)
			_, derr := c.in.Discard(rest)
			return derr
		}
		m.Offset += uint64(len(m.Data))
		m.Data = r.p.Buf[:min(len(r.p.Buf), rest)]
		if _, err := io.ReadFull(c.in, m.Data); err != nil {
			r.free()
			return err
		}
		rest -= len(m.Data)
	}
}

func (r *request) write(in *ninep.Twrite) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if in.Offset > math.MaxInt64 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a write at %d", in.Offset)
	}
	n := 0
	switch {
	case p.open != nil && p.open.file != nil:
		n, err = p.open.file.WriteAt(r, in.Data, int64(in.Offset))
	case p.open != nil && p.open.value != nil:
		n, err = p.open.value.write(r, in.Data, in.Offset)
	default:
		err = errNotOpen
	}
	return &ninep.Rwrite{Count: uint32(n)}, err
}
