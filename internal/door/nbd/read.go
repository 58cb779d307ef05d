package nbd

import (
	"bytes"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// holeUnit is the granularity, in bytes, at which zeros are sent as hole chunks. Smaller runs cost more to
// split off than to send.
const holeUnit = 32 << 10

var zeros [zeroMin]byte

// read handles CmdRead. p is nil for a read of zero bytes.
func (r *request) read(p *window.Piece) {
	switch {
	case p == nil:
		r.reply(nil)
	case r.s.c.structured && r.Flags&nbd.FlagDF == 0:
		r.readChunks(p)
	default:
		r.readUnfragmented(p)
	}
}

// fill reads into p from the given offset. If the file has shrunk, bytes beyond its end read as zeros.
func (r *request) fill(p *window.Piece, at int64) ([]byte, error) {
	b := p.Buf[:min(int64(len(p.Buf)), r.end()-at)]
	n, err := r.s.dev.file.ReadAt(r.s.c.ctx, b, at)
	clear(b[n:])
	return b, err
}

// readChunks sends a structured reply, one piece at a time, with runs of zeros as hole chunks.
func (r *request) readChunks(p *window.Piece) {
	for at := r.off(); at < r.end(); {
		b, err := r.fill(p, at)
		if err != nil {
			r.reply(err)
			return
		}
		r.s.send(r.chunks(b, at, at+int64(len(b)) == r.end())...)
		at += int64(len(b))
	}
}

// chunks encodes b, which was read at the given offset, as data and hole chunks. If last is set, the final
// chunk ends the reply.
func (r *request) chunks(b []byte, at int64, last bool) (parts [][]byte) {
	for len(b) > 0 {
		n, zero := span(b, at)
		flags := uint16(0)
		if last && n == len(b) {
			flags = nbd.ChunkDone
		}
		if zero {
			parts = append(parts, nbd.AppendHole(nil, r.Cookie, flags, uint64(at), uint32(n)))
		} else {
			parts = append(parts, nbd.AppendData(make([]byte, 0, nbd.ChunkSize+8), r.Cookie, flags, uint64(at), uint32(n)), b[:n])
		}
		b, at = b[n:], at+int64(n)
	}
	return parts
}

// span returns the length of the leading run of b in which either all holeUnit blocks are zero or none is. at
// is the device offset of b, to which the blocks are aligned.
func span(b []byte, at int64) (n int, zero bool) {
	for n < len(b) {
		unit := min(len(b)-n, holeUnit-int((at+int64(n))%holeUnit))
		z := bytes.Equal(b[n:n+unit], zeros[:unit])
		if n > 0 && z != zero {
			return n, zero
		}
		n, zero = n+unit, z
	}
	return n, zero
}

// readUnfragmented sends the whole range in one message. Once the header is sent, an error can be reported only
// by disconnecting. A range larger than p is therefore read twice: to detect errors, and to send it.
func (r *request) readUnfragmented(p *window.Piece) {
	first, err := r.fill(p, r.off())
	if len(first) < int(r.Length) {
		for at := r.off() + int64(len(first)); at < r.end() && err == nil; at += int64(len(p.Buf)) {
			_, err = r.fill(p, at)
		}
		if err == nil {
			first, err = r.fill(p, r.off())
		}
	}
	if err != nil {
		r.reply(err)
		return
	}
	header := nbd.AppendSimple(nil, r.Cookie, 0)
	if r.s.c.structured {
		header = nbd.AppendData(nil, r.Cookie, nbd.ChunkDone, r.Offset, r.Length)
	}
	if len(first) == int(r.Length) {
		r.s.send(header, first)
		return
	}
	r.s.out.mu.Lock()
	defer r.s.out.mu.Unlock()
	r.s.out.writeLocked(header, first)
	for at := r.off() + int64(len(first)); at < r.end(); {
		b, err := r.fill(p, at)
		if err != nil {
			r.s.c.d.o.Log.Warn("nbd: a client was cut off in the middle of an answer",
				"device", r.s.c.deviceName(), "err", fsapi.Wrap(fsapi.KindOf(err), err, "read"))
			r.s.abort()
			return
		}
		r.s.out.writeLocked(b)
		at += int64(len(b))
	}
}
