package main

import (
	"fmt"
	"io"
	"os"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

type durabilityCmd struct {
	inGroup
	Copies      string           `arg:"" optional:"" help:"Ask about these copies, as in hot:1,warm:4+2, instead of those in use."`
	AFR         *probabilityFlag `name:"afr" help:"Probability that a drive fails within a year." placeholder:"P"`
	Latent      *float64         `help:"Bad blocks that appear in 10^12 bytes a year." placeholder:"N"`
	DomainLoss  *probabilityFlag `help:"Probability that a failure domain is lost for good within a year." placeholder:"P"`
	SiteLoss    *probabilityFlag `help:"Probability that this machine is lost with all its drives within a year." placeholder:"P"`
	BucketNines *float64         `help:"Durability of an object in a bucket, as its provider states, in nines." placeholder:"N"`
	BucketLoss  *probabilityFlag `help:"Probability that a whole bucket is lost within a year." placeholder:"P"`
	Ingest      *fractionalRate  `help:"Bytes per second that are written (default: as many as since the server was started)." placeholder:"SIZE"`
}

func (c *durabilityCmd) Run(g *globals) error {
	return report(g, apiv1.Durability, api.DurabilityReq{
		Copies: c.Copies, AFR: (*float64)(c.AFR), Latent: c.Latent, DomainLoss: (*float64)(c.DomainLoss), SiteLoss: (*float64)(c.SiteLoss),
		BucketNines: c.BucketNines, BucketLoss: (*float64)(c.BucketLoss), Ingest: (*float64)(c.Ingest),
	}, func(w io.Writer, d api.Durability) {
		noteMissingGroups(d.GroupErrors)
		person := w
		if _, ok := w.(terminal); !ok { // scripts read the lines of the policies by position
			person = os.Stderr
		}
		if d.Chance != nil {
			fmt.Fprintf(person, "Chance of loss within a year: %s\n%s\n\n", d.Chance.Odds, d.Chance.Why)
		}
		if r := &d.Redundancy; r.Lost.Segments+r.Unverified.Segments+r.Critical.Segments+r.Degraded.Segments > 0 {
			for _, line := range redundancyLines(r) {
				fmt.Fprintln(w, line)
			}
			fmt.Fprint(w, "the following applies to data that has all its copies\n\n")
		}
		if len(d.Policies) == 0 {
			fmt.Fprintln(w, "there is no data in segments yet: ask about copies, as in 'strake durability hot:2'")
		}
		if d.Chance != nil && len(d.Policies) > 0 {
			fmt.Fprint(person, "For comparison, each policy by itself, with healthy drives, a saved kit and constant writing:\n\n")
		}
		for _, p := range d.Policies {
			printDurability(w, p)
		}
	})
}

// fractionalSize formats an expected number of bytes, which may be less than one.
func fractionalSize(bytes float64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%.3g B", bytes)
	}
	return size(int64(bytes))
}

func printDurability(w io.Writer, p api.DurabilityOf) {
	what := "in use"
	if p.Hypothetical {
		what = "supposed"
	}
	fmt.Fprintf(w, "copies=%s: %s %s\n", p.Copies, size(p.Bytes), what)
	if p.Error != "" {
		fmt.Fprintf(w, "it cannot be computed: %s\n\n", p.Error)
		return
	}
	if p.Nines == nil {
		fmt.Fprint(w, "none of the modelled failures can lose data\n\n")
		return
	}
	fmt.Fprintf(w, "probability that anything is lost within a year: %.3g (%.1f nines); %s lost a year on average\n\n",
		p.Loss, *p.Nines, fractionalSize(p.BytesLost))
	var t [][]any
	for _, x := range p.Terms {
		t = append(t, []any{fmt.Sprintf("%.1f %%", 100*x.Share), x.Text})
	}
	rows(w, []any{"SHARE", "HOW IT IS LOST"}, t)
	t = nil
	for _, in := range p.Inputs {
		t = append(t, []any{in.Copy, in.Name, in.Value, in.Source})
	}
	rows(w, []any{"COPY", "FIGURE", "VALUE", "FROM"}, t)
	fmt.Fprintln(w)
}
