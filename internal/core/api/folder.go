package api

// DuReq asks for the usage of a subtree.
type DuReq struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	// Savings asks for Du.Savings, which takes reading the extents of every file.
	Savings bool `json:"savings,omitempty"`
}

// Savings is what deduplication and compression take off Du.Bytes, for one copy of a subtree by itself. Holes, further
// names of a file, and content shared with other folders, snapshots or the trash are no savings.
type Savings struct {
	Deduplication int64 `json:"deduplication_bytes"`
	Compression   int64 `json:"compression_bytes"`
	Stored        int64 `json:"stored_bytes"`        // Du.Bytes less both
	Estimated     bool  `json:"estimated,omitempty"` // from a sample of the chunks
}

// ProtectionReq asks which copies a path can have.
type ProtectionReq struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	// Bytes is the size of one copy, usually Savings.Stored. With 0, costs are given as rates.
	Bytes int64 `json:"bytes,omitempty"`
}

// Protection lists the choices for the copies of a path. Their Space and Cost are for that path. The one with the ID
// InheritedProposal follows the parent folder.
type Protection struct {
	Choices []Proposal `json:"choices"`
	Note    string     `json:"note,omitempty"` // what they assume, or why there are none
}

// InheritedProposal is the Proposal.ID that removes the copies from a path's own policy.
const InheritedProposal = "inherit"
