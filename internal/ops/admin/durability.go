package admin

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/durability"
)

// durability estimates the annual probability of data loss: for the store and each list of copies in use, or for the
// one in the request.
func (h *Risks) durability(ctx context.Context, req api.DurabilityReq) (out api.Durability, err error) {
	out.Policies = []api.DurabilityOf{}
	if req.Copies == "" {
		v, err := h.Survival(ctx)
		if err != nil {
			return out, err
		}
		groups := h.groups.AddSurvival(ctx, v)
		chance := h.Chance(ctx, v, groups, req)
		out.Chance = &chance
	}
	if out.Redundancy, err = h.Redundancy(ctx); err != nil {
		return out, err
	}
	var further []api.DurabilityOf
	answers, missing := route.Gather(ctx, h.routes, apiv1.Durability, api.DurabilityReq{Brief: req.Brief})
	for _, a := range answers {
		AddRedundancy(&out.Redundancy, &a.Value.Redundancy)
		further = append(further, a.Value.Policies...)
	}
	if out.GroupErrors = missing; req.Brief {
		return out, nil
	}
	held, err := usageByCopies(ctx, h.meta, further...)
	if err != nil {
		return out, err
	}
	if req.Copies != "" {
		p, err := policy.Parse("copies=" + req.Copies)
		if err != nil {
			return out, err
		}
		held = []copiesUsage{hypothetical(p.Copies, held)}
	}
	repair, err := h.measuredRepair(ctx)
	if err != nil {
		return out, err
	}
	for _, use := range held {
		of, err := h.durabilityOf(use, repair, &req)
		if err != nil && req.Copies != "" {
			return out, err
		}
		if err != nil { // still report the others
			of = api.DurabilityOf{
				Copies: policy.Copies(use.copies).String(), Bytes: use.bytes, Segments: use.segments,
				Error: err.Error(), MissingField: fsapi.FieldOf(err), Terms: []api.DurabilityTerm{}, Inputs: []api.DurabilityInput{},
			}
		}
		out.Policies = append(out.Policies, of)
	}
	return out, nil
}

func (h *Copies) durabilityOf(use copiesUsage, repair durability.Figure, req *api.DurabilityReq) (api.DurabilityOf, error) {
	sys, err := h.system(use, repair, req)
	if err != nil {
		return api.DurabilityOf{}, err
	}
	r, err := durability.Evaluate(sys)
	if err != nil {
		return api.DurabilityOf{}, err
	}
	return durabilityText(use, &sys, &r), nil
}

// copiesUsage sums the segments whose policies ask for the same copies.
type copiesUsage struct {
	copies       []fsapi.CopySpec
	segments     int64
	bytes        int64 // segment bytes, not multiplied by the number of copies
	stored       int64 // bytes of all segments, whatever their copies
	hypothetical bool  // the data does not really have these copies
}

// usageByCopies sums the segments by the copies that they should have, largest sum first. It skips condemned
// segments, and includes the sums of further groups.
func usageByCopies(ctx context.Context, m *meta.Store, further ...api.DurabilityOf) ([]copiesUsage, error) {
	by, stored := map[string]*copiesUsage{}, int64(0)
	add := func(copies []fsapi.CopySpec, segments, bytes int64) {
		key := policy.Copies(copies).String()
		if by[key] == nil {
			by[key] = &copiesUsage{copies: copies}
		}
		by[key].segments += segments
		by[key].bytes += bytes
		stored += bytes
	}
	for i := range further {
		of := &further[i]
		p, err := policy.Parse("copies=" + of.Copies)
		if err != nil {
			return nil, err
		}
		add(p.Copies, max(of.Segments, of.Bytes/maxSegment), of.Bytes) // earlier releases report no segment count
	}
	err := m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.Condemned.IsZero() {
			add(s.Want, 1, s.Size)
		}
		return true
	})
	list := make([]copiesUsage, 0, len(by))
	for _, use := range by {
		use.stored = stored
		list = append(list, *use)
	}
	slices.SortFunc(list, func(a, b copiesUsage) int { return int(b.bytes>>1 - a.bytes>>1) })
	return list, err
}

// assumedBytes is the size assumed for an empty store.
const assumedBytes = 1 << 40

// hypothetical treats all stored data as if it should have the given copies.
func hypothetical(copies []fsapi.CopySpec, held []copiesUsage) copiesUsage {
	use := copiesUsage{copies: copies, hypothetical: true}
	for _, o := range held {
		use.segments += o.segments
		use.bytes += o.bytes
	}
	if use.bytes == 0 {
		use.segments, use.bytes = assumedBytes>>26, assumedBytes
	}
	return use
}

// measuredRepair returns the bytes per second of the recorded repairs and evacuations, or zero if
// there are none.
func (h *Copies) measuredRepair(ctx context.Context) (durability.Figure, error) {
	jobs, err := h.upkeep.Runner.Jobs(ctx)
	var bytes int64
	var took time.Duration
	for _, j := range jobs {
		if j.State == job.Done && (j.Kind == upkeep.JobRepair || j.Kind == upkeep.JobEvacuate) && j.Progress.DoneBytes > 0 && j.Ended.After(j.Started) {
			bytes += j.Progress.DoneBytes
			took += j.Ended.Sub(j.Started)
		}
	}
	if bytes == 0 || err != nil {
		return durability.Figure{}, err
	}
	return durability.Figure{Value: float64(bytes) / took.Seconds(), Source: durability.Measured}, nil
}

// system builds the input of the durability model.
func (h *Copies) system(use copiesUsage, repair durability.Figure, req *api.DurabilityReq) (durability.System, error) {
	stored := max(use.bytes, use.stored)
	from := durability.Measured
	if use.hypothetical {
		from = durability.Assumed
	}
	s := durability.System{
		Bytes: use.bytes, From: from, Segment: max(use.bytes/max(use.segments, 1), 1),
		SiteLoss: givenParameter(req.SiteLoss), Ingest: h.ingest(req.Ingest),
	}
	var counted []fsapi.CopySpec
	for i, spec := range use.copies {
		c, err := copyModel(h.drives, spec, req)
		if err != nil {
			return s, err
		}
		if c.Drives != nil && addsNoDisk(h.drives, spec, counted) {
			continue
		}
		if i > 0 {
			c.Pending = h.pendingAge()
		}
		if repair.Source == durability.Measured {
			switch {
			case c.Drives != nil: // jobs count whole segments, but rebuild one shard of each
				c.Drives.Repair = durability.Figure{Value: repair.Value / float64(c.Drives.K), Source: repair.Source}
			default:
				c.Bucket.Repair = repair
			}
		}
		if c.Drives != nil && h.config.Scrub.Deep > 0 {
			c.Drives.Scrub = durability.Figure{Value: durability.Years(h.config.Scrub.Deep), Source: durability.Given}
		}
		h.allowForSampling(&c, spec, stored)
		if c.Drives != nil && h.config.Repair.After > 0 {
			c.Drives.Detect = durability.Figure{Value: durability.Years(h.config.Repair.After), Source: durability.Given}
		}
		s.Copies, counted = append(s.Copies, c), append(counted, spec)
	}
	s.Copies = limitEvictable(s.Copies, counted)
	return s, nil
}

// neverRead is the scrub interval, in years, that models an object which is never scrubbed.
const neverRead = 100

// allowForSampling tells the model that scheduled scrubs read only a sample of a bucket (D16). bytes is what the bucket may hold.
func (h *Copies) allowForSampling(c *durability.Copy, spec fsapi.CopySpec, bytes int64) {
	list := h.drives.List()
	i := slices.IndexFunc(list, func(e drives.Entry) bool { return e.Tier == spec.Tier && e.Kind == drives.KindBucket })
	if i < 0 {
		return
	}
	s := h.config.Scrub
	every := durability.Figure{Value: neverRead, Source: durability.Given}
	if scrubs := drives.ScrubBudget(h.drives).For(list[i].ID, bytes).Rotation(bytes, s.Deep); !math.IsInf(scrubs, 1) {
		every.Value = min(scrubs*durability.Years(s.Deep), neverRead)
	}
	if c.Bucket != nil {
		c.Bucket.Scrub = every
	} else {
		c.Drives.Scrub = every
	}
}

// limitEvictable counts an evictable copy only while a permanent one is pending, since it may be evicted
// afterwards. A copy that may be evicted at any time is left out.
func limitEvictable(copies []durability.Copy, specs []fsapi.CopySpec) (list []durability.Copy) {
	var until durability.Figure
	for i, c := range copies {
		if !specs[i].Evictable && c.Pending.Value > until.Value {
			until = c.Pending
		}
	}
	for i, c := range copies {
		if specs[i].Evictable {
			if c.Until = until; until.Value <= c.Pending.Value {
				continue
			}
		}
		list = append(list, c)
	}
	return list
}

// ingest returns the segment bytes written per second: as given, or the average since the start.
func (h *Copies) ingest(given *float64) durability.Figure {
	if given != nil {
		return givenParameter(given)
	}
	up := max(h.clock.Now().Sub(h.started), time.Second)
	return durability.Figure{Value: float64(h.blob.Stats().BytesSealed) / up.Seconds(), Source: durability.Measured}
}

// pendingAge estimates how long data waits for its other copies: the age of the oldest pending copy,
// or a minute if none is pending.
func (h *Copies) pendingAge() durability.Figure {
	b := h.upkeep.Backlog()
	if b.Oldest.IsZero() {
		return durability.Figure{Value: durability.Years(time.Minute)}
	}
	return durability.Figure{Value: durability.Years(max(h.clock.Now().Sub(b.Oldest), time.Second)), Source: durability.Measured}
}

// maxTerms bounds the ways to lose data that are listed.
const maxTerms = 5

func durabilityText(use copiesUsage, sys *durability.System, r *durability.Result) api.DurabilityOf {
	out := api.DurabilityOf{
		Copies: policy.Copies(use.copies).String(), Bytes: use.bytes, Segments: use.segments, Hypothetical: use.hypothetical,
		Loss: r.Loss, BytesLost: r.Bytes, Terms: []api.DurabilityTerm{}, Inputs: []api.DurabilityInput{},
	}
	if !math.IsInf(r.Nines, 1) {
		out.Nines = &r.Nines
	}
	var names []string
	for _, c := range sys.Copies {
		names = append(names, c.Name)
	}
	for i, t := range r.Terms {
		if i == maxTerms || t.Rate == 0 {
			break
		}
		out.Terms = append(out.Terms, api.DurabilityTerm{Share: r.Share(t), Rate: t.Rate, Text: t.Explain(names)})
	}
	for _, in := range r.Inputs {
		out.Inputs = append(out.Inputs, api.DurabilityInput{
			Copy: in.Copy, Name: in.Name, Value: in.Text(), Number: in.Figure.Value, Unit: in.Unit, Source: in.Figure.Source.String(),
		})
	}
	return out
}

// CopiesInUse returns each list of copies that some stored segment should have. It reads all segment records.
func CopiesInUse(ctx context.Context, m *meta.Store) ([][]fsapi.CopySpec, error) {
	held, err := usageByCopies(ctx, m)
	var list [][]fsapi.CopySpec
	for _, use := range held {
		list = append(list, use.copies)
	}
	return list, err
}
