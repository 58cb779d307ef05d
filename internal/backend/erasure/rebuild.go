package erasure

import (
	"context"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Rebuild regenerates the shards that have a non-nil writer in out, byte for byte as Encode wrote them. If a
// target shard is itself available, its intact blocks are copied and only the others are decoded. It reports
// the faults that it found even on success.
//
// Writers are called as in Encode, and errors are those of ReadAt and Encode. After an error, the output must
// be discarded.
func (r *Reader) Rebuild(ctx context.Context, out []io.Writer) (faults []Fault, err error) {
	if err := putHeaders(r.id, r.l, out); err != nil {
		return nil, err
	}
	var targets []int
	for i, w := range out {
		if w != nil {
			targets = append(targets, i)
		}
	}
	s := r.c.newStrip(r.rs, r.id, r.l, r.seeds)
	defer s.free()
	fullTable := newTable(r.l, r.l.Rows())
	from := *r // a private copy, because deprioritize modifies it
	for first, step := 0, r.c.stripRows(r.l); first < r.l.Rows(); first += step {
		s.reset(first, min(step, r.l.Rows()-first))
		if err := from.rebuildStrip(ctx, s, targets, out); err != nil {
			return s.faults, err
		}
		copy(fullTable.sums[first*r.l.Shards():], s.table.sums)
		from.deprioritize(s.faults)
	}
	return s.faults, putTails(r.id, &fullTable, out)
}

// rebuildStrip loads or decodes one strip of the target shards, and writes it.
func (r *Reader) rebuildStrip(ctx context.Context, s *strip, targets []int, out []io.Writer) error {
	if err := r.fill(ctx, s, targets, true); err != nil {
		return err
	}
	for _, i := range targets {
		for row := range s.l.span(i, s.first, s.rows).Blocks {
			s.putChecksum(i, row, *s.table.at(row, i))
		}
	}
	return s.write(out)
}

// deprioritize moves shards with read errors to the end of r.available and drops missing ones, so that a dead
// drive does not delay every strip. Corruption affects single blocks, and does not change the order.
func (r *Reader) deprioritize(faults []Fault) {
	const unreadable, missing = 1, 2
	cost := map[int]int{}
	for _, f := range faults {
		switch kind := fsapi.KindOf(f.Err); {
		case kind == fsapi.NotExist:
			cost[f.Shard] = missing
		case kind != fsapi.Corrupt:
			cost[f.Shard] = max(cost[f.Shard], unreadable)
		}
	}
	r.available = slices.DeleteFunc(slices.Clone(r.available), func(i int) bool { return cost[i] == missing })
	slices.SortStableFunc(r.available, func(a, b int) int { return cost[a] - cost[b] })
}
