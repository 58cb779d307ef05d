package main

import (
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/strakefs/strake/bench/rig"
)

// key names a figure.
type key struct {
	system  string
	measure string
	nodes   int
}

// results are MiB/s, or seconds for a repair.
type results map[key]float64

// byLinks ends the name of a measure that is computed from the bytes on the busiest link, and not timed.
const byLinks = " by the busiest link"

// The bars.
const (
	linkShare     = 0.85 // of what the links allow, for S3
	gain          = 1.5  // of many nodes over few, for NFS and NBD
	repairSpeedup = 2.0
)

// allowed is the MiB/s that links of a rate allow with two copies. A node that receives an object keeps one copy, so
// each byte enters a node twice. It has a copy of 2 in nodes of the objects that it is asked for, and fetches the rest.
func allowed(measure string, nodes int, link float64) float64 {
	n := float64(nodes)
	if measure == "S3 write" {
		return n * link / 2
	}
	return n * link / (2 - 2/n)
}

// print writes a row for each ratio of which both sides were measured, and reports whether a bar was missed.
func (r results) print(w io.Writer, link float64) (missed bool) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "measure\tagainst\tStrake\treference\tunit\tratio\tbar\t")
	row := func(measure string, nodes int, against string, reference, bar float64) {
		own := r[key{rig.Strake, measure, nodes}]
		if own == 0 || reference == 0 {
			return
		}
		ratio, unit, verdict := own/reference, "MiB/s", "ok"
		if measure == repairMeasure {
			ratio, unit = reference/own, "s"
		}
		if ratio < bar {
			verdict, missed = "MISS", true
		}
		fmt.Fprintf(t, "%s, %d nodes\t%s\t%.1f\t%.1f\t%s\t%.2f ×\t≥ %g\t%s\n", measure, nodes, against, own, reference, unit, ratio, bar, verdict)
	}
	for _, measure := range []string{"S3 write", "S3 read"} {
		for _, nodes := range []int{few, many} {
			row(measure, nodes, "the links", allowed(measure, nodes, link), linkShare)
			for _, peer := range []string{rig.Garage, rig.MinIO} {
				row(measure, nodes, peer, r[key{peer, measure, nodes}], 1)
			}
		}
	}
	fewer := fmt.Sprintf("%d nodes", few)
	for _, measure := range []string{"NFS write", "NFS read", "NBD write", "NBD write" + byLinks, "NBD read", "NBD read" + byLinks} {
		row(measure, many, fewer, r[key{rig.Strake, measure, few}], gain)
	}
	row(repairMeasure, many, fewer, r[key{rig.Strake, repairMeasure, few}], repairSpeedup)
	_ = t.Flush()
	return missed
}
