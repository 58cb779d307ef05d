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

// openFor validates a stateid for reading or writing o, and returns the open file to use. The caller must
// call Unref on it.
func openFor(c *compound, o *object, id nfs4.StateID, access nfs4.Share) (*fsal.File, error) {
	t, err := o.regular()
	if err == nil && access == nfs4.ShareWrite {
		err = c.beginChange(t)
	}
	if err != nil {
		return nil, err
	}
	return c.slot.Client.File(&c.call, t, o.stateID(id), access)
}

func read(c *compound, a *nfs4.ReadArgs) error {
	f, err := openFor(c, &c.current, a.State, nfs4.ShareRead)
	if err != nil {
		return err
	}
	defer f.Unref()
	// To avoid a copy, read directly into the reply buffer, and fill in the eof flag and the length
	// afterwards.
	at := len(c.r.Results)
	space := max(c.replySpace()-nfs4.ReadHeader, 0) &^ 3 // XDR pads to 4 bytes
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
	defer f.Unref()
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
	defer f.Unref()
	if a.What > nfs4.ContentHole {
		return nfs4.ErrUnionNotSupp
	}
	at, err := f.Seek(&c.call, clampOffset(a.Offset), a.What == nfs4.ContentHole)
	f.RecordError(err)
	if err == nil {
		c.reply(&nfs4.SeekRes{EOF: a.What == nfs4.ContentHole && at >= c.current.Attrs.Size, Offset: uint64(at)})
	}
	return err
}

// clampOffset converts an offset or length to int64. Larger values become math.MaxInt64, which each vfs call
// rejects with its own error.
func clampOffset(n uint64) int64 { return int64(min(n, math.MaxInt64)) }

// clientPage is the largest page size of clients, in bytes. NFS does not reveal the real one: it is 4 KiB on x86,
// 16 KiB on a Raspberry Pi 5, and 64 KiB on some arm64 and POWER servers.
const clientPage = 64 << 10

// allocate implements ALLOCATE. It rounds the range out to whole pages, without growing the file any further,
// because a client writes back a whole page even if the application changed only part of it.
func allocate(c *compound, a *nfs4.AllocateArgs) error {
	off, n := clampOffset(a.Offset), clampOffset(a.Length)
	if n == 0 {
		return nfs4.ErrInval
	}
	if n > fsapi.MaxFileSize-off {
		return nfs4.ErrFBig
	}
	start, end := off&^(clientPage-1), off+n
	return changeExtents(c, a.State, func(f *fsal.File) error {
		err := f.Allocate(&c.call, 0, start, end-start)
		if rest := min(-end&(clientPage-1), c.current.Attrs.Size-end); err == nil && rest > 0 {
			err = f.Allocate(&c.call, vfs.AllocKeepSize, end, rest) // the file may have been truncated meanwhile
		}
		return err
	})
}

func deallocate(c *compound, a *nfs4.DeallocateArgs) error {
	return changeExtents(c, a.State, func(f *fsal.File) error {
		return f.Allocate(&c.call, vfs.AllocPunch|vfs.AllocKeepSize, clampOffset(a.Offset), clampOffset(a.Length))
	})
}

// changeExtents calls change on the current file and makes the result durable.
func changeExtents(c *compound, id nfs4.StateID, change func(*fsal.File) error) error {
	f, err := openFor(c, &c.current, id, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	defer f.Unref()
	_, err = c.call.Modify(f, true, func() error { return change(f) })
	return err
}

func clone(c *compound, a *nfs4.CloneArgs) error {
	_, _, err := cloneRange(c, a, true)
	return err
}

// copyFile implements intra-server COPY. It is always synchronous, because sharing chunks is fast.
func copyFile(c *compound, a *nfs4.CopyArgs) error {
	if len(a.Servers) > 0 {
		return nfs4.ErrNotSupp
	}
	n, verf, err := cloneRange(c, &a.CloneArgs, false)
	if err == nil {
		c.reply(&nfs4.CopyRes{Count: uint64(n), Committed: nfs4.FileSync, Verifier: verf, Consecutive: true, Synchronous: true})
	}
	return err
}

// maxCopy limits one COPY, in bytes. The client sends further requests for the rest.
const maxCopy = 4 << 30

// cloneRange makes a range of the current file share the chunks of the saved file, and syncs it. A count of 0
// means up to the end of the source. With exact (CLONE), a range beyond that end is an error. Otherwise
// (COPY), the range is cut to the source's size and to maxCopy.
func cloneRange(c *compound, a *nfs4.CloneArgs, exact bool) (done int64, verf uint64, err error) {
	from, err := openFor(c, &c.saved, a.From, nfs4.ShareRead)
	if err != nil {
		return 0, 0, err
	}
	defer from.Unref()
	to, err := openFor(c, &c.current, a.To, nfs4.ShareWrite)
	if err != nil {
		return 0, 0, err
	}
	defer to.Unref()
	if err := cmp.Or(c.saved.SameFS(c.current.Target), c.refresh(&c.saved)); err != nil {
		return 0, 0, err
	}
	rest, count := c.saved.Attrs.Size-clampOffset(a.FromOffset), clampOffset(a.Count)
	if rest < 0 || exact && count > rest {
		return 0, 0, nfs4.ErrInval
	}
	if count == 0 || count > rest {
		count = rest
	}
	if !exact {
		count = min(count, maxCopy)
	}
	c.attrEpoch++
	verf, err = c.call.Modify(to, true, func() error {
		for done < count {
			n, err := from.CopyRange(&c.call, clampOffset(a.FromOffset)+done, to.File, clampOffset(a.ToOffset)+done, count-done)
			from.RecordError(err)
			if err != nil || n == 0 { // 0: the source was truncated meanwhile
				return err
			}
			done += n
		}
		return nil
	})
	return done, verf, err
}
