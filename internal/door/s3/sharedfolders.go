package s3

import (
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// limitToSharedFolders reports whether a denied listing can instead show the prefixes that lead to the user's own and
// shared folders, as other doors do. It sets q.visiblePrefixes.
func (q *request) limitToSharedFolders(op *operation, refusal error) bool {
	if op.action != access.ListBucket || q.bucket == nil || !errors.Is(refusal, fsapi.Access) {
		return false
	}
	prefix := q.query.Get("prefix")
	if q.r.Method == http.MethodHead || q.query.Get("delimiter") == "/" && (prefix == "" || strings.HasSuffix(prefix, "/")) {
		q.visiblePrefixes = q.bucket.authorizer.NavigablePrefixes(q.user, prefix, q.conditionKeys())
	}
	return len(q.visiblePrefixes) > 0
}

// fillPrefixes fills the page with only the given sorted common prefixes.
func (l *listPage) fillPrefixes(prefixes []string) {
	for _, prefix := range prefixes {
		if prefix <= l.after {
			continue
		}
		if l.count == l.max {
			l.truncated = l.max > 0
			return
		}
		l.last, l.prefixes = prefix, append(l.prefixes, commonPrefix{l.encodeKey(prefix)})
		l.count++
	}
}
