package ninep

import (
	"io"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

// setDataReply turns the request's buffer, which holds n bytes of payload after the header, into its reply.
func (r *request) setDataReply(t ninep.Type, n int) {
	r.data = r.buffer.Buf[:ninep.DataHeaderSize+n]
	ninep.PutData(r.data, t, r.tag)
}

func (r *request) read(in *ninep.Tread) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if len(r.buffer.Buf) < ninep.DataHeaderSize || in.Offset > math.MaxInt64 {
		return nil, fsapi.Errorf(fsapi.Invalid, "invalid read of %d bytes at offset %d", in.Count, in.Offset)
	}
	buf := r.buffer.Buf[ninep.DataHeaderSize:]
	n := 0
	switch {
	case p.open == nil:
		return nil, errNotOpen
	case p.open.file != nil:
		n, err = p.open.file.ReadAt(r, buf, int64(in.Offset))
	case p.open.xattr != nil:
		n, err = p.open.xattr.read(buf, in.Offset)
	default:
		return nil, fsapi.Errorf(fsapi.IsDir, "Tread on a directory")
	}
	if err != nil {
		return nil, err
	}
	r.setDataReply(ninep.TypeRread, n)
	return nil, nil
}

func (r *request) readdir(in *ninep.Treaddir) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open == nil || p.open.dir == nil {
		return nil, errNotOpen
	}
	p.open.mu.Lock()
	defer p.open.mu.Unlock()
	b, full := r.buffer.Buf[:ninep.DataHeaderSize], false
	err = vfs.ResumeDir(r, p.open.dir, in.Offset, false, func(e fsapi.Dirent) bool {
		if p.ino == p.Root && e.Name == ".." { // do not reveal the parent of the attached directory
			e.Ino = p.ino
		}
		d := ninep.Dirent{
			Qid:    ninep.Qid{Type: qidType(e.Type), Path: e.Ino.Serial()},
			Offset: e.Cookie, Type: uint8(modeTypes[e.Type] >> 12), Name: e.Name,
		}
		full = len(b)+d.Size() > len(r.buffer.Buf)
		if !full {
			b = d.Append(b)
		}
		return !full
	})
	if err == nil && full && len(b) == ninep.DataHeaderSize {
		err = fsapi.Errorf(fsapi.Invalid, "a count of %d bytes is too small for a directory entry", in.Count)
	}
	if err != nil {
		return nil, err
	}
	r.setDataReply(ninep.TypeRreaddir, len(b)-ninep.DataHeaderSize)
	return nil, nil
}

// readTwrite reads a Twrite and starts it. To avoid a copy, the data goes directly into a buffer from the
// window.
func (c *conn) readTwrite(h ninep.Header, rest int) error {
	var b [ninep.WriteHeaderSize]byte
	if rest < len(b) {
		return fsapi.Errorf(fsapi.Invalid, "a Twrite of %d bytes is shorter than its header", h.Size)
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
		return fsapi.Errorf(fsapi.Invalid, "a Twrite with count %d carries %d bytes", count, rest)
	}
	r, err := c.newRequest(h.Tag, &m)
	if err != nil {
		return err
	}
	if rest > 0 {
		r.buffer = c.window.Take(rest)
		m.Data = r.buffer.Buf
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

// writeParts executes a Twrite that is larger than the available buffer. It alternates between reading and
// writing parts on the reading goroutine, so the connection's later requests wait.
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
		m.Data = r.buffer.Buf[:min(len(r.buffer.Buf), rest)]
		if _, err := io.ReadFull(c.in, m.Data); err != nil {
			r.free()
			return err
		}
		rest -= len(m.Data)
	}
}

func (r *request) write(in *ninep.Twrite) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if in.Offset > math.MaxInt64 {
		return nil, fsapi.Errorf(fsapi.Invalid, "invalid write offset %d", in.Offset)
	}
	n := 0
	switch {
	case p.open != nil && p.open.file != nil:
		n, err = p.open.file.WriteAt(r, in.Data, int64(in.Offset))
		p.open.written.Add(1)
	case p.open != nil && p.open.xattr != nil:
		n, err = p.open.xattr.write(r, in.Data, in.Offset)
	default:
		err = errNotOpen
	}
	return &ninep.Rwrite{Count: uint32(n)}, err
}
