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

// Find asks for a page of a search: in the query of GET /v1/find/PATH, or as the body of POST.
type Find struct {
	Volume   string `json:"volume" doc:"The default one where none is given."`
	Name     string `json:"name" doc:"Parts of a name, separated by spaces and in any order, or a pattern for the whole name with *, ? and [a-z]. Case and Unicode normal form do not matter." need:"true"`
	After    string `json:"after" doc:"What the page before gave as next."`
	Limit    *int   `json:"limit" doc:"Entries of the page, at most 10000. Default: 1000."`
	Internal bool   `json:"internal" doc:"Also unfinished uploads, and the old versions in S3 buckets."`
}
