package erasure

import "encoding/binary"

// table holds the cross-checksums for a range of rows: the checksum of every shard's block in each row, or 0
// for a block that is not stored. Each stored row has its own checksum, so damage costs only that row of that
// copy.
type table struct {
	l     Layout
	sums  []uint32 // [row*shards+shard]
	known []bool   // by row: parse has loaded it
}

// newTable returns an empty table with the given number of rows.
func newTable(l Layout, rows int) table {
	return table{l: l, sums: make([]uint32, rows*l.Shards()), known: make([]bool, rows)}
}

func (t *table) at(row, shard int) *uint32 { return &t.sums[row*t.l.Shards()+shard] }

// append appends the rows to b in the stored form of the shard with the given seed. They are numbered from
// first.
func (t *table) append(b []byte, seed uint32, first int) []byte {
	for r := range t.known {
		start := len(b)
		for i := range t.l.Shards() {
			b = binary.LittleEndian.AppendUint32(b, *t.at(r, i))
		}
		b = binary.LittleEndian.AppendUint32(b, checksum(seed, rowMark|uint32(first+r), b[start:]))
	}
	return b
}

// parse loads from b the intact rows that are not yet known, and returns the numbers of all corrupt rows.
func (t *table) parse(b []byte, seed uint32, first int) (bad []int) {
	width := t.l.tableRowSize()
	for r := range t.known {
		row := b[r*width : (r+1)*width]
		body := row[:width-sumSize]
		if checksum(seed, rowMark|uint32(first+r), body) != binary.LittleEndian.Uint32(row[len(body):]) {
			bad = append(bad, first+r)
			continue
		}
		if t.known[r] {
			continue
		}
		for i := range t.l.Shards() {
			*t.at(r, i) = binary.LittleEndian.Uint32(body[i*sumSize:])
		}
		t.known[r] = true
	}
	return bad
}

// tail returns the end of a shard's blob: the table, which must have all rows, and the trailer.
func (t *table) tail(h Header) []byte {
	b := make([]byte, 0, len(t.known)*t.l.tableRowSize()+HeaderSize)
	b = t.append(b, h.seed(), 0)
	n := len(b)
	b = b[:n+HeaderSize]
	h.PutTrailer(b[n:])
	return b
}
