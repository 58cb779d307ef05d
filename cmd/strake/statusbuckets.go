package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/price"
)

// printBuckets prints each bucket's usage and estimated cost for the current month.
func printBuckets(w io.Writer, list []api.BucketUse) {
	for _, b := range list {
		name := b.Bucket
		if len(b.Drives) > 0 {
			name += " (" + strings.Join(b.Drives, ", ") + ")"
		}
		inert.Fprintf(w, "bucket %s: %s stored\n", name, size(b.Stored))
		fmt.Fprintf(w, "       this month, since %s: %s (%d PUT, %d GET, %d HEAD, %d LIST, %d DELETE)\n",
			when(b.Since), number(b.Puts+b.Gets+b.Heads+b.Lists+b.Deletes, "request"), b.Puts, b.Gets, b.Heads, b.Lists, b.Deletes)
		fmt.Fprintf(w, "       %s uploaded, %s downloaded (%s by upkeep; scheduled scrubs may download %s in four weeks)\n",
			size(b.Uploaded), size(b.Downloaded), size(b.BackgroundDownloaded), size(b.ScrubBudget))
		if b.PriceNote != "" {
			inert.Fprintf(w, "       %s\n", b.PriceNote)
		}
		c := b.Cost
		if c == nil {
			fmt.Fprintln(w, "       cost unknown: give its prices with [[price]] in the configuration")
			continue
		}
		money := func(amount float64) string { return price.Format(amount, c.Currency) }
		inert.Fprintf(w, "       estimated cost %s (a month's storage %s, downloads %s, requests %s), at %s\n",
			money(c.Total), money(c.Storage), money(c.Downloads), money(c.Requests), c.Prices)
	}
}
