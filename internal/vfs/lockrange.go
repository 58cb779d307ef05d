package vfs

import (
	"cmp"
	"math"
	"slices"
)

// ApplyLock returns the byte-range locks that result if l is taken or released, sorted by Start. It replaces, splits and
// merges the ranges of l's owner as fcntl(2) specifies, and does not change held.
func ApplyLock(held []Lock, l Lock) []Lock {
	kept := make([]Lock, 0, len(held)+2)
	for _, h := range held {
		switch {
		case h.Owner != l.Owner:
			kept = append(kept, h)
		case h.Type == l.Type && l.Type != LockNone && touches(&h, &l):
			l.Start, l.End = min(l.Start, h.Start), max(l.End, h.End)
		case h.Start > l.End || l.Start > h.End:
			kept = append(kept, h)
		default:
			kept = append(kept, subtractLock(h, &l)...)
		}
	}
	if l.Type != LockNone {
		kept = append(kept, l)
	}
	slices.SortFunc(kept, func(a, b Lock) int { return cmp.Compare(a.Start, b.Start) })
	return kept
}

// touches reports whether two ranges overlap or adjoin.
func touches(a, b *Lock) bool {
	return (a.End == math.MaxInt64 || b.Start <= a.End+1) && (b.End == math.MaxInt64 || a.Start <= b.End+1)
}

// subtractLock returns the parts of h outside l's range.
func subtractLock(h Lock, l *Lock) []Lock {
	var out []Lock
	if h.Start < l.Start {
		left := h
		left.End = l.Start - 1
		out = append(out, left)
	}
	if h.End > l.End {
		right := h
		right.Start = l.End + 1
		out = append(out, right)
	}
	return out
}
