package compound

import (
	"cmp"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// openFor is the file through which a stateid reads or writes an object. File.Put gives it back.
func openFor(c *compound, o *object, id nfs4.StateID, way nfs4.Share) (*fsal.File, error) {
	t, err := o.regular()
	if err == nil && way == nfs4.ShareWrite {
		err = c.change(t)
	}
	if err != nil {
		return nil, err
	}
	return c.turn.Client.File(&c.call, t, o.stateID(id), way)
}

func read(c *compound, a *nfs4.ReadArgs) error {
	f, err := openFor(c, &c.current, a.State, nfs4.ShareRead)
	if err != nil {
		return err
	}
	defer f.Put()
	// The data goes where it is sent from, behind a header that is written after it.
	at := len(c.r.Results)
	space := max(c.left()-nfs4.ReadHeader, 0) &^ 3 // XDR pads to 4 bytes
	count := min(int(min(a.Count, fsal.MaxTransfer)), space)
	if count == 0 && a.Count > 0 {
		return c.tooBig
	}
	start := at + nfs4.ReadHeader
	b := slices.Grow(c.r.Results, nfs4.ReadHeader+count+3)[:start+count]
	n, now, err := c.call.Read(c.current.Target, f, b[start:], a.Offset)
	if err != nil {
		return err
	}
	_ = xdr.AppendUint32(xdr.AppendBool(b[:at], a.Offset+uint64(n) >= uint64(now.Size)), uint32(n))
	c.r.Results = append(b[:start+n], 0, 0, 0)[:start+n+(-n&3)]
	return nil
}

func write(c *compound, a *nfs4.WriteArgs) error {
	f, err := openFor(c, &c.current, a.State, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	defer f.Put()
	verf, err := c.call.Write(f, a.Data, a.Offset, a.Stable != nfs4.Unstable)
	if err == nil {
		c.reply(&nfs4.WriteRes{Count: uint32(len(a.Data)), Committed: a.Stable, Verifier: verf})
	}
	return err
}

func commit(c *compound, a *nfs4.CommitArgs) error {
	t, err := c.current.regular()
	if err != nil {
		return err
	}
	if uint64(a.Count) > math.MaxUint64-a.Offset {
		return nfs4.ErrInval
	}
	if err := t.Writable(); err != nil {
		return err
	}
	if err := c.call.Commit(t); err != nil {
		return fsal.Stale(err)
	}
	c.reply(&nfs4.CommitRes{Verifier: c.s.o.Layer.Verifier()})
	return nil
}

func seek(c *compound, a *nfs4.SeekArgs) error {
	f, err := openFor(c, &c.current, a.State, nfs4.ShareRead)
	if err != nil {
		return err
	}
	defer f.Put()
	if a.What > nfs4.ContentHole {
		return nfs4.ErrUnionNotSupp
	}
	at, err := f.Seek(&c.call, offset(a.Offset), a.What == nfs4.ContentHole)
	f.Note(err)
	if err == nil {
		c.reply(&nfs4.SeekRes{EOF: a.What == nfs4.ContentHole && at >= c.current.Was.Size, Offset: uint64(at)})
	}
	return err
}

// offset makes a number that is too large for a file the largest there is, which every call refuses in its own way.
func offset(n uint64) int64 { return int64(min(n, math.MaxInt64)) }

// clientPage is the size of a page in the cache of most clients, in bytes.
const clientPage = 4096

// allocate reserves whole pages, as far as they lie in the file: a client sends a whole page when a program has written to a part.
func allocate(c *compound, a *nfs4.AllocateArgs) error {
	off, n := offset(a.Offset), offset(a.Length)
	if n == 0 {
		return nfs4.ErrInval
	}
	if n > fsapi.MaxFileSize-off {
		return nfs4.ErrFBig
	}
	start, end := off&^(clientPage-1), off+n
	return reshape(c, a.State, func(f *fsal.File) error {
		err := f.Allocate(&c.call, 0, start, end-start)
		if rest := min(-end&(clientPage-1), c.current.Was.Size-end); err == nil && rest > 0 {
			err = f.Allocate(&c.call, vfs.AllocKeepSize, end, rest) // the file may have been truncated meanwhile
		}
		return err
	})
}

func deallocate(c *compound, a *nfs4.DeallocateArgs) error {
	return reshape(c, a.State, func(f *fsal.File) error {
		return f.Allocate(&c.call, vfs.AllocPunch|vfs.AllocKeepSize, offset(a.Offset), offset(a.Length))
	})
}

// reshape changes the extents of the current file, durably.
func reshape(c *compound, id nfs4.StateID, change func(*fsal.File) error) error {
	f, err := openFor(c, &c.current, id, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	defer f.Put()
	_, err = c.call.Modify(f, true, func() error { return change(f) })
	return err
}

func clone(c *compound, a *nfs4.CloneArgs) error {
	_, _, err := share(c, a, true)
	return err
}

// copyFile is synchronous whatever the client asks for: sharing chunks takes little time.
func copyFile(c *compound, a *nfs4.CopyArgs) error {
	if len(a.Servers) > 0 {
		return nfs4.ErrNotSupp
	}
	n, verf, err := share(c, &a.CloneArgs, false)
	if err == nil {
		c.reply(&nfs4.CopyRes{Count: uint64(n), Committed: nfs4.FileSync, Verifier: verf, Consecutive: true, Synchronous: true})
	}
	return err
}

// maxCopy is the most bytes of one COPY; the client asks again for the rest.
const maxCopy = 4 << 30

// share lets a range of the current file refer to the chunks of the saved one, durably. Unless whole, it may do less than it is
// asked for.
func share(c *compound, a *nfs4.CloneArgs, whole bool) (done int64, verf uint64, err error) {
	from, err := openFor(c, &c.saved, a.From, nfs4.ShareRead)
	if err != nil {
		return 0, 0, err
	}
	defer from.Put()
	to, err := openFor(c, &c.current, a.To, nfs4.ShareWrite)
	if err != nil {
		return 0, 0, err
	}
	defer to.Put()
	if err := cmp.Or(c.saved.SameFS(c.current.Target), c.refresh(&c.saved)); err != nil {
		return 0, 0, err
	}
	rest, count := c.saved.Was.Size-offset(a.FromOffset), offset(a.Count)
	if rest < 0 || whole && count > rest {
		return 0, 0, nfs4.ErrInval
	}
	if count == 0 || count > rest {
		count = rest
	}
	if !whole {
		count = min(count, maxCopy)
	}
	c.changes++
	verf, err = c.call.Modify(to, true, func() error {
		for done < count {
			n, err := from.CopyRange(&c.call, offset(a.FromOffset)+done, to.File, offset(a.ToOffset)+done, count-done)
			from.Note(err)
			if err != nil || n == 0 { // 0: the source was truncated meanwhile
				return err
			}
			done += n
		}
		return nil
	})
	return done, verf, err
}
