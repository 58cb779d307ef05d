package s3

import (
	"errors"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// findsWay reports whether a listing that policies refused is answered with the way to the user's own and shared
// folders instead, as other doors do. It sets q.way.
func (q *request) findsWay(op *operation, refusal error) bool {
	if op.action != access.ListBucket || q.b == nil || !errors.Is(refusal, fsapi.Access) {
		return false
	}
	prefix := q.query.Get("prefix")
	if q.r.Method == http.MethodHead || q.query.Get("delimiter") == "/" && (prefix == "" || strings.HasSuffix(prefix, "/")) {
		q.way = q.b.rules.Way(q.who, prefix, q.conditions())
	}
	return len(q.way) > 0
}

// fillWay makes the page of a listing that has nothing but the prefixes of a way.
func (l *listing) fillWay(way []string) {
	for _, prefix := range way {
		if prefix <= l.after {
			continue
		}
		if l.count == l.max {
			l.truncated = l.max > 0
			return
		}
		l.last, l.prefixes = prefix, append(l.prefixes, l.name(prefix))
		l.count++
	}
}
