package drill

import (
	"cmp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/shell"
)

// Sum merges the results of the same drill in two metadata groups, without modifying either. It prefixes the
// findings of other with name.
func Sum(first, other *api.DrillResult, name string) api.DrillResult {
	sum := *first
	sum.Ended, sum.OK = other.Ended, sum.OK && other.OK
	sum.Limited = sum.Limited || other.Limited
	sum.Files += other.Files
	sum.Bytes += other.Bytes
	sum.ReadBytes += other.ReadBytes
	sum.SkippedBytes += other.SkippedBytes
	sum.UncheckedBytes += other.UncheckedBytes
	sum.Error = cmp.Or(sum.Error, other.Error)
	sum.LostFiles += other.LostFiles
	sum.LostBytes += other.LostBytes
	sum.NewerFiles += other.NewerFiles
	if other.Fault != "" {
		sum.Fault = strings.TrimPrefix(sum.Fault+"; "+name+": "+other.Fault, "; ")
	}
	sum.Notes = append(slices.Clone(sum.Notes), name+": metadata: "+other.Metadata)
	for _, note := range other.Notes {
		if !slices.Contains(first.Notes, note) {
			sum.Notes = append(sum.Notes, name+": "+note)
		}
	}
	sum.Losses = append(slices.Clone(sum.Losses), other.Losses[:min(len(other.Losses), maxLosses-len(sum.Losses))]...)
	return sum
}

// Command returns the command line that drills a failure.
func Command(loss api.DrillLoss) string {
	words := []string{"strake drill"}
	add := func(flag string, names []string) {
		for _, name := range names {
			if strings.HasPrefix(name, "-") {
				words = append(words, flag+"="+shell.QuoteInline(name))
			} else {
				words = append(words, flag, shell.QuoteInline(name))
			}
		}
	}
	add("--without", loss.Failed)
	add("--keep", loss.Spared)
	if loss.OnlyNamed {
		words = append(words, "--alone")
	}
	return strings.Join(words, " ")
}
