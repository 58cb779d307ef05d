package s3

import (
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/door/httpdoor"
)

// servableByAnyNode reports whether a node other than the leader may serve r. The leader serves the requests that rely on
// Door.locks for correctness, change bucket settings, bypass retention, list buckets, issue credentials, follow the change feed or
// probe the cluster's health. Other mutations commit as batches with preconditions, which the file system serializes.
func (d *Door) servableByAnyNode(r *http.Request) bool {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return true // any node can reject it
	}
	q := &request{Door: d, r: r, query: query}
	if q.parseAddress(); q.isWebsite {
		return true
	}
	const bypass = "x-amz-bypass-governance-retention"
	if q.bucketName == "" || r.Header.Get(bypass) != "" {
		return false
	}
	for name := range query {
		if strings.EqualFold(name, bypass) {
			return false
		}
	}
	if q.key == "" && query.Has("events") || httpdoor.ProbeOf(r, d.opts.Domains, d.opts.WebsiteDomains) != httpdoor.NoProbe {
		return false
	}
	if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions || q.isForm() {
		return true
	}
	op, err := q.selectOperation()
	return err != nil || op.anyNode
}
