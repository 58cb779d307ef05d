package durability

import "math"

// Cause is the reason why a copy loses data.
type Cause uint8

// The causes.
const (
	DriveFailures Cause = iota // more drives at once than there are parity shards
	LatentErrors               // a bad block that no redundancy was left for
	DomainLoss                 // a failure domain, after other failures or with too many shards in it
	ObjectLoss                 // the provider lost an object
	AccountLoss                // the whole bucket is gone
	SiteLoss                   // a site is gone, with all copies there
)

// String describes the cause.
func (c Cause) String() string {
	return [...]string{
		"drive failures", "latent sector errors", "loss of a failure domain",
		"objects lost by the provider", "loss of the whole bucket", "loss of the site",
	}[c]
}

// Mode is a failure mode: one way in which a copy loses segments despite its own redundancy.
type Mode struct {
	Cause    Cause
	Rate     float64 // events a year
	Fraction float64 // of all segments, lost in one event
	Restore  float64 // years until the lost segments are restored from another copy
}

const secondsAYear = 8766 * 3600

// hazard is the rate of an event that has probability p within a year.
func hazard(p float64) float64 { return -math.Log1p(-p) }

// modes returns the failure modes of the copy.
func (c *Copy) modes(s *System) []Mode {
	if c.Bucket != nil {
		return c.Bucket.withDefaults().modes(s)
	}
	return c.Drives.withDefaults(s).modes(s)
}

// restore returns the years that it takes to detect the loss of a fraction of the segments and to restore them.
func (c *Copy) restore(s *System, fraction float64) float64 {
	if c.Bucket != nil {
		b := c.Bucket.withDefaults()
		return b.restore(s, fraction)
	}
	d := c.Drives.withDefaults(s)
	return d.restore(s, fraction, d.Detect.Value)
}

func (b Bucket) restore(s *System, fraction float64) float64 {
	return b.Detect.Value + fraction*float64(s.Bytes)/b.Repair.Value/secondsAYear
}

// restore returns the years until the copy is readable again. That excludes rebuilding its redundancy.
func (d Drives) restore(s *System, fraction, detect float64) float64 {
	return detect + fraction*float64(s.Bytes)/d.Repair.Value/secondsAYear
}

func (b Bucket) modes(s *System) []Mode {
	n := s.segments()
	return possibleModes([]Mode{
		{ObjectLoss, n * hazard(b.ObjectLoss.Value), 1 / n, b.restore(s, 1/n) + max(b.Scrub.Value/2-b.Detect.Value, 0)},
		{AccountLoss, hazard(b.AccountLoss.Value), 1, b.restore(s, 1)},
	})
}

// possibleModes drops the modes whose rate is zero.
func possibleModes(modes []Mode) (out []Mode) {
	for _, m := range modes {
		if m.Rate > 0 {
			out = append(out, m)
		}
	}
	return out
}

// The absorbing states of Drives.Chain.
const (
	endDrives = iota
	endLatent
	endDomain      // after other failures
	endDomainAlone // by itself: hits all groups at once
	ends
)

// modes solves the chain of the drives, and turns each of its absorbing states into a failure mode.
func (d Drives) modes(s *System) []Mode {
	mean, p := d.Chain(s).Solve()
	if math.IsInf(mean, 1) {
		return nil
	}
	n, groups := s.segments(), 1.0
	lost := d.share(d.M + 1) // of the segments, when M+1 drives are down
	if d.Clustered {
		groups = float64(d.Count) / float64(d.width())
		lost = 1 / groups
	}
	lost = max(lost, 1/n)
	return possibleModes([]Mode{
		{DriveFailures, groups * p[endDrives] / mean, lost, d.restore(s, lost, d.Detect.Value)},
		{LatentErrors, groups * p[endLatent] / mean, 1 / n, d.restore(s, 1/n, d.Scrub.Value/2)},
		{DomainLoss, groups * p[endDomain] / mean, lost, d.restore(s, lost, d.Detect.Value)},
		{DomainLoss, p[endDomainAlone] / mean, 1, d.restore(s, 1, d.Detect.Value)},
	})
}

// share returns the fraction of the segments that have a shard on each of e given drives, if segments are spread
// evenly over all drives.
func (d Drives) share(e int) float64 {
	f := 1.0
	for i := range e {
		f *= float64(d.width()-i) / float64(d.Count-i)
	}
	return f
}

// degradedSegments returns the expected number of segments that lack e shards, given that at least one does.
func (d Drives) degradedSegments(e int, s *System) float64 {
	f, n := d.share(e), s.segments()
	return n * f / -math.Expm1(n*math.Log1p(-f))
}

// rebuildBytes returns how many bytes must be rebuilt until no segment lacks e shards: one shard of each segment that
// does.
func (d Drives) rebuildBytes(e int, s *System) float64 {
	if d.Clustered {
		return float64(d.DriveBytes)
	}
	f := d.share(e) / d.share(1)
	return max(f*float64(d.DriveBytes), d.degradedSegments(e, s)*float64(s.Segment)/float64(d.K))
}

// exposure is a transient state of Drives.Chain: the number of shards that the most degraded segment lacks. It
// is wide after the loss of a failure domain, when all drives of that domain must be rebuilt instead of one.
type exposure struct {
	lacks int
	wide  bool
}

// state returns the index of an exposure in the chain. The wide exposures come last.
func (d Drives) state(x exposure) int {
	if x.wide {
		return d.M + x.lacks
	}
	return x.lacks
}

// drivesToRebuild returns how many drives' worth of data must be rebuilt: one, or a whole domain for a wide exposure.
func (d Drives) drivesToRebuild(x exposure) float64 {
	if !x.wide {
		return 1
	}
	return float64(d.Count) / float64(d.Domains)
}

// Chain builds the Markov chain of one fixed group of drives, or of all drives if placement is declustered.
// Failures raise the exposure, repairs lower it, and data is lost beyond M missing shards. Unlike Evaluate,
// Chain does not fill in defaults.
func (d Drives) Chain(s *System) *Chain {
	all := []exposure{{}}
	for _, wide := range []bool{false, true} {
		for e := 1; e <= d.M && (!wide || d.Domains > 0); e++ {
			all = append(all, exposure{e, wide})
		}
	}
	c, drive := NewChain(len(all), ends), hazard(d.AFR.Value)
	for _, x := range all {
		e := x.lacks
		d.addFailure(c, s, x, exposure{e + 1, x.wide}, d.threateningDrives(e, s)*drive, endDrives)
		if d.Domains > 0 {
			step, end := (d.width()+d.Domains-1)/d.Domains, endDomain
			if e == 0 {
				end = endDomainAlone
			}
			hit := d.Domains
			if d.Clustered {
				hit = min(hit, d.width())
			}
			d.addFailure(c, s, x, exposure{e + step, true}, float64(hit)*hazard(d.DomainLoss.Value), end)
		}
		if e > 0 {
			less := exposure{e - 1, x.wide && e > 1}
			c.Move(d.state(x), d.state(less), 1/(d.Detect.Value+d.drivesToRebuild(x)*d.rebuildBytes(e, s)/d.Repair.Value/secondsAYear))
		}
		if e == d.M {
			c.End(d.state(x), endLatent, d.latent()*d.drivesToRebuild(x)*d.criticalBytes(s))
		}
	}
	return c
}

// threateningDrives returns the expected number of drives whose failure takes another shard from a segment that lacks e.
func (d Drives) threateningDrives(e int, s *System) float64 {
	if d.Clustered {
		return float64(d.width() - e)
	}
	p := float64(d.width()-e) / float64(d.Count-e)
	return float64(d.Count-e) * -math.Expm1(d.degradedSegments(e, s)*math.Log1p(-p))
}

// latent returns the rate of new bad blocks, per byte and year.
func (d Drives) latent() float64 { return d.Latent.Value / 1e12 }

// criticalBytes returns how many bytes have no redundancy left at the highest exposure. One bad block among them
// loses data.
func (d Drives) criticalBytes(s *System) float64 {
	switch {
	case d.M > 0:
		return float64(d.K) * d.rebuildBytes(d.M, s)
	case d.Clustered:
		return float64(d.width()) * float64(d.DriveBytes)
	}
	return float64(s.Bytes)
}

// addFailure adds a failure that raises the exposure. If it uses up the redundancy, an undiscovered bad block loses data
// at once. On average, bad blocks have accumulated for half a scrub interval.
func (d Drives) addFailure(c *Chain, s *System, from, to exposure, rate float64, end int) {
	switch {
	case to.lacks > d.M:
		c.End(d.state(from), end, rate)
	case to.lacks == d.M:
		bad := -math.Expm1(-d.latent() * d.Scrub.Value / 2 * d.drivesToRebuild(to) * d.criticalBytes(s))
		c.End(d.state(from), endLatent, rate*bad)
		c.Move(d.state(from), d.state(to), rate*(1-bad))
	default:
		c.Move(d.state(from), d.state(to), rate)
	}
}
