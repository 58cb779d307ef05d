package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
)

// printOverhead prints the space that Strake uses for its own data, summed by kind: one line for the server's
// local disk, and one for the drives.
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
	printHistoryCuts(w, all)
}

// printHistoryCuts names the drives on which a limit shortens the history of the metadata, one line for each limit.
func printHistoryCuts(w io.Writer, all []api.Overhead) {
	for _, limit := range [][2]string{{api.CutByKeepBytes, api.CutByKeepBytes}, {api.CutBySpace, "lack of space"}} {
		var names []string
		var since time.Time
		for _, o := range all {
			if o.CutBy != limit[0] {
				continue
			}
			if names = append(names, o.Drive); o.Since != nil && o.Since.After(since) {
				since = *o.Since
			}
		}
		if len(names) == 0 {
			continue
		}
		reach := ""
		if !since.IsZero() {
			reach = ": it reaches back to " + since.UTC().Format(time.RFC3339)
		}
		inert.Fprintf(w, "       %s cuts the metadata history on %s short of backup.keep%s\n", limit[1], strings.Join(names, ", "), reach)
	}
}
