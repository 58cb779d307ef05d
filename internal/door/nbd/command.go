package nbd

import (
	"errors"
	"io"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// trimUnit is the alignment of trims in bytes. A smaller trim frees no space and fragments stored chunks.
	trimUnit = 4096
	// zeroMin is the smallest CmdWriteZeroes, in bytes, that punches a hole. Smaller ranges are written as
	// data, which needs no separate transaction and compresses to almost nothing.
	zeroMin = 64 << 10
	// maxAllocate limits the bytes of one Allocate call. vfs blocks all other I/O on the file during the call,
	// and a kernel trims 4 GiB at once.
	maxAllocate = 32 << 20
	// maxExtents limits the extents in a block status reply. extentBytes is the memory needed to build one.
	maxExtents  = 1024
	extentBytes = 2*8*maxExtents + 64
)

// command describes how to validate and run one request type.
type command struct {
	flags   nbd.CommandFlags // allowed, besides FlagFUA, which is allowed everywhere
	writes  bool
	payload bool // the command transfers Length bytes and needs a buffer for them
	piece   int  // buffer size in bytes for a command without payload; 0 for none
	run     func(r *request, p *window.Piece)
}

// commands lists every command except CmdDisc, which ends the connection. CmdWrite has no run function, because
// request.write dispatches its payload while reading it.
var commands = map[nbd.Command]command{
	nbd.CmdRead:        {flags: nbd.FlagDF, payload: true, run: (*request).read},
	nbd.CmdWrite:       {writes: true, payload: true},
	nbd.CmdFlush:       {run: (*request).flush},
	nbd.CmdTrim:        {writes: true, run: changing((*request).trim)},
	nbd.CmdCache:       {payload: true, run: (*request).cache},
	nbd.CmdWriteZeroes: {flags: nbd.FlagNoHole | nbd.FlagFastZero, writes: true, run: changing((*request).writeZeroes)},
	nbd.CmdBlockStatus: {flags: nbd.FlagReqOne, piece: extentBytes, run: (*request).blockStatus},
}

// changing adapts a command that changes the device, and needs no buffer.
func changing(do func(r *request) error) func(*request, *window.Piece) {
	return func(r *request, _ *window.Piece) {
		err := do(r)
		if err == nil {
			err = r.finishChange()
		}
		r.reply(err)
	}
}

// finishChange ensures that a crash cannot lose a change unnoticed: it records that the device is unflushed, or syncs it.
func (r *request) finishChange() error {
	dev := r.s.dev
	if r.Flags&nbd.FlagFUA != 0 || dev.shared.Load() {
		return dev.attachment.sync()
	}
	if dev.attachment.noteWrite() != nil { // the volume is full, or its leader is of an earlier release
		return dev.attachment.sync()
	}
	if dev.shared.Load() { // a connection has just arrived at another node, and waits until the mark is cleared
		return dev.attachment.sync()
	}
	return nil
}

// flush makes all acknowledged writes durable. It first waits for the writes that arrived just before it. The
// protocol does not require that, but they would otherwise need a separate commit.
func (r *request) flush(*window.Piece) {
	r.after.Wait()
	r.s.dev.attachment.flush(r.failure, r.reply)
}

// write reads the payload of a CmdWrite in pieces, and has a worker write each while the next arrives. r.parts
// is incremented for the next piece before the current one starts, so it cannot reach zero early, and a
// truncated payload is never acknowledged.
func (r *request) write() error {
	if r.s.flushed {
		r.s.writes, r.s.flushed = new(sync.WaitGroup), false
	}
	writes := r.s.writes
	for at := int64(0); at < int64(r.Length); {
		p := r.s.window.Take(int(int64(r.Length) - at))
		if _, err := io.ReadFull(r.s.c.in, p.Buf); err != nil {
			r.s.window.Put(p)
			return err
		}
		off := r.off() + at
		at += int64(len(p.Buf))
		if at < int64(r.Length) {
			r.parts.Add(1)
		}
		writes.Add(1)
		r.s.do(func() {
			_, err := r.s.dev.file.WriteAt(r.s.c.ctx, p.Buf, off)
			writes.Done()
			r.s.window.Put(p)
			r.pieceDone(err)
		})
	}
	if r.Length == 0 {
		r.pieceDone(nil)
	}
	return nil
}

// pieceDone records the result of one piece of a write. The last piece to finish sends the reply.
func (r *request) pieceDone(err error) {
	if err != nil {
		r.fail(err)
	}
	if r.parts.Add(-1) > 0 {
		return
	}
	r.mu.Lock()
	err = r.err
	r.mu.Unlock()
	if err == nil {
		err = r.finishChange()
	}
	r.reply(err)
	r.s.window.Leave()
}

// trim punches a hole in the requested range, rounded inwards to trimUnit except at the end of the device.
func (r *request) trim() error {
	off := (r.off() + trimUnit - 1) / trimUnit * trimUnit
	end := r.end()
	if end != int64(r.s.size.Load()) {
		end = end / trimUnit * trimUnit
	}
	if off >= end {
		return nil
	}
	return r.allocate(vfs.AllocPunch, off, end)
}

// allocate applies mode to a range in steps of maxAllocate, so that other requests can run in between.
func (r *request) allocate(mode vfs.AllocMode, off, end int64) error {
	for off < end {
		n := min(end-off, maxAllocate-off%maxAllocate)
		if err := r.s.dev.file.Allocate(r.s.c.ctx, mode|vfs.AllocKeepSize, off, n); err != nil {
			return err
		}
		off += n
	}
	return nil
}

func (r *request) writeZeroes() error {
	switch {
	case r.Flags&nbd.FlagNoHole != 0:
		return r.allocate(vfs.AllocZero, r.off(), r.end())
	case r.Length < zeroMin && r.Flags&nbd.FlagFastZero == 0:
		_, err := r.s.dev.file.WriteAt(r.s.c.ctx, zeros[:r.Length], r.off())
		return err
	}
	return r.allocate(vfs.AllocPunch, r.off(), r.end())
}

// cache handles CmdCache by reading the range, which loads it into the read cache.
func (r *request) cache(p *window.Piece) {
	var err error
	for at := r.off(); at < r.end() && err == nil; at += int64(len(p.Buf)) {
		_, err = r.s.dev.file.ReadAt(r.s.c.ctx, p.Buf[:min(int64(len(p.Buf)), r.end()-at)], at)
	}
	r.reply(err)
}

// blockStatus handles CmdBlockStatus: it reports which parts of the range are holes.
func (r *request) blockStatus(p *window.Piece) {
	var exts []nbd.Extent
	err := fsapi.Errorf(fsapi.Invalid, "the client has not asked for %s of this device, or of no bytes", nbd.Allocation)
	if r.s.dev.status && r.Length > 0 {
		exts, err = r.extents()
	}
	if err != nil {
		r.reply(err)
		return
	}
	r.s.send(nbd.AppendBlockStatus(p.Buf[:0], r.Cookie, contextID, exts))
}

func (r *request) extents() (exts []nbd.Extent, err error) {
	limit := maxExtents
	if r.Flags&nbd.FlagReqOne != 0 {
		limit = 1
	}
	for at := r.off(); at < r.end() && len(exts) < limit; {
		next, flags, err := r.extent(at)
		if err != nil {
			return nil, err
		}
		next = min(next, r.end())
		exts = append(exts, nbd.Extent{Length: uint32(next - at), Flags: flags})
		at = next
	}
	return exts, nil
}

// extent returns the end and the base:allocation flags of the hole or data extent at the given offset.
func (r *request) extent(at int64) (end int64, flags uint32, err error) {
	f, ctx := r.s.dev.file, r.s.c.ctx
	const hole = nbd.StateHole | nbd.StateZero
	data, err := f.Seek(ctx, at, false)
	switch {
	case errors.Is(err, fsapi.NoDevice): // ENXIO: no data follows
		return r.end(), hole, nil
	case err != nil:
		return 0, 0, err
	case data > at:
		return data, hole, nil
	}
	end, err = f.Seek(ctx, at, true)
	return end, 0, err
}
