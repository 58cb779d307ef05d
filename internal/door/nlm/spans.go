package nlm

import (
	"math"

	"github.com/strakefs/strake/internal/vfs"
)

// spanOf converts an NLM byte range. A length that is 0 or too large extends to the end of the file. spanOf
// returns false if offset exceeds math.MaxInt64.
func spanOf(offset, length uint64, write bool) (vfs.Span, bool) {
	if offset > math.MaxInt64 {
		return vfs.Span{}, false
	}
	s := vfs.Span{Start: int64(offset), End: math.MaxInt64, Write: write}
	if length > 0 && length-1 <= math.MaxInt64-offset {
		s.End = int64(offset + length - 1)
	}
	return s, true
}

// lengthOf returns the NLM length of s, which is 0 for a range up to the end of the file.
func lengthOf(s vfs.Span) uint64 {
	if s.End == math.MaxInt64 {
		return 0
	}
	return uint64(s.End-s.Start) + 1
}
