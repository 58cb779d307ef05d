package minio

import (
	"maps"
	"slices"
	"strings"
)

// request is a sample request for comparing MinIO's evaluation of a policy with Strake's. Its bucket and key
// may be patterns: a pattern matches its own text, and so can represent all the names that it matches.
type request struct {
	bucket, key string
	context     map[string][]string
}

// resource returns the resource on which action is checked: none, the bucket or the object.
func (r *request) resource(action string) string {
	switch {
	case action == listAllBuckets:
		return ""
	case strings.Contains(action, "Bucket"):
		return r.bucket
	}
	return r.bucket + "/" + r.key
}

// with returns the request with another value of a condition key.
func (r *request) with(key, value string) *request {
	context := map[string][]string{}
	maps.Copy(context, r.context)
	context[key] = []string{value}
	return &request{r.bucket, r.key, context}
}

// Bounds on the samples for one policy. The cost of a comparison is the product of both and the number of
// statements.
const (
	maxResources = 200
	maxContexts  = 8
)

// samples returns requests for each resource that the rules name, for the rest of its bucket, and for other, a
// further bucket. Each comes without condition keys, and with the values that each statement names.
func samples(rules []rule, other string) (list []request) {
	resources, contexts := []string{other + "/*"}, []map[string][]string{nil}
	for _, s := range rules {
		for _, written := range slices.Concat(s.Resource, s.NotResource) {
			if pattern, ok := strings.CutPrefix(written, arnPrefix); ok {
				pattern, _ = ourVariables(pattern)
				bucket, key, _ := strings.Cut(pattern, "/")
				if resources = append(resources, bucket+"/*"); key != "" {
					resources = append(resources, pattern)
				}
			}
		}
		context := s.sampleContext()
		if !slices.ContainsFunc(contexts, func(c map[string][]string) bool { return maps.EqualFunc(c, context, slices.Equal) }) {
			contexts = append(contexts, context)
		}
	}
	resources = sortedSet(resources)
	for _, resource := range resources[:min(len(resources), maxResources)] {
		bucket, key, _ := strings.Cut(resource, "/")
		for _, context := range contexts[:min(len(contexts), maxContexts)] {
			list = append(list, request{bucket, key, context})
		}
	}
	return list
}

// sampleContext returns a value for each key in the statement's conditions, except for listing parameters and
// times.
func (s *statement) sampleContext() map[string][]string {
	context := map[string][]string{}
	for _, op := range slices.Sorted(maps.Keys(s.Condition)) {
		for key, values := range s.Condition[op] {
			switch key = strings.Replace(strings.ToLower(key), userIDKey, userKey, 1); {
			case len(values) == 0, key == "s3:prefix", key == "s3:delimiter", key == "s3:max-keys", strings.HasSuffix(key, "time"):
			case key == "aws:sourceip":
				address, _, _ := strings.Cut(slices.Min(values), "/")
				context[key] = []string{address}
			default:
				context[key] = []string{slices.Min(values)}
			}
		}
	}
	return context
}
