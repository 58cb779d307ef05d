package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/strakefs/strake/bench/rig"
)

// row is a line of the table.
type row struct {
	title string
	bar   float64 // as in workload; 0: no ratio is printed
}

// rows are the time of each run, and then the memory.
func (w workload) rows() []row {
	rows := []row{{fmt.Sprintf("%s: %d files, s", w.name, w.tree.files), w.bar}}
	if w.again {
		rows = append(rows, row{w.name + ": again, s", w.bar})
	}
	return append(rows, row{title: w.name + ": peak memory, MiB"})
}

// printTable reports whether a row missed its bar. Strake is the first of the copiers.
func printTable(w io.Writer, res rig.Results, copiers []copier, workloads []workload) (missed bool) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, c := range copiers {
		fmt.Fprint(t, "\t", c.name)
	}
	fmt.Fprintln(t, "\tspeed to the faster peer\tbar\t")
	for _, work := range workloads {
		for _, r := range work.rows() {
			fmt.Fprint(t, r.title)
			var figures []float64
			for _, c := range copiers {
				v := res.Median(c.name, r.title)
				if fmt.Fprint(t, "\t"); v != 0 {
					fmt.Fprintf(t, "%.2f", v)
				}
				figures = append(figures, v)
			}
			if r.bar == 0 {
				fmt.Fprintln(t, "\t\t\t")
				continue
			}
			ratio, verdict := slices.Min(figures[1:])/figures[0], "ok"
			if ratio < r.bar {
				verdict, missed = "MISS", true
			}
			fmt.Fprintf(t, "\t%.2f ×\t≥ %g\t%s\n", ratio, r.bar, verdict)
		}
	}
	_ = t.Flush()
	return missed
}
