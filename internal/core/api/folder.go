package api

// DuReq asks for the usage of a subtree.
type DuReq struct {
	Volume string `json:"volume,omitempty"`
	Path   string `json:"path"`
	// Savings requests Du.Savings, for which the server reads the extents of every file.
	Savings bool `json:"savings,omitempty"`
}

// Savings counts the bytes that deduplication and compression save within one copy of a subtree. Holes, hard links,
// and content shared with other folders, snapshots or the trash do not count as savings.
type Savings struct {
	Deduplication int64 `json:"deduplication_bytes"`
	Compression   int64 `json:"compression_bytes"`
	Stored        int64 `json:"stored_bytes"`        // Du.Bytes minus both savings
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
	Note    string     `json:"note,omitempty"` // the assumptions behind Choices, or why there are none
}

// InheritedProposal is the Proposal.ID that removes the copies from a path's own policy.
const InheritedProposal = "inherit"
