package erasure

import (
	"context"
	"encoding/binary"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// BlobFunc reads from a single blob, under the same rules as ReadFunc.
type BlobFunc func(ctx context.Context, off int64, p []byte) error

// Identify reads the header of a blob of size bytes, and falls back to its trailer. This allows segments to be
// discovered from the drives alone. If both fail, it returns the header's error.
func Identify(ctx context.Context, size int64, read BlobFunc) (Header, error) {
	h, err := readHeader(ctx, 0, read, ParseHeader)
	if err != nil && size >= 2*HeaderSize {
		if t, terr := readHeader(ctx, size-HeaderSize, read, ParseTrailer); terr == nil {
			return t, nil
		}
	}
	return h, err
}

func readHeader(ctx context.Context, off int64, read BlobFunc, parse func([]byte) (Header, error)) (Header, error) {
	b := make([]byte, HeaderSize)
	if err := read(ctx, off, b); err != nil {
		return Header{}, err
	}
	return parse(b)
}

// Verify checks that a blob of size bytes is an intact copy of the shard want, without reading other shards. It
// returns one fault per bad region, and none for a healthy shard. It continues after corruption and read
// errors, so a bad sector is attributed to its block alone. It uses one shard's share of Config.Memory.
//
// It fails with fsapi.Invalid if want is invalid, with the read error if the blob is missing or neither its
// header nor its trailer is readable, and when ctx is done.
func (c *Coder) Verify(ctx context.Context, want Header, size int64, read BlobFunc) ([]Fault, error) {
	if err := want.Check(); err != nil {
		return nil, err
	}
	l, seed := want.Layout, want.seed()
	count := l.Blocks(want.Index)
	v := &verifier{want: want, size: size, read: read, sums: make([]uint32, count), good: make([]bool, count)}
	if err := v.checkFraming(ctx); err != nil {
		return nil, err
	}
	blocks := region{part: PartBlock, off: l.blockOffset(0), width: l.BlockSize + sumSize, count: count, perRead: c.stripRows(l)}
	v.walk(ctx, blocks, func(i int, b []byte) any {
		n := l.BlockLen(want.Index, i)
		v.sums[i] = checksum(seed, uint32(i), b[:n])
		if v.sums[i] != binary.LittleEndian.Uint32(b[n:]) {
			return "wrong checksum"
		}
		v.good[i] = true
		return nil
	})
	rows := max(c.stripRows(l)*l.BlockSize/l.tableRowSize(), 1)
	tableRows := region{part: PartTable, off: l.tableOffset(want.Index), width: l.tableRowSize(), count: l.Rows(), perRead: rows}
	v.walk(ctx, tableRows, func(i int, b []byte) any {
		t := newTable(l, 1)
		switch {
		case t.parse(b, seed, i) != nil:
			return "wrong checksum"
		case i < len(v.sums) && v.good[i] && *t.at(0, want.Index) != v.sums[i]:
			return "does not match the block's checksum"
		}
		return nil
	})
	return v.faults, contextError(ctx)
}

// verifier collects the faults of one blob.
type verifier struct {
	want   Header
	size   int64
	read   BlobFunc
	sums   []uint32 // of the blocks
	good   []bool   // blocks that verified
	faults []Fault
}

func (v *verifier) addFault(part Part, number int, kind fsapi.Kind, why any) {
	v.faults = append(v.faults, newFault(v.want, part, number, kind, why))
}

// checkFraming checks the size, header and trailer. It returns an error if the blob cannot be read at all.
func (v *verifier) checkFraming(ctx context.Context) error {
	if n := v.want.Layout.BlobSize(v.want.Index); v.size != n {
		v.addFault(PartBlob, 0, fsapi.Corrupt, fsapi.Errorf(fsapi.Corrupt, "it has %d bytes, want %d", v.size, n))
	}
	unread := 0
	for _, e := range []struct {
		part  Part
		off   int64
		parse func([]byte) (Header, error)
	}{{PartHeader, 0, ParseHeader}, {PartTrailer, v.want.Layout.BlobSize(v.want.Index) - HeaderSize, ParseTrailer}} {
		h, err := readHeader(ctx, e.off, v.readBounded, e.parse)
		if err == nil && h != v.want {
			err = fsapi.Errorf(fsapi.Corrupt, "it belongs to %s", shardName(h.Segment, h.Layout, h.Index))
		}
		if err == nil {
			continue
		}
		v.addFault(e.part, 0, fsapi.KindOf(err), err)
		if k := fsapi.KindOf(err); k != fsapi.Corrupt && k != fsapi.NotSupported {
			unread++
		}
		if unread == 2 || fsapi.KindOf(err) == fsapi.NotExist {
			return fsapi.Wrap(fsapi.KindOf(err), err, "read "+shardName(v.want.Segment, v.want.Layout, v.want.Index))
		}
	}
	return contextError(ctx)
}

// readBounded reads a range, or returns fsapi.Corrupt if the blob is too short to contain it.
func (v *verifier) readBounded(ctx context.Context, off int64, p []byte) error {
	if off+int64(len(p)) > v.size {
		return fsapi.Errorf(fsapi.Corrupt, "cut short: the blob ends at %d", v.size)
	}
	return v.read(ctx, off, p)
}

// region is an array of count blocks or table rows in a blob, read perRead at a time. The last may be short.
type region struct {
	part           Part
	off            int64
	width          int // bytes of an item
	count, perRead int
}

// walk calls check for each item of a region, and records each non-nil result as a fault.
func (v *verifier) walk(ctx context.Context, p region, check func(i int, b []byte) any) {
	end := v.want.Layout.tableOffset(v.want.Index) // of blocks
	if p.part == PartTable {
		end = v.want.Layout.BlobSize(v.want.Index) - HeaderSize
	}
	b := make([]byte, min(p.perRead, p.count)*p.width)
	items := func(first, n int) error {
		off := p.off + int64(first)*int64(p.width)
		b := b[:min(int64(n)*int64(p.width), end-off)]
		if err := v.readBounded(ctx, off, b); err != nil {
			return err
		}
		for i := range n {
			if why := check(first+i, b[i*p.width:min((i+1)*p.width, len(b))]); why != nil {
				v.addFault(p.part, first+i, fsapi.Corrupt, why)
			}
		}
		return nil
	}
	for first := 0; first < p.count && ctx.Err() == nil; first += p.perRead {
		n := min(p.perRead, p.count-first)
		if items(first, n) == nil {
			continue
		}
		for i := first; i < first+n && ctx.Err() == nil; i++ { // reread one by one to locate the error
			if err := items(i, 1); err != nil {
				v.addFault(p.part, i, fsapi.KindOf(err), err)
			}
		}
	}
}
