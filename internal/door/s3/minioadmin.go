package s3

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
)

// Strake does not implement MinIO's admin API. This file recognizes its calls and names the command to use instead.

// minioBucket is the first name in the paths of MinIO's own APIs.
const minioBucket = "minio"

// minioAPI matches the rest of those paths. Its groups are the API and the call.
var minioAPI = regexp.MustCompile(`^(admin|kms)/v[0-9]+/(.+)$|^(?:v2/metrics/|metrics/v3|prometheus/metrics)`)

// counterpart names the Strake command that replaces the MinIO admin calls containing any of words.
type counterpart struct{ words, use string }

// counterparts returns the replacements in matching order.
func counterparts() []counterpart {
	return []counterpart{
		{"import-iam", "'strake user import'"},
		{"export-iam bucket-metadata", "'strake migrate' to move in, and 'strake meta backup' for backups"},
		{"idp", "'strake config set oidc.issuer=URL' for OpenID Connect"},
		{"site-replication remote-target replication", "'strake replica'"},
		{"service-account access-key temporary-account", "'strake access-key'"},
		{"user-or-group-policy", "'strake user set' or 'strake group set'"},
		{"polic", "'strake access-policy'"},
		{"group", "'strake group'"},
		{"user accountinfo", "'strake user'"},
		{"quota", "'strake quota'"},
		{"config", "'strake config'"},
		{"kms", "'strake key'"},
		{"tier", "'strake drive add' and 'strake policy set'"},
		{"heal/ heal-", "'strake job start scrub' and 'strake status'"},
		{"pools", "'strake drive evacuate' or 'strake cluster drain'"},
		{"rebalance job", "'strake job'"},
		{"trace", "'strake trace'"},
		{"unlock locks", "'strake lock'"},
		{"speedtest", "'strake bench'"},
		{"metrics", "'strake top', or /metrics of the REST door"},
		{"datausage", "'strake du'"},
		{"service update", "your service manager, as in 'systemctl restart strake'"},
		{"log", "'strake audit', or the log of the server"},
		{"info", "'strake status'"},
	}
}

func counterpartOf(call string) string {
	if strings.HasPrefix(call, "idp/builtin/") {
		return "'strake user set' or 'strake group set'"
	}
	for _, c := range counterparts() {
		for word := range strings.FieldsSeq(c.words) {
			if strings.Contains(call, word) {
				return c.use
			}
		}
	}
	return "the strake command: 'strake help' lists what it does"
}

// minioCall returns the name of the MinIO admin, KMS or metrics call that q makes, or "". A bucket named minio has the
// same paths; if it exists, only requests from MinIO's admin library count as calls.
func minioCall(q *request) string {
	if q.bucketName != minioBucket || q.virtualHosted {
		return ""
	}
	m := minioAPI.FindStringSubmatch(q.key)
	if m == nil {
		return ""
	}
	if !strings.Contains(q.r.UserAgent(), "madmin") {
		if _, err := q.openBucket(q.ctx, minioBucket); err == nil || toAPIError(err).Code != "NoSuchBucket" {
			return ""
		}
	}
	switch m[1] {
	case "admin":
		return m[2]
	case "kms":
		return "kms"
	}
	return "metrics"
}

// refuseMinioCall replies with 501 and the command to use instead. It sends JSON, because mc prints nothing else for this API.
func refuseMinioCall(q *request, call string) error {
	text, err := json.Marshal(struct{ Code, Message, Resource string }{
		"NotImplemented", "This server is Strake, which does not have MinIO's admin API: use " + counterpartOf(call), q.r.URL.Path,
	})
	if err != nil {
		return err
	}
	q.w.Header().Set("Content-Type", "application/json")
	q.w.WriteHeader(http.StatusNotImplemented)
	return q.writeBytes(text)
}
