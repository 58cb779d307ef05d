package s3

import (
	"net/http"
	"net/url"

	"github.com/strakefs/strake/internal/door/httpdoor"
)

// anywhere reports whether any node of a cluster can answer a request. The leader answers those that need
// Door.locks, change the rules of a bucket, end a retention, list buckets, issue credentials, follow the feed
// or judge the cluster's health. All other changes state their preconditions in one batch, and so exclude each other
// below the doors.
func (d *Door) anywhere(r *http.Request) bool {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return true // it is refused
	}
	q := &request{Door: d, r: r, query: query}
	if q.locate(); q.site {
		return true
	}
	const bypass = "x-amz-bypass-governance-retention"
	if q.bucketName == "" || r.Header.Get(bypass) != "" || query.Has(bypass) {
		return false
	}
	if q.key == "" && query.Has("events") || httpdoor.ProbeOf(r, d.o.Domains, d.o.WebsiteDomains) != httpdoor.NoProbe {
		return false
	}
	if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions || q.isForm() {
		return true
	}
	op, err := q.operation()
	return err != nil || op.anywhere
}
