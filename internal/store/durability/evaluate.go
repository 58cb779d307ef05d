package durability

import (
	"cmp"
	"math"
	"slices"
)

// Result is the estimate for a System.
type Result struct {
	Loss     float64 // probability that anything is lost within a year
	Nines    float64 // -log10 of Loss; +Inf where it is 0
	Segments float64 // segments lost a year, on average
	Bytes    float64 // the same in bytes
	Copies   []CopyResult
	Terms    []Term  // the contributions to Loss, the greatest first
	Inputs   []Input // all parameters of the estimate
}

// CopyResult is the estimate for one copy, as if there were no others.
type CopyResult struct {
	Name  string
	Loss  float64 // probability that it loses anything within a year
	Mean  float64 // mean time to data loss, in years; may be +Inf
	Modes []Mode
}

// Term is one way to lose data: a cause for each copy, such that all copies lose the same segments.
type Term struct {
	Rate     float64 // events a year
	Segments float64 // lost a year, on average
	// Age is the range of ages of the affected data, in years. Its upper bound may be +Inf.
	Age    [2]float64
	Copies []int   // the copies that the oldest of this data has, as indexes into System.Copies
	Causes []Cause // one for each of Copies; all SiteLoss entries are the same event

	hit float64 // probability that the causes take any data of this age
}

// Input is one parameter of the estimate.
type Input struct {
	Copy   string // "" for the whole system
	Name   string
	Unit   string
	Figure Figure
}

// Evaluate estimates the durability of s. It returns fsapi.Invalid if s fails Check.
func Evaluate(s System) (Result, error) {
	var r Result
	if err := s.Check(); err != nil {
		return r, err
	}
	modes := make([][]Mode, len(s.Copies))
	for i := range s.Copies {
		modes[i] = s.Copies[i].modes(&s)
		r.Copies = append(r.Copies, evaluateCopy(s.Copies[i].Name, modes[i]))
	}
	rate := 0.0
	for _, a := range s.ages() {
		r.Terms = append(r.Terms, a.terms(a.copies, nil, modes)...)
		for _, site := range s.sites(a.copies) {
			r.Terms = append(r.Terms, a.siteTerms(&s, site, modes)...)
		}
	}
	s.countOnce(r.Terms)
	r.Terms = s.mergeAges(r.Terms)
	slices.SortStableFunc(r.Terms, func(a, b Term) int { return cmp.Compare(b.Rate, a.Rate) })
	for _, t := range r.Terms {
		rate += t.Rate
		r.Segments += t.Segments
	}
	r.Loss = -math.Expm1(-rate)
	r.Nines, r.Bytes = -math.Log10(r.Loss), r.Segments*float64(s.Segment)
	r.Inputs = s.inputs()
	return r, nil
}

// countOnce removes from each term's rate the events that also lose younger data, so that the rates can be
// added. A fire, for example, destroys new and old data in one event.
func (s *System) countOnce(terms []Term) {
	for i := range terms {
		for j := range terms {
			if older, younger := &terms[i], &terms[j]; younger.Age[0] < older.Age[0] && s.hasCauses(older, younger) {
				older.Rate *= 1 - younger.hit
			}
		}
	}
}

// mergeAges joins the terms of adjacent ages that describe the same events. countOnce leaves such an event with
// the youngest data, so a fire would otherwise seem to lose only that. terms must be ordered by age.
func (s *System) mergeAges(terms []Term) (merged []Term) {
	for _, t := range terms {
		i := slices.IndexFunc(merged, func(younger Term) bool {
			return younger.Age[1] == t.Age[0] && s.hasCauses(&t, &younger) && s.hasCauses(&younger, &t)
		})
		if i < 0 {
			merged = append(merged, t)
			continue
		}
		t.Age[0] = merged[i].Age[0]
		t.Rate += merged[i].Rate
		t.Segments += merged[i].Segments
		merged[i] = t
	}
	return merged
}

// hasCauses reports whether each cause of o is the same event as one of t.
func (s *System) hasCauses(t, o *Term) bool {
	for i, cause := range o.Causes {
		found := false
		for j, c := range t.Copies {
			found = found || t.Causes[j] == cause && (c == o.Copies[i] || cause == SiteLoss && s.Copies[c].Site == s.Copies[o.Copies[i]].Site)
		}
		if !found {
			return false
		}
	}
	return true
}

func evaluateCopy(name string, modes []Mode) CopyResult {
	rate := 0.0
	for _, m := range modes {
		rate += m.Rate
	}
	return CopyResult{Name: name, Loss: -math.Expm1(-rate), Mean: 1 / rate, Modes: modes}
}

// ageRange is the data within a range of ages, in years, throughout which it has the same copies.
type ageRange struct {
	from, to float64
	segments float64
	copies   []int
}

// ages divides the data into ranges of age with the same copies, the youngest first. A bounded range holds the
// data that is written during its length, up to the stored amount in total. The last range holds all stored
// data, even in a store that was filled a moment ago: that data spends the rest of the year there.
func (s *System) ages() (ages []ageRange) {
	edges := []float64{0}
	for _, c := range s.Copies {
		edges = append(edges, c.Pending.Value, c.Until.Value)
	}
	slices.Sort(edges)
	edges = append(slices.Compact(edges), math.Inf(1))
	rest := s.segments()
	for i, from := range edges[:len(edges)-1] {
		a := ageRange{from: from, to: edges[i+1], segments: s.segments()}
		if !math.IsInf(a.to, 1) {
			a.segments = min(rest, s.Ingest.Value*secondsAYear*(a.to-from)/float64(s.Segment))
			rest -= a.segments
		}
		for j, c := range s.Copies {
			if c.Pending.Value <= from && (c.Until.Value == 0 || from < c.Until.Value) {
				a.copies = append(a.copies, j)
			}
		}
		if a.segments > 0 {
			ages = append(ages, a)
		}
	}
	return ages
}

// terms returns a term for each combination of one failure mode per copy. chosen has the modes that are fixed
// already, and copies the copies that still need one.
func (a *ageRange) terms(copies []int, chosen []Mode, modes [][]Mode) (terms []Term) {
	if len(copies) == 0 {
		return []Term{a.term(chosen)}
	}
	for _, m := range modes[copies[0]] {
		terms = append(terms, a.terms(copies[1:], append(chosen[:len(chosen):len(chosen)], m), modes)...)
	}
	return terms
}

// term computes how often the given modes overlap in time and hit the same segments.
func (a *ageRange) term(modes []Mode) Term {
	t := Term{Age: [2]float64{a.from, a.to}, Copies: a.copies}
	common := a.segments
	for _, m := range modes {
		t.Causes = append(t.Causes, m.Cause)
		common *= m.Fraction
	}
	mean, _ := overlapChain(modes).Solve() // finite, since every mode has a positive rate
	t.hit = min(common, 1)
	t.Rate = t.hit / mean
	t.Segments = common / mean
	return t
}

// sites returns the distinct sites of the given copies.
func (s *System) sites(copies []int) (sites []string) {
	for _, i := range copies {
		if site := s.Copies[i].Site; site != "" && !slices.Contains(sites, site) {
			sites = append(sites, site)
		}
	}
	return sites
}

// siteTerms returns the terms in which a site is lost with all its copies, while the copies elsewhere lose the
// same data independently.
func (a *ageRange) siteTerms(s *System, site string, modes [][]Mode) []Term {
	gone := Mode{Cause: SiteLoss, Rate: hazard(s.SiteLoss.Or(AssumedDomain).Value), Fraction: 1}
	if gone.Rate == 0 {
		return nil
	}
	var elsewhere []int
	for _, i := range a.copies {
		if s.Copies[i].Site != site {
			elsewhere = append(elsewhere, i)
			continue
		}
		gone.Restore = max(gone.Restore, s.Copies[i].restore(s, 1))
	}
	terms := a.terms(elsewhere, []Mode{gone}, modes)
	for t := range terms {
		causes, next := make([]Cause, len(a.copies)), terms[t].Causes[1:]
		for j, i := range a.copies {
			if s.Copies[i].Site == site {
				causes[j] = SiteLoss
				continue
			}
			causes[j], next = next[0], next[1:]
		}
		terms[t].Causes = causes
	}
	return terms
}

// overlapChain builds the chain for copies that fail and are restored independently. Bit i of a state is set while
// copy i lacks the segments. The chain ends when all bits are set.
func overlapChain(modes []Mode) *Chain {
	all := 1<<len(modes) - 1
	c := NewChain(all, 1)
	for state := range all {
		for i, m := range modes {
			switch to := state ^ 1<<i; {
			case to == all:
				c.End(state, 0, m.Rate)
			case to > state:
				c.Move(state, to, m.Rate)
			default:
				c.Move(state, to, 1/m.Restore)
			}
		}
	}
	return c
}

// inputs lists every parameter, with defaults filled in.
func (s *System) inputs() []Input {
	in := []Input{
		{"", "data", "bytes", Figure{float64(s.Bytes), s.From}},
		{"", "segment", "bytes", Figure{float64(s.Segment), s.From}},
		{"", "written", "bytes/s", s.Ingest},
	}
	if slices.ContainsFunc(s.Copies, func(c Copy) bool { return c.Site != "" }) {
		in = append(in, Input{"", "loss of a site", "probability a year", s.SiteLoss.Or(AssumedDomain)})
	}
	for i := range s.Copies {
		c := &s.Copies[i]
		add := func(name, unit string, f Figure) { in = append(in, Input{c.Name, name, unit, f}) }
		if c.Pending.Value > 0 {
			add("pending for", "years", c.Pending)
		}
		if c.Until.Value > 0 {
			add("may go after", "years", c.Until)
		}
		if c.Bucket != nil {
			b := c.Bucket.withDefaults()
			add("loss of an object", "probability a year", b.ObjectLoss)
			add("loss of the bucket", "probability a year", b.AccountLoss)
			add("a loss is noticed after", "years", b.Detect)
			if b.Scrub.Value > 0 {
				add("scrubs have read all of it after", "years", b.Scrub)
			}
			add("repair", "bytes/s", b.Repair)
			continue
		}
		d := c.Drives.withDefaults(s)
		add("bytes on a drive", "bytes", Figure{float64(d.DriveBytes), s.From})
		add("drive failures", "probability a year", d.AFR)
		if d.Domains > 0 {
			add("loss of a failure domain", "probability a year", d.DomainLoss)
		}
		add("latent bad blocks", "per 10^12 bytes a year", d.Latent)
		add("scrub every", "years", d.Scrub)
		add("repair starts after", "years", d.Detect)
		add("repair", "bytes/s", d.Repair)
	}
	return in
}
