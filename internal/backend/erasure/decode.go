package erasure

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// decoder holds the state of one Reader.fill. It reads as few shards as it can, and treats each block that is
// unreadable or fails a checksum as an erasure. Rows are independent codewords, so each may be decoded from a
// different set of K shards.
type decoder struct {
	r      *Reader
	s      *strip
	want   []int
	tried  []bool // by shard: a read has been attempted
	lo, hi int    // all rows that lack a wanted block are in [lo, hi)

	mu     sync.Mutex
	failed []int // shards for which a read of several blocks failed; guarded by mu
}

// fill loads all blocks of the wanted shards into s, and reconstructs those that cannot be read. If needTable
// is set, it loads the checksum table and checks the blocks against it even when nothing has to be
// reconstructed.
func (r *Reader) fill(ctx context.Context, s *strip, want []int, needTable bool) error {
	d := &decoder{r: r, s: s, want: want, tried: make([]bool, r.l.Shards()), hi: s.rows}

	// Read the wanted shards directly. For a healthy read that is all.
	d.load(ctx, slices.DeleteFunc(slices.Clone(want), func(i int) bool { return !slices.Contains(r.available, i) }))
	if !d.findErasures() && !needTable {
		return contextError(ctx)
	}

	// Read the checksum table, and other shards until each incomplete row has K blocks.
	if err := d.loadSurvivors(ctx); err != nil {
		return err
	}

	// Decode the erasures.
	if !d.findErasures() {
		return nil
	}
	s.zeros = make([]byte, r.l.BlockSize)
	// Allocate the output buffers now, because the workers would race to do so.
	for _, i := range want {
		s.shardBuf(i)
	}
	return s.c.runWorkers(s.rows, d.reconstruct)
}

// loadSurvivors loads the checksum table and further shards, until every incomplete row can be decoded. The
// first shards are read in parallel with the table, which saves a round trip.
func (d *decoder) loadSurvivors(ctx context.Context) error {
	first := d.nextShards()
	steps := []func() error{func() error { return d.loadTable(ctx) }, func() error { d.load(ctx, first); return nil }}
	if err := parallel(len(steps), func(i int) error { return steps[i]() }); err != nil {
		return err
	}
	for {
		d.crossCheck()
		if err := contextError(ctx); err != nil {
			return err
		}
		if !d.findErasures() || d.deficit() == 0 {
			return nil
		}
		next := d.nextShards()
		if len(next) == 0 && !d.retryByBlock(ctx) {
			return d.undecodable(d.decodableWith)
		}
		d.load(ctx, next)
	}
}

// load calls loadShard for the rows [lo, hi) of several shards in parallel.
func (d *decoder) load(ctx context.Context, shards []int) {
	for _, i := range shards {
		d.tried[i] = true
	}
	if len(shards) == 1 {
		d.loadShard(ctx, shards[0], d.lo, d.hi)
		return
	}
	var wg sync.WaitGroup
	for _, i := range shards {
		wg.Go(func() { d.loadShard(ctx, i, d.lo, d.hi) })
	}
	wg.Wait()
}

// loadShard reads and verifies a shard's blocks in the rows [lo, hi). It records failures as faults.
func (d *decoder) loadShard(ctx context.Context, shard, lo, hi int) {
	s := d.s
	span := s.l.span(shard, s.first+lo, hi-lo)
	if span.Blocks == 0 {
		return
	}
	p := s.shardBuf(shard)[lo*(s.l.BlockSize+sumSize):][:span.Len]
	err := d.r.read(ctx, shard, span.Off, p)
	if err == nil {
		s.verifyBlocks(shard, lo, lo+span.Blocks)
		return
	}
	part := PartBlob
	if span.Blocks == 1 {
		part = PartBlock
	}
	s.addFault(shard, part, span.First, fsapi.KindOf(err), err)
	d.mu.Lock()
	defer d.mu.Unlock()
	if span.Blocks > 1 && fsapi.KindOf(err) != fsapi.NotExist {
		d.failed = append(d.failed, shard)
	}
}

// retryByBlock rereads the failed shards one block at a time, because one bad sector fails a whole read whose
// other blocks may be needed. It reports whether there was anything to retry.
func (d *decoder) retryByBlock(ctx context.Context) bool {
	failed := d.failed
	d.failed = nil
	for _, shard := range failed {
		for row := d.lo; row < d.hi && ctx.Err() == nil; row++ {
			if !d.s.has(shard, row) {
				d.loadShard(ctx, shard, row, row+1)
			}
		}
	}
	return len(failed) > 0
}

// lacks reports whether a row lacks a wanted block.
func (d *decoder) lacks(row int) bool {
	return slices.ContainsFunc(d.want, func(i int) bool { return !d.s.has(i, row) })
}

// findErasures sets [lo, hi) to span the rows that lack a wanted block, and reports whether there are any.
func (d *decoder) findErasures() bool {
	lo, hi := d.s.rows, 0
	for row := range d.s.rows {
		if d.lacks(row) {
			lo, hi = min(lo, row), row+1
		}
	}
	d.lo, d.hi = lo, hi
	return lo < hi
}

// deficit returns the largest number of blocks by which an incomplete row falls short of K.
func (d *decoder) deficit() (n int) {
	for row := d.lo; row < d.hi; row++ {
		if !d.lacks(row) {
			continue
		}
		need := d.s.l.K
		for i := range d.s.l.Shards() {
			if d.s.has(i, row) {
				need--
			}
		}
		n = max(n, need)
	}
	return n
}

// nextShards returns up to deficit untried shards that store blocks in [lo, hi), in order of preference.
func (d *decoder) nextShards() (shards []int) {
	need := d.deficit()
	for _, i := range d.r.available {
		if len(shards) < need && !d.tried[i] && d.s.l.span(i, d.s.first+d.lo, d.hi-d.lo).Blocks > 0 {
			shards = append(shards, i)
		}
	}
	return shards
}

// loadTable loads the strip's rows of the checksum table. Every shard has a copy, so it takes each row from the
// first shard in which it is intact, and tries shards with known faults last.
func (d *decoder) loadTable(ctx context.Context) error {
	s, order := d.s, slices.Clone(d.r.available)
	slices.SortStableFunc(order, func(a, b int) int { return d.faultRank(a) - d.faultRank(b) })
	b := make([]byte, s.rows*s.l.tableRowSize())
	for _, shard := range order {
		if err := contextError(ctx); err != nil {
			return err
		}
		off := s.l.tableOffset(shard) + int64(s.first)*int64(s.l.tableRowSize())
		if err := d.r.read(ctx, shard, off, b); err != nil {
			s.addFault(shard, PartTable, s.first, fsapi.KindOf(err), err)
			continue
		}
		for _, row := range s.table.parse(b, s.seeds[shard], s.first) {
			s.addFault(shard, PartTable, row, fsapi.Corrupt, "wrong checksum")
		}
		if !slices.Contains(s.table.known, false) {
			return nil
		}
	}
	return d.undecodable(d.possiblyDecodable)
}

// faultRank returns 1 for a shard with a recorded fault, and 0 otherwise.
func (d *decoder) faultRank(shard int) int {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	if slices.ContainsFunc(d.s.faults, func(f Fault) bool { return f.Shard == shard }) {
		return 1
	}
	return 0
}

// crossCheck erases the blocks that pass their own checksum but disagree with the table. They belong to a
// different encoding of the segment and would corrupt the decoded result.
func (d *decoder) crossCheck() {
	s := d.s
	for shard := range s.l.Shards() {
		for row := range s.rows {
			if i := shard*s.rows + row; s.verified[i] && s.sums[i] != *s.table.at(row, shard) {
				s.verified[i] = false
				s.addFault(shard, PartBlock, s.first+row, fsapi.Corrupt, "does not match the segment's checksum table")
			}
		}
	}
}

// reconstruct decodes the missing wanted blocks of a row, and verifies them against the table.
func (d *decoder) reconstruct(row int) error {
	if !d.lacks(row) {
		return nil
	}
	s := d.s
	blocks, required := s.row(row), make([]bool, s.l.Shards())
	for _, i := range d.want {
		if blocks[i] == nil {
			blocks[i], required[i] = s.slot(i, row)[:0], true
		}
	}
	if err := s.rs.ReconstructSome(blocks, required); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "reconstruct row %d of segment %s: %w", s.first+row, s.id, err)
	}
	for i, decoded := range required {
		if !decoded {
			continue
		}
		if s.checksum(i, row) != *s.table.at(row, i) {
			return fsapi.Errorf(fsapi.Corrupt, "%s: block %d came out of reconstruction with a wrong checksum: "+
				"its shards do not belong together", shardName(s.id, s.l, i), s.first+row)
		}
		s.markVerified(i, row, *s.table.at(row, i))
	}
	return nil
}

// decodableWith reports whether every row would be decodable if the marked shards were also readable.
func (d *decoder) decodableWith(shards []bool) bool {
	for row := d.lo; row < d.hi; row++ {
		if !d.suffice(func(i int) bool { return shards[i] || d.s.has(i, row) }) {
			return false
		}
	}
	return true
}

// possiblyDecodable replaces decodableWith while blocks are still being loaded concurrently. It counts every
// available shard that is not known to be absent. REQUIRES d.s.mu.
func (d *decoder) possiblyDecodable([]bool) bool {
	return d.suffice(func(i int) bool {
		absent := func(f Fault) bool { return f.Shard == i && fsapi.FailureOf(f.Err) == fsapi.FailureAbsent }
		return slices.Contains(d.r.available, i) && !slices.ContainsFunc(d.s.faults, absent)
	})
}

// suffice reports whether the usable shards include the wanted ones, or any K.
func (d *decoder) suffice(usable func(shard int) bool) bool {
	n, wanted := 0, true
	for i := range d.s.l.Shards() {
		if usable(i) {
			n++
		} else if slices.Contains(d.want, i) {
			wanted = false
		}
	}
	return wanted || n >= d.s.l.K
}

// cause picks the fault whose kind a failed read returns, or nil if there is none. An outage must not be
// reported as data loss (D28). It therefore marks the failed shards class by class, transient failures first,
// and stops as soon as the marked shards would have been enough. Damage is the cause only if they never are.
func (d *decoder) cause(enough func(shards []bool) bool) (why error) {
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	failed := make([]bool, d.s.l.Shards())
	classes := []fsapi.Failure{
		fsapi.FailureUnavailable, fsapi.FailureRefused, fsapi.FailureNone, fsapi.FailureCorrupt, fsapi.FailureAbsent,
	}
	for _, class := range classes {
		for _, f := range d.s.faults {
			if fsapi.FailureOf(f.Err) == class {
				failed[f.Shard], why = true, f.Err
			}
		}
		if why != nil && (fsapi.IsDamage(why) || enough(failed)) {
			break
		}
	}
	return why
}

// undecodable returns the error for a strip that has too many erasures.
func (d *decoder) undecodable(enough func(shards []bool) bool) error {
	why, l := d.cause(enough), d.s.l
	msg := fmt.Sprintf("segment %s: fewer than %d of its %d+%d shards can be read in rows %d to %d: bring drives back, "+
		"or repair from another copy",
		d.s.id, l.K, l.K, l.M, d.s.first, d.s.first+d.s.rows-1)
	if why == nil {
		return fsapi.Errorf(fsapi.IO, "%s", msg)
	}
	return fsapi.Errorf(fsapi.KindOf(why), "%s: %w", msg, why)
}
