package validate

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// span is a range of a file whose content comes from one write. Write 0 stands for a hole.
type span struct {
	off, end int64
	write    uint32
}

// model is the expected state of a file. It stores no data, which fill can regenerate from the spans.
type model struct {
	size    int64
	renames int    // number of renames so far, which determines the name
	spans   []span // without gaps from 0 to size, in order

	newest uint32 // the last write that was applied
}

// stepKind is the operation that a step performs.
type stepKind uint8

const (
	doWrite    stepKind = iota // write n bytes at off, possibly beyond the end
	doTruncate                 // set the size to off, which may extend the file
	doRename
)

// step is a change of a file.
type step struct {
	stepKind
	off, n int64
	write  uint32
}

// Limits of the workload.
const (
	maxCycles = 64 // per file
	maxSteps  = 6  // per cycle
)

// file holds the parameters from which the whole history of a test file is derived.
type file struct {
	seed    uint64
	number  uint32
	maxSize int64 // bytes
}

// random returns the deterministic generator for a cycle.
func (f *file) random(cycle int) *rand.Rand {
	return rand.New(rand.NewPCG(f.seed, uint64(f.number)<<32|uint64(cycle)))
}

// name returns the file's relative path after a number of renames. It alternates between two directories.
func (f *file) name(renames int) string {
	return fmt.Sprintf("%c/file-%d-%d", 'a'+rune(renames%2), f.number, renames)
}

// steps returns the steps of a cycle that starts from s, and whether the cycle ends with fsync. It must stay
// deterministic across releases, since a resumed run recomputes the steps from the journal.
func (f *file) steps(s *model, cycle int) (list []step, sync bool) {
	r := f.random(cycle)
	size := s.size
	for i := range 1 + r.IntN(maxSteps) {
		st := step{write: uint32(cycle*maxSteps + i + 1)}
		switch k := r.IntN(20); {
		case k < 9 || size == 0: // an overwrite
			st.off = r.Int64N(max(size, 1))
			st.n = randomLength(r, f.maxSize-st.off)
		case k < 14: // an append
			st.off = size
			st.n = randomLength(r, f.maxSize-st.off)
		case k < 16: // a write that leaves a hole
			st.off = size + r.Int64N(f.maxSize-size+1)
			st.n = randomLength(r, f.maxSize-st.off)
		case k < 18:
			st.stepKind, st.off = doTruncate, r.Int64N(f.maxSize+1)
		default:
			st.stepKind = doRename
		}
		if st.stepKind == doWrite && st.n == 0 { // the file has reached its maximum size
			st = step{stepKind: doTruncate, off: size / 2, write: st.write}
		}
		switch st.stepKind {
		case doWrite:
			size = max(size, st.off+st.n)
		case doTruncate:
			size = st.off
		}
		list = append(list, st)
	}
	return list, cycle == 0 || r.IntN(4) > 0
}

// randomLength returns a roughly log-uniform length, capped at limit. Half of the draws are powers of two.
func randomLength(r *rand.Rand, limit int64) int64 {
	if limit <= 0 {
		return 0
	}
	n := int64(1) << r.IntN(24)
	if r.IntN(2) == 0 {
		n += r.Int64N(n)
	}
	return min(n, limit)
}

// apply updates the model for a step.
func (s *model) apply(st step) {
	s.newest = max(s.newest, st.write)
	switch st.stepKind {
	case doRename:
		s.renames++
	case doTruncate:
		s.resize(st.off)
	case doWrite:
		if st.off > s.size {
			s.resize(st.off)
		}
		s.put(span{st.off, st.off + st.n, st.write})
		s.size = max(s.size, st.off+st.n)
	}
}

func (s *model) resize(size int64) {
	if size > s.size {
		s.put(span{s.size, size, 0})
	} else {
		s.spans = slices.DeleteFunc(s.spans, func(x span) bool { return x.off >= size })
		if n := len(s.spans); n > 0 {
			s.spans[n-1].end = min(s.spans[n-1].end, size)
		}
	}
	s.size = size
}

// put inserts x, trimming or dropping the spans that it overlaps.
func (s *model) put(x span) {
	var out []span
	for _, o := range s.spans {
		if o.off < x.off {
			out = append(out, span{o.off, min(o.end, x.off), o.write})
		}
	}
	out = append(out, x)
	for _, o := range s.spans {
		if o.end > x.end {
			out = append(out, span{max(o.off, x.end), o.end, o.write})
		}
	}
	s.spans = out
}

// at returns the write that produced the byte at off (0 for a hole), and the end of its span.
func (s *model) at(off int64) (write uint32, end int64) {
	i, _ := slices.BinarySearchFunc(s.spans, off, func(x span, off int64) int {
		if x.end <= off {
			return -1
		}
		return 1
	})
	if i == len(s.spans) {
		return 0, s.size
	}
	return s.spans[i].write, s.spans[i].end
}

// expect fills p with the expected content at off. The range must lie within s.size.
func (f *file) expect(s *model, p []byte, off int64) {
	for len(p) > 0 {
		write, end := s.at(off)
		n := min(int64(len(p)), end-off)
		if write == 0 {
			clear(p[:n])
		} else {
			fill(p[:n], f.seed, f.number, write, off)
		}
		p, off = p[n:], off+n
	}
}

// replay returns the model after the cycles 0 through last. It is empty if last is -1.
func (f *file) replay(last int) *model {
	s := &model{}
	for c := range last + 1 {
		steps, _ := f.steps(s, c)
		for _, st := range steps {
			s.apply(st)
		}
	}
	return s
}
