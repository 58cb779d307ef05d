package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/price"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/durability"
)

// Risks estimates how likely data is to be lost.
type Risks struct {
	*Copies
	// Survival judges this metadata group, as status does. It must be set before the first request.
	Survival func(context.Context) (*api.Survival, error)

	groups *group.Groups
	kits   *Kits
}

// Chance estimates the probability that the store loses anything within a year, if it stays as it is now. v is the verdict
// of status, and req may replace assumed figures. Its cost does not grow with the stored data.
func (h *Risks) Chance(ctx context.Context, v *api.Survival, req api.DurabilityReq) api.Chance {
	const unknown = "not known"
	sum, err := h.tally.Summary(ctx)
	switch lost := sum.Classes[redundancy.Lost].Segments > 0; {
	case err != nil:
		return api.Chance{Odds: unknown, Why: err.Error()}
	case lost && drives.HasBucketOutage(h.drives): // D28
		return api.Chance{Odds: unknown, Why: "A bucket is unreachable, and some data has no other copy."}
	case lost:
		return api.Chance{Loss: new(1.0), Odds: durability.Odds(1), Why: "Some data cannot be read now. It is lost unless its drives come back."}
	case !v.Known:
		return api.Chance{Odds: unknown, Why: "Not all copies are counted yet."}
	}
	assumed := h.assumeBuckets(&req)
	risks, err := h.layoutRisks(ctx, sum.Layouts, v, req)
	if err != nil {
		return api.Chance{Odds: unknown, Why: err.Error()}
	}
	loss, counted := durability.Combine(append(h.verdictRisks(ctx, v, &req), risks...))
	out := api.Chance{Loss: &loss, Odds: durability.Odds(loss), Why: "None of the modelled failures can lose data."}
	if len(counted) > 0 {
		out.Why = "The largest risk is " + counted[0].Text + "." + assumed
	} else if len(sum.Layouts) == 0 {
		out = api.Chance{Odds: unknown, Why: "Too little is stored yet."}
	}
	return out
}

// Samples returns Chance as a metric, unless it is not known.
func (h *Risks) Samples(ctx context.Context, v *api.Survival) []telemetry.Sample {
	loss := h.Chance(ctx, v, api.DurabilityReq{}).Loss
	if loss == nil {
		return nil
	}
	return []telemetry.Sample{{Name: "annual_loss_probability", Help: "Chance that anything is lost within a year, if the store stays as it is now.", Gauge: true, Value: *loss}}
}

// assumeBuckets fills in the figures of buckets, and returns a sentence if it had to guess: a bucket of an unknown
// provider may be a single disk.
func (h *Risks) assumeBuckets(req *api.DurabilityReq) (note string) {
	if req.BucketNines != nil {
		return ""
	}
	req.BucketNines = new(11.0)
	for _, e := range stayingDrives(h.drives) {
		if _, known := price.ByURL(e.Where); e.Kind == drives.KindBucket && !known && req.BucketLoss == nil {
			req.BucketLoss = new(durability.AssumedAFR)
			return " The provider of " + e.Name + " is unknown, so a bucket counts as one disk."
		}
	}
	return ""
}

// The model takes data to be spread over all drives of its tier, in at least minSegments segments of at most maxSegment
// bytes. How the data happens to be packed then does not move the figure.
const (
	minSegments = 1 << 12
	maxSegment  = 64 << 20
)

// layoutRisks are the ways in which stored data loses the copies that it has now.
func (h *Risks) layoutRisks(ctx context.Context, layouts map[redundancy.Layout]int64, v *api.Survival, req api.DurabilityReq) (all []durability.Risk, err error) {
	repair, err := h.measuredRepair(ctx)
	if err != nil {
		return nil, err
	}
	req.Ingest = new(0.0) // verdictRisks has the data that is really pending
	if sites := slices.DeleteFunc(slices.Clone(v.Failures), func(f api.SurvivalFailure) bool { return f.Kind != api.LossSite }); len(sites) > 1 {
		req.SiteLoss = new(0.0) // the model knows one site only, and the verdict all
	}
	var total int64
	for _, bytes := range layouts {
		total += bytes
	}
	places, staying, working := h.drives.Places(), stayingDrives(h.drives), map[string]bool{}
	for _, e := range staying {
		if p := places[e.ID]; p.Available || p.Unverified {
			working[diskOf(&e)] = true
		}
	}
	for layout, bytes := range layouts {
		use := heldCopies{copies: staying.possible(layout.Copies()), bytes: total, segments: max(total/maxSegment, minSegments)}
		if len(use.copies) == 0 {
			continue
		}
		sys, err := h.system(use, repair, &req)
		if err != nil {
			return nil, err
		}
		for i := range sys.Copies {
			if c := &sys.Copies[i]; c.Drives != nil { // a dead disk cannot fail again
				c.Disks = slices.DeleteFunc(c.Disks, func(disk string) bool { return !working[disk] })
				c.Drives.Count = max(len(c.Disks), c.Drives.K+c.Drives.M)
				c.Drives.Domains = min(c.Drives.Domains, c.Drives.Count)
			}
		}
		risks, err := durability.Risks(sys, float64(bytes)/float64(total))
		if err != nil {
			return nil, err
		}
		all = append(all, risks...)
	}
	return all, nil
}

// verdictRisks are the single failures that status does not call survivable (D16). They cover what the model cannot see:
// the metadata, the recovery kit, pending copies and failed drills.
func (h *Risks) verdictRisks(ctx context.Context, v *api.Survival, req *api.DurabilityReq) (risks []durability.Risk) {
	for i := range v.Failures {
		f := &v.Failures[i]
		if f.Verdict == nil || f.Verdict.Outcome == api.OutcomeSafe {
			continue
		}
		event, p, what := h.eventOf(f, req)
		onlyPending := f.Verdict.Outcome == api.OutcomePending
		if f.Verdict.Outcome == api.OutcomeNeedsKit && f.Kind == api.LossDisk { // a kit from before a new drive still has its key
			kit := h.kits.Reminder(ctx)
			onlyPending = kit != nil && kit.State == api.KitOutdated
		}
		if onlyPending {
			if f.Unreadable.Segments == 0 {
				continue
			}
			p *= min(max(h.pendingAge().Value, durability.Years(24*time.Hour)), 1) // the wait is taken to last as long again
		}
		risks = append(risks, durability.SingleRisk(event, p, what+": "+f.Verdict.Answer))
	}
	return risks
}

// eventOf returns a failure as the model knows it, with its probability within a year and its name.
func (h *Risks) eventOf(f *api.SurvivalFailure, req *api.DurabilityReq) (e durability.Event, p float64, what string) {
	given := func(v *float64, assumed float64) float64 { return min(*cmp.Or(v, &assumed), 1) }
	if f.Kind == api.LossSite || f.Kind == api.LossMachine {
		return durability.Event{Cause: durability.SiteLoss}, given(req.SiteLoss, durability.AssumedDomain), "a fire or burglary"
	}
	buckets := 0
	for _, d := range h.drives.List() {
		if slices.Contains(f.Drives, d.Name) && !slices.Contains(e.Disks, diskOf(&d)) {
			if e.Disks = append(e.Disks, diskOf(&d)); d.Kind == drives.KindBucket {
				buckets++
			}
		}
	}
	what = "the loss of drive " + strings.Join(f.Drives, " and ")
	if len(e.Disks) == 0 {
		e.Disks, what = []string{f.Kind + " " + f.Name}, "the loss of the disk with the data directory"
	}
	switch {
	case f.Kind != api.LossDisk:
		what = "the loss of " + f.Kind + " " + f.Name
	case buckets == len(e.Disks):
		e.Cause = durability.AccountLoss
		return e, given(req.BucketLoss, durability.AssumedDomain), what
	case len(e.Disks) == 1 || f.LosesDataDir:
		e.Cause, e.Count = durability.DriveFailures, 1
		return e, given(req.AFR, durability.AssumedAFR), what
	}
	e.Cause = durability.DomainLoss
	return e, given(req.DomainLoss, durability.AssumedDomain), what
}
