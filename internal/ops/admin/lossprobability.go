package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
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
	routes *route.Table
	kits   *Kits
}

// Chance estimates the probability that the store, in its current state, loses any data within a year. It
// combines the single failures that v, the survival verdict of status, reports as fatal with the multiple
// failures that the durability model derives from the stored layouts.
//
// groups holds the statuses of the further metadata groups, with nil for an unreachable one. req may override the
// assumed failure rates. The cost of a call does not grow with the amount of data.
func (h *Risks) Chance(ctx context.Context, v *api.Survival, groups map[uint32]*api.Status, req api.DurabilityReq) api.Chance {
	const unknown = "not known"
	sum, err := h.tally.Summary(ctx)
	switch lost := sum.Classes[redundancy.Lost].Segments > 0 || anyLost(groups); {
	case err != nil:
		return api.Chance{Odds: unknown, Why: err.Error()}
	case lost && drives.HasBucketOutage(h.drives): // D28
		return api.Chance{Odds: unknown, Why: "A bucket is unreachable, and some data has no other copy."}
	case lost:
		return api.Chance{Loss: new(1.0), Odds: durability.Odds(1), Why: "Some data cannot be read now. It is lost unless its drives come back."}
	case !v.Known:
		return api.Chance{Odds: unknown, Why: "Not all copies are counted yet."}
	}
	layouts := map[redundancy.Layout]int64{}
	missing := sum.Classes[redundancy.Critical].Segments+sum.Classes[redundancy.Degraded].Segments > 0
	maps.Copy(layouts, sum.Layouts)
	for _, g := range groups {
		if g == nil {
			continue // v.Known is false if a group is unreachable
		}
		for _, use := range g.Layouts {
			var l redundancy.Layout
			for i := range min(len(l), len(use.K), len(use.M)) {
				l[i].K, l[i].M = use.K[i], use.M[i]
			}
			layouts[l] += use.Bytes
		}
		missing = missing || g.Redundancy.Critical.Segments+g.Redundancy.Degraded.Segments > 0
	}
	today, afterEviction := h.verdictRisks(ctx, v, &req)
	if len(afterEviction) > 0 {
		layouts = withEvictableCopy(layouts, stayingDrives(h.drives))
	}
	risks, err := h.layoutRisks(ctx, layouts, v, req)
	if err != nil {
		return api.Chance{Odds: unknown, Why: err.Error()}
	}
	today = append(today, risks...)
	loss, counted := durability.Combine(today)
	out := api.Chance{Loss: &loss, Odds: durability.Odds(loss), Why: "None of the modelled failures can lose data."}
	restsOnBucket := false
	if len(counted) > 0 {
		out.Why = "The largest risk is " + counted[0].Text + "." + h.bucketAssumption(counted[0], &req)
		if missing { // the rounded odds may hide it
			out.Why += " Some copies are missing now, and are not counted."
		}
		restsOnBucket = len(counted[0].Events) == 1 && counted[0].Events[0].Cause == durability.AccountLoss
	} else if len(layouts) == 0 {
		return api.Chance{Odds: unknown, Why: "Too little is stored yet."}
	}
	if later, _ := durability.Combine(append(today, afterEviction...)); len(afterEviction) > 0 && durability.Odds(later) != out.Odds {
		out.Why += " After " + afterEviction[0].Text + ", the chance will be " + durability.Odds(later) +
			", because some files will be only in the bucket."
		if assumed := h.bucketAssumption(afterEviction[0], &req); !strings.Contains(out.Why, assumed) {
			out.Why += assumed
		}
		restsOnBucket = true
	}
	if i := slices.IndexFunc(v.Weaknesses, func(w api.Weakness) bool { return w.Bucket }); i >= 0 && restsOnBucket {
		out.Why += " " + v.Weaknesses[i].Remedy
	}
	return out
}

// withEvictableCopy adds one replica, on the next hotter tier, to the data whose only permanent copy is in a bucket. Layouts
// leave out evictable copies, so the caller must know that none of that data has lost its last one yet.
func withEvictableCopy(layouts map[redundancy.Layout]int64, staying tierDrives) map[redundancy.Layout]int64 {
	out := map[redundancy.Layout]int64{}
	for l, bytes := range layouts {
		if c := l.Copies(); len(c) == 1 && c[0].Replicas == 1 &&
			!slices.ContainsFunc(staying.on(c[0].Tier), func(e drives.Entry) bool { return e.Kind != drives.KindBucket }) {
			for i, tier := range slices.Backward(fsapi.Tiers()[:fsapi.TierRank(c[0].Tier)]) {
				if len(staying.on(tier)) > 0 {
					l[i].K = 1
					break
				}
			}
		}
		out[l] += bytes
	}
	return out
}

// Layouts returns api.Status.Layouts of this group.
func (h *Copies) Layouts(ctx context.Context) (list []api.LayoutUse) {
	sum, _ := h.tally.Summary(ctx) // Redundancy reports the error
	for l, bytes := range sum.Layouts {
		list = append(list, api.LayoutUse{K: []int{l[0].K, l[1].K, l[2].K}, M: []int{l[0].M, l[1].M, l[2].M}, Bytes: bytes})
	}
	return list
}

// anyLost reports whether a group has data that cannot be read now.
func anyLost(groups map[uint32]*api.Status) bool {
	for _, s := range groups {
		if s != nil && s.Redundancy.Lost.Segments > 0 {
			return true
		}
	}
	return false
}

// bucketAssumption returns an explanatory sentence if the risk rests on the assumption of countsAsDisk, and else
// "".
func (h *Risks) bucketAssumption(r durability.Risk, req *api.DurabilityReq) string {
	for _, d := range stayingDrives(h.drives) {
		if countsAsDisk(&d, req) && slices.ContainsFunc(r.Events, func(e durability.Event) bool {
			return e.Cause == durability.AccountLoss && slices.Contains(e.Disks, diskOf(&d))
		}) {
			return " Strake does not know the provider of drive " + d.Name + ", and assumes that it fails as often as a single disk."
		}
	}
	return ""
}

// Samples returns Chance as a metric, unless it is not known.
func (h *Risks) Samples(ctx context.Context, v *api.Survival, groups map[uint32]*api.Status) []telemetry.Sample {
	loss := h.Chance(ctx, v, groups, api.DurabilityReq{}).Loss
	if loss == nil {
		return nil
	}
	const help = "Chance that anything is lost within a year, if the store stays as it is now."
	return []telemetry.Sample{{Name: "annual_loss_probability", Help: help, Gauge: true, Value: *loss}}
}

// countsAsDisk reports whether a drive is a bucket of unknown durability. It is modelled as a single disk, which
// it may well be.
func countsAsDisk(e *drives.Entry, req *api.DurabilityReq) bool {
	_, known := price.ByURL(e.Where)
	return e.Kind == drives.KindBucket && !known && req.BucketNines == nil && req.BucketLoss == nil
}

// accountLoss is the probability that the least reliable of some buckets is lost within a year.
func (h *Risks) accountLoss(buckets []string, req *api.DurabilityReq) float64 {
	if slices.ContainsFunc(h.drives.List(), func(e drives.Entry) bool { return slices.Contains(buckets, diskOf(&e)) && countsAsDisk(&e, req) }) {
		return givenOr(req.AFR, durability.AssumedAFR)
	}
	return givenOr(req.BucketLoss, durability.AssumedDomain)
}

func givenOr(probability *float64, assumed float64) float64 {
	return min(*cmp.Or(probability, &assumed), 1)
}

// The model assumes that data is spread over all drives of its tier, in at least minSegments segments of at most
// maxSegment bytes. This makes the estimate independent of how the data happens to be packed.
const (
	minSegments = 1 << 12
	maxSegment  = 64 << 20
)

// layoutRisks returns the modelled ways to lose all existing copies of some data. layouts holds the stored bytes
// for each layout.
func (h *Risks) layoutRisks(
	ctx context.Context, layouts map[redundancy.Layout]int64, v *api.Survival, asked api.DurabilityReq,
) (all []durability.Risk, err error) {
	repair, err := h.measuredRepair(ctx)
	if err != nil {
		return nil, err
	}
	req := asked
	req.BucketNines = cmp.Or(req.BucketNines, new(11.0)) // accountLoss allows for an unknown provider
	req.Ingest = new(0.0)                                // verdictRisks accounts for pending copies
	if sites := slices.DeleteFunc(slices.Clone(v.Failures), func(f api.SurvivalFailure) bool { return f.Kind != api.LossSite }); len(sites) > 1 {
		req.SiteLoss = new(0.0) // the model supports only one site, so leave sites to verdictRisks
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
		use := copiesUsage{copies: staying.possible(layout.Copies()), bytes: total, segments: max(total/maxSegment, minSegments)}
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
			} else {
				c.Bucket.AccountLoss = givenParameter(new(h.accountLoss(c.Disks, &asked)))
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

// verdictRisks returns the single failures that status does not report as survivable (D16). They cover the risks
// that the model cannot see: the metadata, the recovery kit, pending copies and failed drills.
//
// afterEviction has the failures that lose nothing until a drive fills up. Their Text is that condition.
func (h *Risks) verdictRisks(ctx context.Context, v *api.Survival, req *api.DurabilityReq) (today, afterEviction []durability.Risk) {
	for i := range v.Failures {
		f := &v.Failures[i]
		if f.Verdict == nil || f.Verdict.Outcome == api.OutcomeSafe {
			continue
		}
		event, p, what := h.eventOf(f, req)
		onlyPending := f.Verdict.Outcome == api.OutcomePending
		if f.Verdict.Outcome == api.OutcomeNeedsKit && f.Kind == api.LossDisk { // an outdated kit still opens the keyring
			kit := h.kits.Reminder(ctx)
			onlyPending = kit != nil && kit.State == api.KitOutdated
		}
		if onlyPending {
			if f.Unreadable.Segments == 0 {
				continue
			}
			p *= min(max(h.pendingAge().Value, durability.Years(24*time.Hour)), 1) // assume that it stays pending as long again, at least a day
		}
		if until := f.Verdict.SafeUntil; until != "" && f.Survives {
			afterEviction = append(afterEviction, durability.SingleRisk(event, p, until))
		} else {
			today = append(today, durability.SingleRisk(event, p, what+": "+f.Verdict.Answer))
		}
	}
	return today, afterEviction
}

// eventOf converts a failure to an event of the durability model, with its annual probability and a description.
func (h *Risks) eventOf(f *api.SurvivalFailure, req *api.DurabilityReq) (e durability.Event, p float64, what string) {
	if f.Kind == api.LossSite || f.Kind == api.LossMachine {
		return durability.Event{Cause: durability.SiteLoss}, givenOr(req.SiteLoss, durability.AssumedDomain), "a fire or burglary"
	}
	buckets := 0
	for _, d := range h.drives.List() {
		if slices.Contains(f.Drives, d.Name) && !slices.Contains(e.Disks, diskOf(&d)) {
			if e.Disks = append(e.Disks, diskOf(&d)); d.Kind == drives.KindBucket {
				buckets++
			}
		}
	}
	if what = "the loss of drive " + f.Name; len(f.Drives) > 1 {
		what = "the loss of the disk or domain of drives " + strings.Join(f.Drives, ", ")
	}
	if len(e.Disks) == 0 {
		e.Disks, what = []string{f.Kind + " " + f.Name}, "the loss of the disk with the data directory"
	}
	switch {
	case f.Kind != api.LossDisk:
		what = "the loss of " + f.Kind + " " + f.Name
	case buckets == len(e.Disks) && buckets == len(f.Drives) && !f.LosesDataDir:
		e.Cause = durability.AccountLoss
		return e, h.accountLoss(e.Disks, req), what
	case len(e.Disks) == 1 || f.LosesDataDir:
		e.Cause, e.Count = durability.DriveFailures, 1
		return e, givenOr(req.AFR, durability.AssumedAFR), what
	}
	e.Cause = durability.DomainLoss
	return e, givenOr(req.DomainLoss, durability.AssumedDomain), what
}
