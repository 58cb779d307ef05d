package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// bar is the least ratio of Strake to the durable ganesha.
const bar = 1.0

// cell names a figure.
type cell struct{ system, version, row string }

// sample is a row of one turn.
type sample struct {
	rate    float64 // units per second
	flushes float64 // of the disk's cache, per unit
	cpu     float64 // µs of the server's process, per unit
}

// results has a sample for each round.
type results map[cell][]sample

// median takes that of each figure on its own. It is zero for what was not measured.
func (r results) median(k cell) sample {
	of := func(figure func(sample) float64) float64 {
		var list []float64
		for _, s := range r[k] {
			list = append(list, figure(s))
		}
		if slices.Sort(list); len(list) == 0 {
			return 0
		}
		return (list[(len(list)-1)/2] + list[len(list)/2]) / 2
	}
	return sample{
		rate:    of(func(s sample) float64 { return s.rate }),
		flushes: of(func(s sample) float64 { return s.flushes }),
		cpu:     of(func(s sample) float64 { return s.cpu }),
	}
}

// print writes the tables, and reports whether a row missed the bar.
func (r results) print(w io.Writer, systemsOf func(version string) []system, versions []string, rows []row) (missed bool) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, version := range versions {
		title, systems := "NFS "+version, systemsOf(version)
		peers, ratios := []string{durable, plain}, fmt.Sprintf("to durable, ≥ %g\tto not durable", bar)
		if version == nineP {
			title, peers, ratios = "9P", []string{plain}, "ratio"
		}
		fmt.Fprint(t, title)
		for _, s := range systems {
			fmt.Fprint(t, "\t", s.title)
		}
		fmt.Fprintf(t, "\t%s\n", ratios)
		for _, row := range rows {
			fmt.Fprintf(t, "%s, %s/s", row.name, row.unit)
			for _, s := range systems {
				m := r.median(cell{s.name, version, row.name})
				fmt.Fprintf(t, "\t%.0f (%.2f, %.0f µs)", m.rate, m.flushes, m.cpu)
			}
			for _, peer := range peers {
				ours, theirs := r.median(cell{strake, version, row.name}).rate, r.median(cell{peer, version, row.name}).rate
				if fmt.Fprint(t, "\t"); ours == 0 || theirs == 0 {
					continue
				}
				if fmt.Fprintf(t, "%.2f ×", ours/theirs); peer == durable && ours/theirs < bar {
					missed = true
					fmt.Fprint(t, " MISS")
				}
			}
			fmt.Fprintln(t)
		}
		fmt.Fprintln(t)
	}
	fmt.Fprintln(t, "In parentheses, per MiB or file: flushes of the disk's cache, and CPU time of the server's process.")
	_ = t.Flush()
	return missed
}
