package provider

import (
	"context"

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
}

var _ object.Versioned = (*Store)(nil)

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
