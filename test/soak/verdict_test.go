package soak

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// gauge is a quantity that must level off, with its samples at even intervals.
type gauge struct {
	name    string
	noise   float64 // growth that says nothing, however small the quantity is
	samples []float64
}

const (
	// parts is the number of equal parts of a run. The last two are compared, and have one life of the server.
	parts = 4
	// tolerance is the growth between them, as a fraction, that still counts as level. What grows steadily from the start of
	// the run grows by 0.4.
	tolerance = 0.1
	// minSamples is the least that a part needs for a verdict.
	minSamples = 5
)

// level is the median of a part, which neither an outage nor the sawtooth of a collector moves far.
func (g *gauge) level(part int) float64 {
	n := len(g.samples)
	sorted := slices.Sorted(slices.Values(g.samples[part*n/parts : (part+1)*n/parts]))
	return sorted[len(sorted)/2]
}

// judge returns a table of the gauges' levels, and an error that names those which still grow, with their samples.
func judge(gauges []*gauge) (table string, err error) {
	var growing []string
	table = fmt.Sprintf("%-26s%8s%8s%8s%8s%8s\n", "median of quarter", "1", "2", "3", "4", "peak")
	for _, g := range gauges {
		if len(g.samples) < parts*minSamples {
			return "", fmt.Errorf("%s has only %d samples", g.name, len(g.samples))
		}
		table += fmt.Sprintf("%-26s", g.name)
		for part := range parts {
			table += fmt.Sprintf("%8.0f", g.level(part))
		}
		table += fmt.Sprintf("%8.0f\n", slices.Max(g.samples))
		before, last := g.level(parts-2), g.level(parts-1)
		if last-before > max(g.noise, tolerance*before) {
			growing = append(growing, fmt.Sprintf("%s %.0f", g.name, g.samples))
		}
	}
	if growing != nil {
		err = fmt.Errorf("these do not level off: %s", strings.Join(growing, "; "))
	}
	return table, err
}

func TestVerdict(t *testing.T) {
	for _, c := range []struct {
		name   string
		at     func(minute int) int
		levels bool
	}{
		{"constant", func(int) int { return 100 }, true},
		{"a cache that fills", func(m int) int { return 10 * min(m, 25) }, true},
		{"sawtooth", func(m int) int { return 100 + 50*(m%5) }, true},
		{"a late outage", func(m int) int { return 100 + 900*(m/57) }, true},
		{"small and noisy", func(m int) int { return 2 + 3*(m/45) }, true},
		{"leak", func(m int) int { return 100 + m }, false},
		{"leak under a sawtooth", func(m int) int { return 50*(m%5) + 3*m }, false},
		{"leak that restarts reset", func(m int) int { return 100 + 2*min(m, max(m%5, m-20)) }, false},
		{"leak at each outage", func(m int) int { return 30 + 3*(m/5) }, false},
	} {
		g := &gauge{name: c.name, noise: 5}
		for minute := range 60 {
			g.samples = append(g.samples, float64(c.at(minute)))
		}
		if table, err := judge([]*gauge{g}); (err == nil) != c.levels {
			t.Errorf("%s: the verdict is %v\n%s", c.name, err, table)
		}
	}
	if _, err := judge([]*gauge{{name: "short", samples: make([]float64, 8)}}); err == nil {
		t.Error("a few samples pass")
	}
}
