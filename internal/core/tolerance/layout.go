package tolerance

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Place names a drive's failure domains by level: its own domain at level 0, then its machine, rack and site.
type Place [levels]string

const levels = 4

// Layout computes whether one segment stays readable after each single failure, and which domains are then
// critical. Status does that for every segment, so a Layout interns names and reuses its slices. Not for
// concurrent use.
type Layout struct {
	need  []int // by copy, the parts needed to read it
	parts []layoutPart
	names [levels][]string

	// Scratch space of Without: the remaining parts by copy, and by copy and domain, and its result.
	left         []int
	leftByDomain []int
	critical     []int
}

type layoutPart struct {
	copy int
	in   [levels]int // indexes into names
}

// NoLoss is the level with which Layout.Without assumes no failure.
const NoLoss = -1

// Names returns the names at a level that hold parts. The slice is valid until the next Reset.
func (l *Layout) Names(level int) []string { return l.names[level] }

// Reset loads copies, which must list only the parts that count.
func (l *Layout) Reset(copies []fsapi.Placement, placeOf func(fsapi.DriveID) Place) {
	l.need, l.parts = l.need[:0], l.parts[:0]
	for k := range l.names {
		l.names[k] = l.names[k][:0]
	}
	for i := range copies {
		l.need = append(l.need, needed(copies[i].K))
		for _, id := range copies[i].Drives {
			if id == 0 {
				continue
			}
			part := layoutPart{copy: i}
			for level, name := range placeOf(id) {
				part.in[level] = l.intern(level, name)
			}
			l.parts = append(l.parts, part)
		}
	}
}

func (l *Layout) intern(level int, name string) int {
	i := slices.Index(l.names[level], name)
	if i < 0 {
		i = len(l.names[level])
		l.names[level] = append(l.names[level], name)
	}
	return i
}

// Without reports whether the segment stays readable without Names(level)[lost], and which domains would then be
// single points of failure, as indexes into Names(0). The slice is valid until the next call.
func (l *Layout) Without(level, lost int) (readable bool, critical []int) {
	n := len(l.names[0])
	l.left = append(l.left[:0], make([]int, len(l.need))...)
	l.leftByDomain = append(l.leftByDomain[:0], make([]int, len(l.need)*n)...)
	for i := range l.parts {
		if p := &l.parts[i]; level == NoLoss || p.in[level] != lost {
			l.left[p.copy]++
			l.leftByDomain[p.copy*n+p.in[0]]++
		}
	}
	survives := func(domain int) bool {
		for c, need := range l.need {
			more := 0
			if domain >= 0 {
				more = l.leftByDomain[c*n+domain]
			}
			if l.left[c]-more >= need {
				return true
			}
		}
		return false
	}
	l.critical = l.critical[:0]
	if !survives(-1) {
		return false, nil
	}
	for d := range n {
		if !survives(d) {
			l.critical = append(l.critical, d)
		}
	}
	return true, l.critical
}
