package api

// The orders of a Listing.
const (
	OrderName    = "name"    // by the bytes of the names
	OrderNatural = "natural" // directories first; numbers by their value; case and accents do not count
)

// Found is a page of GET /v1/find/PATH. Its entries have a Path. The search is complete when Next is empty; a page
// before that may have no entries.
type Found struct {
	Entries  []Meta `json:"entries"`
	Next     string `json:"next,omitempty"`
	Searched int    `json:"searched"` // names that were looked at for this page
}
