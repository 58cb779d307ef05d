package gcs

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

var _ provider.Versioned = (*bucket)(nil)

// settings holds a bucket's versioning and lifecycle configuration ("Buckets", Cloud Storage JSON API v1).
type settings struct {
	Versioning struct{ Enabled bool }
	Lifecycle  struct{ Rule []lifecycleRule }
}

// settingsFields selects the settings. Without the kind, the response could be the {} that anybody sends.
const settingsFields = "kind,versioning,lifecycle"

type lifecycleRule struct {
	Action    struct{ Type string }
	Condition struct {
		IsLive                       *bool
		NumNewerVersions             int
		MatchesPrefix, MatchesSuffix []string
		// No current object of ours meets these.
		DaysSinceNoncurrentTime, DaysSinceCustomTime *int
		NoncurrentTimeBefore, CustomTimeBefore       string
	}
}

func (b *bucket) settings(ctx context.Context) (s settings, err error) {
	err = b.call(ctx, http.MethodGet, b.host+"/storage/v1/b/"+url.PathEscape(b.name), url.Values{"fields": {settingsFields}}, &s)
	return s, err
}

// Versioning implements provider.Versioned.
func (b *bucket) Versioning(ctx context.Context) (bool, error) {
	s, err := b.settings(ctx)
	return s.Versioning.Enabled, err
}

// Expires implements provider.Versioned. The last version of a deleted object has no newer one, so a
// rule that counts those never removes it.
func (b *bucket) Expires(ctx context.Context, prefix string) (bool, error) {
	s, err := b.settings(ctx)
	return slices.ContainsFunc(s.Lifecycle.Rule, func(r lifecycleRule) bool {
		c := &r.Condition
		covers := len(c.MatchesPrefix) == 0 || slices.ContainsFunc(c.MatchesPrefix, func(p string) bool { return strings.HasPrefix(prefix, p) })
		return r.Action.Type == "Delete" && (c.IsLive == nil || !*c.IsLive) && c.NumNewerVersions == 0 && len(c.MatchesSuffix) == 0 && covers
	}), err
}

// Expiry implements provider.Versioned. All of Google's storage classes can be read at once.
func (b *bucket) Expiry(ctx context.Context, prefix string) (object.Expiry, error) {
	s, err := b.settings(ctx)
	for _, r := range s.Lifecycle.Rule {
		c := &r.Condition
		overlaps := len(c.MatchesPrefix) == 0 || slices.ContainsFunc(c.MatchesPrefix, func(p string) bool { return provider.PrefixesOverlap(prefix, p) })
		noncurrent := c.IsLive != nil && !*c.IsLive || c.NumNewerVersions > 0 || c.DaysSinceNoncurrentTime != nil || c.NoncurrentTimeBefore != ""
		foreign := len(c.MatchesSuffix) > 0 || c.DaysSinceCustomTime != nil || c.CustomTimeBefore != ""
		if r.Action.Type == "Delete" && overlaps && !noncurrent && !foreign {
			return object.Deletes, nil
		}
	}
	return object.NoExpiry, err
}
