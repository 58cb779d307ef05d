package minio

import (
	"maps"
	"slices"
	"strings"
)

// request is a sample on which two readings of a policy are compared. Its bucket and key may be patterns, which as
// plain text match themselves, and stand for all that they match.
type request struct {
	bucket, key string
	context     map[string][]string
}

// resource is what an action is about: nothing, the bucket or the object.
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

// Bounds on the samples of one policy, whose comparison takes the product of both and its statements.
const (
	maxPlaces   = 200
	maxContexts = 8
)

// samples returns requests for each resource that the rules name, for the rest of its bucket, and for other, a
// further bucket. Each comes without condition keys, and with the values that each statement names.
func samples(rules []rule, other string) (list []request) {
	places, contexts := []string{other + "/*"}, []map[string][]string{nil}
	for _, s := range rules {
		for _, written := range slices.Concat(s.Resource, s.NotResource) {
			if pattern, ok := strings.CutPrefix(written, arnPrefix); ok {
				pattern, _ = ourVariables(pattern)
				bucket, key, _ := strings.Cut(pattern, "/")
				if places = append(places, bucket+"/*"); key != "" {
					places = append(places, pattern)
				}
			}
		}
		context := s.sampleContext()
		if !slices.ContainsFunc(contexts, func(c map[string][]string) bool { return maps.EqualFunc(c, context, slices.Equal) }) {
			contexts = append(contexts, context)
		}
	}
	places = set(places)
	for _, place := range places[:min(len(places), maxPlaces)] {
		bucket, key, _ := strings.Cut(place, "/")
		for _, context := range contexts[:min(len(contexts), maxContexts)] {
			list = append(list, request{bucket, key, context})
		}
	}
	return list
}

// sampleContext has a value for each key that the statement's conditions name, but for those that only listings
// have, and the time.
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
