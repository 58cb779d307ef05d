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
	// trimUnit is what trims are rounded to: less gives no space back, and would cut
	// stored chunks up.
	trimUnit = 4096
	// zeroMin is from where on zeros are a hole. Fewer are written like other data,
	// which takes no transaction of its own, and no room once compressed.
	zeroMin = 64 << 10
	// allocateMost is how much of a disk one call changes. vfs lets nobody else use the file
	// meanwhile, and a kernel trims 4 GiB at once.
	allocateMost = 32 << 20
	// maxExtents is how many extents one answer tells of, and extentBytes what they take
	// in memory while it is made.
	maxExtents  = 1024
	extentBytes = 2*8*maxExtents + 64
)

// command is how requests of one type are served.
type command struct {
	flags   nbd.CommandFlags // allowed, besides FlagFUA, which is allowed everywhere
	writes  bool
	payload bool // it moves Length bytes, and has a piece for them
	piece   int  // bytes of the piece that it has otherwise; 0: none
	run     func(r *request, p *window.Piece)
}

// commands are all but CmdDisc, which ends a connection. A write has no run: its pieces
// begin while it is read.
var commands = map[nbd.Command]command{
	nbd.CmdRead:        {flags: nbd.FlagDF, payload: true, run: (*request).read},
	nbd.CmdWrite:       {writes: true, payload: true},
	nbd.CmdFlush:       {run: plain((*request).flush)},
	nbd.CmdTrim:        {writes: true, run: plain((*request).trim)},
	nbd.CmdCache:       {payload: true, run: (*request).cache},
	nbd.CmdWriteZeroes: {flags: nbd.FlagNoHole | nbd.FlagFastZero, writes: true, run: plain((*request).writeZeroes)},
	nbd.CmdBlockStatus: {flags: nbd.FlagReqOne, piece: extentBytes, run: (*request).blockStatus},
}

// plain runs what answers with success or an error only, and has no piece.
func plain(do func(r *request) error) func(*request, *window.Piece) {
	return func(r *request, _ *window.Piece) {
		err := do(r)
		if err == nil {
			err = r.durable()
		}
		r.answer(err)
	}
}

// durable does what FlagFUA asks for.
func (r *request) durable() error {
	if r.Flags&nbd.FlagFUA == 0 && (r.Command == nbd.CmdFlush || !r.s.dev.shared.Load()) {
		return nil
	}
	return r.flush()
}

// flush makes all writes durable. The protocol lets it overtake those that are unanswered, but they would then need a
// commit of their own.
func (r *request) flush() error {
	if r.after != nil {
		r.after.Wait()
	}
	return r.s.dev.file.Sync(r.s.c.ctx, true)
}

// write reads the data of a write piece by piece, and writes each while the next comes.
func (r *request) write() error {
	if r.s.flushed {
		r.s.writes, r.s.flushed = new(sync.WaitGroup), false
	}
	writes := r.s.writes
	for at := int64(0); at < int64(r.Length); {
		p := r.s.window.Take(int(int64(r.Length) - at))
		if _, err := io.ReadFull(r.s.c.in, p.Buf); err != nil {
			r.s.window.Give(p)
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
			r.s.window.Give(p)
			r.written(err)
		})
	}
	if r.Length == 0 {
		r.written(nil)
	}
	return nil
}

// written ends a piece. The last one answers.
func (r *request) written(err error) {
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
		err = r.durable()
	}
	r.answer(err)
	r.s.window.Leave()
}

// trim gives the space of whole units back.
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

// allocate changes a range in parts, between which other requests have their turn.
func (r *request) allocate(mode vfs.AllocMode, off, end int64) error {
	for off < end {
		n := min(end-off, allocateMost-off%allocateMost)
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

// cache reads the range, so that it is in memory.
func (r *request) cache(p *window.Piece) {
	var err error
	for at := r.off(); at < r.end() && err == nil; at += int64(len(p.Buf)) {
		_, err = r.s.dev.file.ReadAt(r.s.c.ctx, p.Buf[:min(int64(len(p.Buf)), r.end()-at)], at)
	}
	r.answer(err)
}

// blockStatus tells holes from data.
func (r *request) blockStatus(p *window.Piece) {
	var exts []nbd.Extent
	err := fsapi.Errorf(fsapi.Invalid, "the client has not asked for %s of this device, or of no bytes", nbd.Allocation)
	if r.s.dev.status && r.Length > 0 {
		exts, err = r.extents()
	}
	if err != nil {
		r.answer(err)
		return
	}
	r.s.send(nbd.AppendBlockStatus(p.Buf[:0], r.Cookie, contextID, exts))
}

func (r *request) extents() (exts []nbd.Extent, err error) {
	most := maxExtents
	if r.Flags&nbd.FlagReqOne != 0 {
		most = 1
	}
	for at := r.off(); at < r.end() && len(exts) < most; {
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

// extent is the end of the hole or data at a byte, and which it is.
func (r *request) extent(at int64) (end int64, flags uint32, err error) {
	f, ctx := r.s.dev.file, r.s.c.ctx
	const hole = nbd.StateHole | nbd.StateZero
	data, err := f.Seek(ctx, at, false)
	switch {
	case errors.Is(err, fsapi.NoDevice): // nothing follows
		return r.end(), hole, nil
	case err != nil:
		return 0, 0, err
	case data > at:
		return data, hole, nil
	}
	end, err = f.Seek(ctx, at, true)
	return end, 0, err
}
