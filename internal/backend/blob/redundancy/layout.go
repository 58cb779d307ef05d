package redundancy

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// partLayout maps one segment's available parts to their failure domains, machines, racks and sites, to simulate the
// loss of each. It runs for every segment, so it interns names and reuses its slices.
type partLayout struct {
	need  []int // by copy, the parts needed to read it
	parts []layoutPart
	names [1 + UnitCount][]string // of domains, then of units

	// Scratch space of simulateLoss: the remaining parts by copy, and by copy and domain, and its result.
	left         []int
	leftByDomain []int
	critical     []int
}

type layoutPart struct {
	copy int
	in   [1 + UnitCount]int // indexes into names
}

// Kinds of losses: a domain, or the unit u as 1+u.
const (
	noLoss     = -1
	domainLoss = 0
)

// reset loads copies, which must list only available parts.
func (l *partLayout) reset(copies []fsapi.Placement, status map[fsapi.DriveID]DriveStatus) {
	l.need, l.parts = l.need[:0], l.parts[:0]
	for k := range l.names {
		l.names[k] = l.names[k][:0]
	}
	for i := range copies {
		l.need = append(l.need, max(1, copies[i].K))
		for _, id := range copies[i].Drives {
			if id == 0 {
				continue
			}
			p := status[id]
			part := layoutPart{copy: i}
			part.in[domainLoss] = l.intern(domainLoss, p.Domain)
			for u, name := range p.UnitNames {
				part.in[1+u] = l.intern(1+u, name)
			}
			l.parts = append(l.parts, part)
		}
	}
}

func (l *partLayout) intern(kind int, name string) int {
	i := slices.Index(l.names[kind], name)
	if i < 0 {
		i = len(l.names[kind])
		l.names[kind] = append(l.names[kind], name)
	}
	return i
}

// simulateLoss reports whether the segment stays readable without names[kind][lost], and which domains would then be
// single points of failure. The slice is valid until the next call.
func (l *partLayout) simulateLoss(kind, lost int) (readable bool, critical []int) {
	n := len(l.names[domainLoss])
	l.left = append(l.left[:0], make([]int, len(l.need))...)
	l.leftByDomain = append(l.leftByDomain[:0], make([]int, len(l.need)*n)...)
	for i := range l.parts {
		if p := &l.parts[i]; kind == noLoss || p.in[kind] != lost {
			l.left[p.copy]++
			l.leftByDomain[p.copy*n+p.in[domainLoss]]++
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
