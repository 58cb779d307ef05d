package s3

import (
	"net/http"
	"net/url"
)

// anywhere reports whether any node of a cluster can answer a request. The leader answers those that need
// Door.locks, change the rules of a bucket, end a retention, list buckets or issue credentials. All other
// changes state their preconditions in one batch, and so exclude each other below the doors.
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
	if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions || q.isForm() {
		return true
	}
	op, err := q.operation()
	return err != nil || op.anywhere
}
