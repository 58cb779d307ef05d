package api

// DurabilityReq requests an estimate of the probability of data loss. Copies evaluates a hypothetical policy instead of
// those in use. Rates are per year. A nil parameter is measured, taken from the provider, or assumed.
type DurabilityReq struct {
	Copies      string   `json:"copies,omitempty"`
	AFR         *float64 `json:"afr,omitempty"`          // probability that a drive fails
	Latent      *float64 `json:"latent,omitempty"`       // bad blocks in 10^12 bytes
	DomainLoss  *float64 `json:"domain_loss,omitempty"`  // probability that a failure domain is lost for good
	SiteLoss    *float64 `json:"site_loss,omitempty"`    // probability that this machine is lost with all its drives
	BucketNines *float64 `json:"bucket_nines,omitempty"` // object durability that the provider states, such as 11
	BucketLoss  *float64 `json:"bucket_loss,omitempty"`  // probability that the whole bucket is lost
	Ingest      *float64 `json:"ingest,omitempty"`       // bytes per second that are written
	Brief       bool     `json:"brief,omitempty"`        // leave out Durability.Policies, which takes reading every segment record
}

// Chance is the probability that a store loses anything within a year, if it stays as it is now.
type Chance struct {
	Loss *float64 `json:"loss,omitempty"` // absent while it is not known
	Odds string   `json:"odds"`           // Loss for people, as in "1 in 1,000"
	Why  string   `json:"why"`            // the largest risk, or why Loss is absent
}

// Durability is how likely data is to be lost within a year.
type Durability struct {
	// Chance is the figure for the whole store. It is absent with DurabilityReq.Copies, and from an earlier release.
	Chance *Chance `json:"chance,omitempty"`
	// Policies has each policy by itself. They share causes, such as a fire, so their figures must not be added.
	Policies []DurabilityOf `json:"policies"`
	// Redundancy is the current state. Policies assumes that all copies exist.
	Redundancy Redundancy `json:"redundancy"`
	// GroupErrors says which metadata groups are not included, and why.
	GroupErrors string `json:"missing,omitempty"`
}

// DurabilityOf is the estimate for all data with the same copies setting.
type DurabilityOf struct {
	Copies       string            `json:"copies"`
	Bytes        int64             `json:"bytes"`
	Segments     int64             `json:"segments,omitempty"`
	Hypothetical bool              `json:"supposed,omitempty"` // no data is stored this way yet
	Loss         float64           `json:"loss"`               // probability that anything is lost
	Nines        *float64          `json:"nines,omitempty"`    // -log10 of loss; absent where nothing can be lost
	BytesLost    float64           `json:"bytes_lost"`         // on average
	Error        string            `json:"error,omitempty"`    // why there is no estimate
	MissingField string            `json:"needs,omitempty"`    // with Error: the field of the request that must be given
	Terms        []DurabilityTerm  `json:"terms"`              // the ways to lose data, the likeliest first
	Inputs       []DurabilityInput `json:"inputs"`
}

// DurabilityTerm is one way to lose data.
type DurabilityTerm struct {
	Share float64 `json:"share"` // of all losses
	Rate  float64 `json:"rate"`  // per year
	Text  string  `json:"text"`
}

// DurabilityInput is a parameter of the estimate. Source is assumed, given, stated or measured.
type DurabilityInput struct {
	Copy   string  `json:"copy,omitempty"`
	Name   string  `json:"name"`
	Value  string  `json:"value"` // for display
	Number float64 `json:"figure"`
	Unit   string  `json:"unit"` // of Number
	Source string  `json:"source"`
}
