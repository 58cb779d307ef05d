package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// printOverhead says what Strake keeps for itself, each kind summed over the drives: a
// line for this machine's own disk and one for the drives.
func printOverhead(w io.Writer, all []api.Overhead) {
	var sums []api.Overhead
	for _, o := range all {
		if i := slices.IndexFunc(sums, func(s api.Overhead) bool { return s.Kind == o.Kind }); i >= 0 {
			sums[i].Bytes += o.Bytes
		} else {
			sums = append(sums, o)
		}
	}
	var local, drives []string
	for _, s := range sums {
		text := size(s.Bytes) + " " + strings.ReplaceAll(s.Kind, "_", " ")
		switch {
		case s.Bytes == 0:
		case s.Kind == api.OverheadCopy || s.Kind == api.OverheadOldCopies:
			drives = append(drives, text)
		default:
			local = append(local, text)
		}
	}
	label := "own   "
	if len(local) > 0 {
		fmt.Fprintf(w, "%s %s\n", label, strings.Join(local, ", "))
		label = "      "
	}
	if len(drives) > 0 {
		fmt.Fprintf(w, "%s on drives: %s\n", label, strings.Join(drives, ", "))
	}
}
