package vfs

import (
	"cmp"
	"slices"
)

// Span is a locked range. End is the last byte, inclusive; math.MaxInt64 is the end of any file.
type Span struct {
	Start, End int64
	Write      bool
}

// Overlaps reports whether two spans have a byte in common.
func (s Span) Overlaps(o Span) bool { return s.Start <= o.End && o.Start <= s.End }

// Lock returns the span as a lock of o.
func (s Span) Lock(o LockOwner) Lock {
	l := Lock{Owner: o, Type: LockRead, Start: s.Start, End: s.End}
	if s.Write {
		l.Type = LockWrite
	}
	return l
}

// Spans are one owner's locks of a file, sorted by start and not overlapping.
type Spans []Span

// Within returns the parts that lie in r.
func (ss Spans) Within(r Span) (out Spans) {
	for _, s := range ss {
		if s.Overlaps(r) {
			out = append(out, Span{max(s.Start, r.Start), min(s.End, r.End), s.Write})
		}
	}
	return out
}

// Without returns the parts that lie outside r.
func (ss Spans) Without(r Span) (out Spans) {
	for _, s := range ss {
		if s.Start < r.Start {
			out = append(out, Span{s.Start, min(s.End, r.Start-1), s.Write})
		}
		if s.End > r.End {
			out = append(out, Span{max(s.Start, r.End+1), s.End, s.Write})
		}
	}
	return out
}

// With returns the spans after r was locked, with adjacent ones of the same type merged.
func (ss Spans) With(r Span) Spans {
	out := append(ss.Without(r), r)
	slices.SortFunc(out, func(a, b Span) int { return cmp.Compare(a.Start, b.Start) })
	joined := out[:1]
	for _, s := range out[1:] {
		if last := &joined[len(joined)-1]; last.End+1 == s.Start && last.Write == s.Write {
			last.End = s.End
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}
