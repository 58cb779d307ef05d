package provider

import (
	"context"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
)

// minColdSize is the size in bytes from which an object gets a cold storage class. Such a class bills a minimum size
// and period for each object, and more for each request (D26).
const minColdSize = 1 << 20

// classAPI wraps an API to fill in PutOptions.Class.
type classAPI struct {
	API
	s *Store
}

func (c classAPI) classOf(key string, size int64) string {
	class, longLived := c.s.traits.Class, c.s.opts.LongLived
	warm := strings.EqualFold(class, "STANDARD") || strings.EqualFold(class, "Hot") // it may override a bucket's cold default
	if warm || size >= minColdSize && longLived != nil && longLived(strings.TrimPrefix(key, c.s.prefix)) {
		return class
	}
	return ""
}

// Put implements API.
func (c classAPI) Put(ctx context.Context, key string, body *io.SectionReader, o PutOptions) (object.Version, error) {
	o.Class = c.classOf(key, body.Size())
	return c.API.Put(ctx, key, body, o)
}

// Begin implements API. It keeps the class that CheckClass has set.
func (c classAPI) Begin(ctx context.Context, key string, o PutOptions) (Upload, error) {
	if o.Class == "" {
		o.Class = c.classOf(key, o.PartSize)
	}
	return c.API.Begin(ctx, key, o)
}

// CheckClass implements object.ClassChecker. It begins an upload and aborts it.
func (s *Store) CheckClass(ctx context.Context, key string) (err error) {
	if s.traits.Class == "" {
		return nil
	}
	defer func() { err = s.fail("use the storage class "+s.traits.Class, "", err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return err
	}
	defer s.leave()
	return s.request(ctx, &s.counts.puts, func(ctx context.Context) error {
		u, err := s.api.Begin(ctx, s.prefix+key, PutOptions{Mark: newMark(), PartSize: s.opts.PartSize, Class: s.traits.Class})
		if err == nil {
			_ = s.requestOnce(ctx, &s.counts.deletes, u.Abort) // it has no parts to bill
		}
		return err
	})
}
