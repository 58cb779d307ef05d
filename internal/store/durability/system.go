package durability

import (
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// System is the input of the model: an amount of data and its copies.
type System struct {
	Bytes   int64  // total size of the segments, without redundancy; > 0
	From    Source // of Bytes, Segment, and Drives.DriveBytes
	Segment int64  // bytes of a segment; > 0
	Ingest  Figure // bytes a second that are written; only counts with Copy.Pending
	Copies  []Copy // at least one, at most MaxCopies; the first has no Pending
	// SiteLoss is the annual probability that a site is destroyed, with every copy there.
	SiteLoss Figure
}

// MaxCopies is how many copies a System may have.
const MaxCopies = 6

// Copy is one full representation of the data, on drives or in a bucket.
type Copy struct {
	Name string // for display, such as "hot"
	// Pending is the age of data, in years, at which this copy is written. It is 0 for a copy that is written
	// before the acknowledgement.
	Pending Figure
	// Until is the age of data, in years, from which this copy may have been evicted. It is greater than
	// Pending, or 0 for a permanent copy.
	Until Figure
	// Site is the copy's location. Copies at the same site are lost together with it. An empty Site is never
	// lost.
	Site string
	// Disks names the copy's disks or buckets, so that Combine can recognize failures that systems share.
	Disks []string

	Drives *Drives // one of the two is set
	Bucket *Bucket
}

// Drives has the parameters of a copy on drives. A zero Figure gets a default. To set a parameter to 0, give it
// a Source other than Assumed.
type Drives struct {
	K, M  int // data and parity shards; replicas are 1 and N-1
	Count int // drives that hold shards; ≥ K+M
	// Clustered means that the drives form fixed groups of K+M. Otherwise placement is declustered: each segment
	// has its own choice of drives.
	Clustered bool
	// DriveBytes is the data on one drive, which is rebuilt when it fails. 0 means an even share of this copy.
	DriveBytes int64
	Domains    int // failure domains the drives are spread over; 0: each drive is its own, and no domain fails

	AFR        Figure // probability that a drive fails within a year, 0 ≤ AFR < 1
	DomainLoss Figure // the same for the permanent loss of a domain with all its drives
	Latent     Figure // bad blocks that appear in 10^12 bytes a year
	Scrub      Figure // years between two verifications of a block
	Repair     Figure // bytes a second that repair restores, all drives together; > 0
	Detect     Figure // years from a failure until repair starts
}

// Bucket has the parameters of a copy in an object store.
type Bucket struct {
	ObjectLoss  Figure // probability that an object is lost within a year, as the provider states: 1e-11 is "eleven nines"
	AccountLoss Figure // the same of the whole bucket: closed, deleted, locked out
	Detect      Figure // years until a loss is noticed
	// Scrub is the years between two reads of an object. A listing does not show that an object has the wrong
	// content, so its loss is noticed after half of that, if that is later than Detect.
	Scrub  Figure
	Repair Figure // bytes a second that are copied there again; > 0
}

func (d Drives) width() int { return d.K + d.M }

// withDefaults returns d with defaults for the unset parameters.
func (d Drives) withDefaults(s *System) Drives {
	d.AFR, d.DomainLoss = d.AFR.Or(AssumedAFR), d.DomainLoss.Or(AssumedDomain)
	d.Latent, d.Repair = d.Latent.Or(AssumedLatent), d.Repair.Or(AssumedRepair)
	d.Scrub, d.Detect = d.Scrub.Or(AssumedScrub/365.25), d.Detect.Or(AssumedDetect/365.25)
	if d.DriveBytes == 0 {
		d.DriveBytes = int64(math.Ceil(float64(s.Bytes) * float64(d.width()) / float64(d.K) / float64(d.Count)))
	}
	return d
}

// withDefaults returns b with defaults for the unset parameters. ObjectLoss has no default.
func (b Bucket) withDefaults() Bucket {
	b.AccountLoss, b.Repair = b.AccountLoss.Or(AssumedDomain), b.Repair.Or(AssumedRepair)
	b.Detect = b.Detect.Or(AssumedScrub / 365.25)
	return b
}

// Check returns fsapi.Invalid if a parameter is out of range, or if data of some age has no copy.
func (s *System) Check() error {
	switch {
	case s.Bytes <= 0 || s.Segment <= 0:
		return fsapi.Errorf(fsapi.Invalid, "durability: %d bytes in segments of %d: both must be positive", s.Bytes, s.Segment)
	case len(s.Copies) == 0 || len(s.Copies) > MaxCopies:
		return fsapi.Errorf(fsapi.Invalid, "durability: %d copies: want 1 to %d", len(s.Copies), MaxCopies)
	case s.Copies[0].Pending.Value != 0:
		return fsapi.Errorf(fsapi.Invalid,
			"durability: copy %s: the first copy is written before the acknowledgement, it is never pending", s.Copies[0].Name)
	case anyInvalid(s.Ingest, s.SiteLoss) || s.SiteLoss.Value >= 1:
		return fsapi.Errorf(fsapi.Invalid, "durability: ingest of %v bytes a second, loss of a site with probability %v", s.Ingest.Value, s.SiteLoss.Value)
	}
	stays := false
	for i := range s.Copies {
		if err := s.Copies[i].check(); err != nil {
			return err
		}
		stays = stays || s.Copies[i].Until.Value == 0
	}
	if !stays {
		return fsapi.Errorf(fsapi.Invalid, "durability: every copy goes: want one that stays")
	}
	for _, a := range s.ages() {
		if len(a.copies) == 0 {
			return fsapi.Errorf(fsapi.Invalid, "durability: there is no copy of data of an age from %s to %s", formatYears(a.from), formatYears(a.to))
		}
	}
	return nil
}

func (c *Copy) check() error {
	invalid := func(format string, args ...any) error {
		return fsapi.Errorf(fsapi.Invalid, "durability: copy "+c.Name+": "+format, args...)
	}
	if (c.Drives == nil) == (c.Bucket == nil) {
		return invalid("want it either on drives or in a bucket")
	}
	if anyInvalid(c.Pending, c.Until) || c.Until.Value > 0 && c.Until.Value <= c.Pending.Value {
		return invalid("there from an age of %v years to one of %v", c.Pending.Value, c.Until.Value)
	}
	if b := c.Bucket; b != nil {
		if b.ObjectLoss == (Figure{}) {
			return invalid("give the probability that the provider loses an object within a year")
		}
		if anyInvalid(b.ObjectLoss, b.AccountLoss, b.Detect, b.Scrub, b.Repair) || b.ObjectLoss.Value >= 1 || b.AccountLoss.Value >= 1 {
			return invalid("a probability is not in [0, 1), or a time or rate is negative")
		}
		return checkRepairRate(c, b.Repair)
	}
	d := c.Drives
	switch {
	case d.K < 1 || d.M < 0 || d.width() > 255:
		return invalid("%d+%d shards", d.K, d.M)
	case d.Count < d.width():
		return invalid("%d drives are too few for %d+%d: want at least %d", d.Count, d.K, d.M, d.width())
	case d.Domains < 0 || d.Domains > d.Count || d.DriveBytes < 0:
		return invalid("%d failure domains of %d drives with %d bytes each", d.Domains, d.Count, d.DriveBytes)
	case anyInvalid(d.AFR, d.DomainLoss, d.Latent, d.Scrub, d.Repair, d.Detect) || d.AFR.Value >= 1 || d.DomainLoss.Value >= 1:
		return invalid("a probability is not in [0, 1), or a time or rate is negative")
	}
	return checkRepairRate(c, d.Repair)
}

func checkRepairRate(c *Copy, repair Figure) error {
	if repair.Value == 0 && repair.Source != Assumed {
		return fsapi.Errorf(fsapi.Invalid, "durability: copy %s: repair of 0 bytes a second never ends", c.Name)
	}
	return nil
}

// anyInvalid reports whether any value is negative, infinite or NaN.
func anyInvalid(figures ...Figure) bool {
	for _, f := range figures {
		if !(f.Value >= 0) || math.IsInf(f.Value, 0) {
			return true
		}
	}
	return false
}

// segments returns the number of segments, rounded up.
func (s *System) segments() float64 { return math.Ceil(float64(s.Bytes) / float64(s.Segment)) }
