package provider

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Versioned is an API whose buckets may keep versions of deleted objects.
type Versioned interface {
	// Versioning reports whether the bucket keeps versions now.
	Versioning(ctx context.Context) (bool, error)
	// Expires reports whether a lifecycle rule removes the last version of every deleted
	// object whose key starts with prefix.
	Expires(ctx context.Context, prefix string) (bool, error)
	// Expiry returns the worst that a lifecycle rule does to any current object whose key starts with prefix.
	Expiry(ctx context.Context, prefix string) (object.Expiry, error)
}

var (
	_ object.Versioned = (*Store)(nil)
	_ object.Expiring  = (*Store)(nil)
)

// KeepsDeleted implements object.Versioned. It makes one attempt of up to two requests, which are
// counted as heads.
func (s *Store) KeepsDeleted(ctx context.Context, prefix string) (keeps bool, err error) {
	defer func() { err = s.fail("ask for versioning", "", err) }()
	if s.versioned == nil {
		return false, fsapi.Errorf(fsapi.NotSupported, "the provider does not tell")
	}
	if err := s.enter(ctx); err != nil {
		return false, err
	}
	defer s.leave()
	var on, expires bool
	err = s.requestOnce(ctx, &s.counts.heads, func(ctx context.Context) (err error) {
		on, err = s.versioned.Versioning(ctx)
		return err
	})
	if err != nil || !on {
		return false, err
	}
	err = s.requestOnce(ctx, &s.counts.heads, func(ctx context.Context) (err error) {
		expires, err = s.versioned.Expires(ctx, s.prefix+prefix)
		return err
	})
	return err == nil && !expires, err
}

// Expiry implements object.Expiring. It makes one attempt of one request, which is counted as a head.
func (s *Store) Expiry(ctx context.Context) (e object.Expiry, err error) {
	defer func() { err = s.fail("ask for lifecycle rules", "", err) }()
	if s.versioned == nil {
		return e, fsapi.Errorf(fsapi.NotSupported, "the provider does not tell")
	}
	if err := s.enter(ctx); err != nil {
		return e, err
	}
	defer s.leave()
	err = s.requestOnce(ctx, &s.counts.heads, func(ctx context.Context) (err error) {
		e, err = s.versioned.Expiry(ctx, s.prefix)
		return err
	})
	return e, err
}

// PrefixesOverlap reports whether a key can start with both a and b.
func PrefixesOverlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }
