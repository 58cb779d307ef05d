package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/strakefs/strake/bench/rig"
)

// bar is the least ratio of Strake to the best peer.
const bar = 1.1

const peakMemory = "peak memory, MiB"

// printTable writes the table, and reports whether a row missed the bar. Strake is the first of the systems.
func printTable(w io.Writer, r rig.Results, systems []system, rows []row) (missed bool) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	line := func(title string) (figures []float64) {
		fmt.Fprint(t, "\n", title)
		for _, s := range systems {
			v := r.Median(s.name, title)
			figures = append(figures, v)
			fmt.Fprintf(t, "\t%.0f", v)
		}
		return figures
	}
	for _, s := range systems {
		fmt.Fprint(t, "\t", s.name)
	}
	if len(systems) > 1 {
		fmt.Fprintf(t, "\tto the best peer\t≥ %g", bar)
	}
	for _, row := range rows {
		if figures := line(row.title); len(figures) > 1 {
			ratio, verdict := figures[0]/slices.Max(figures[1:]), "ok"
			if ratio < bar {
				verdict, missed = "MISS", true
			}
			fmt.Fprintf(t, "\t%.2f ×\t%s", ratio, verdict)
		}
	}
	if figures := line(peakMemory); len(figures) > 1 {
		fmt.Fprintf(t, "\t%.2f ×", figures[0]/slices.Min(figures[1:]))
	}
	fmt.Fprintln(t)
	_ = t.Flush()
	return missed
}
