package provider

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxStalledPages bounds the consecutive pages of a listing that bring no new key. It is high because a
// versioned bucket may return an empty page for every thousand deleted objects.
const maxStalledPages = 10_000

// List implements object.Store.
func (s *Store) List(ctx context.Context, prefix, after string, fn func(object.Object) error) error {
	if err := s.enter(ctx); err != nil {
		return s.fail("list", prefix, err)
	}
	defer s.leave()
	if !listable(prefix) || !listable(after) {
		return s.fail("list", prefix, fsapi.Errorf(fsapi.Invalid, "listing of %q after %q: these are not key prefixes", prefix, after))
	}
	l := &listing{s: s, prefix: prefix, after: after, last: after, fn: fn}
	for stalled, highest := 0, ""; stalled < maxStalledPages; stalled++ {
		page, err := l.next(ctx)
		if err != nil {
			return s.fail("list", prefix, err)
		}
		if n := len(page.Objects); n > 0 && page.Objects[n-1].Key > highest {
			stalled, highest = 0, page.Objects[n-1].Key
		}
		objects, err := l.filter(page.Objects)
		if err == nil {
			objects, err = l.statMissing(ctx, objects)
		}
		if err != nil {
			return s.fail("list", prefix, err)
		}
		switch err := l.emit(ctx, objects); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case page.Next == "":
			return nil
		case page.Next == l.token || len(l.seen) > 0 && len(l.seen) == l.repeated:
			return s.fail("list", prefix, fsapi.Errorf(fsapi.NotSupported, "the provider lists the same objects again and again, after %q", l.last))
		}
		l.token = page.Next
	}
	return s.fail("list", prefix,
		fsapi.Errorf(fsapi.NotSupported, "the listing does not end: %d pages without a new object after %q", maxStalledPages, l.last))
}

// listable reports whether text is acceptable as a prefix or start key: printable ASCII without spaces.
func listable(text string) bool {
	for i := range len(text) {
		if c := text[i]; c <= ' ' || c >= 0x7f {
			return false
		}
	}
	return true
}

// listing holds the state of one List call. It hides the quirks of providers, and returns an error if their
// pages loop or are out of order.
type listing struct {
	s             *Store
	prefix, after string
	token         string   // of the next page
	last          string   // key of the object seen last, or after
	seen          []string // keys of the latest page, in order
	repeated      int      // number of keys in seen that the page before it also had
	fn            func(object.Object) error
}

// next fetches the next page.
func (l *listing) next(ctx context.Context) (page Page, err error) {
	s := l.s
	prefix, after := s.prefix+l.prefix, ""
	if l.after != "" && s.prefix+l.after >= prefix {
		after = s.prefix + l.after // a start key that sorts before the prefix would be redundant
	}
	err = s.request(ctx, &s.counts.lists, func(ctx context.Context) (err error) {
		page, err = s.api.List(ctx, prefix, after, l.token)
		return err
	})
	return page, err
}

// filter strips the store's prefix from the keys and checks their order. It drops keys outside the requested
// range, and those that some providers repeat from the previous page.
func (l *listing) filter(objects []object.Object) ([]object.Object, error) {
	before := l.seen
	l.seen, l.repeated = nil, 0
	kept := objects[:0]
	for _, o := range objects {
		if !strings.HasPrefix(o.Key, l.s.prefix+l.prefix) {
			continue // SeaweedFS may ignore the prefix of a listing that starts after a key
		}
		o.Key = strings.TrimPrefix(o.Key, l.s.prefix)
		if o.Key <= l.after || object.CheckKey(o.Key) != nil {
			continue // an invalid key was written by another program
		}
		if o.Key <= l.last {
			if slices.Contains(before, o.Key) {
				l.seen, l.repeated = append(l.seen, o.Key), l.repeated+1
				continue
			}
			if !byDirectory(l.last, o.Key) {
				return nil, fsapi.Errorf(fsapi.NotSupported, "the provider lists %q after %q, not in the order of bytes", o.Key, l.last)
			}
		}
		l.last = o.Key
		l.seen = append(l.seen, o.Key)
		kept = append(kept, o)
	}
	return kept, nil
}

// byDirectory reports whether a precedes b in a directory walk, which yields "a/x" before "a-/x". Azure
// accounts with a hierarchical namespace list in that order. No caller depends on the order of such keys.
func byDirectory(a, b string) bool {
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/")) < 0
}

// statMissing fetches the sizes and modification times that the listing omitted. A wrong size, or a time that
// looks old, would cause good data to be repaired or deleted.
func (l *listing) statMissing(ctx context.Context, objects []object.Object) ([]object.Object, error) {
	lacks := func(o object.Object) bool {
		return o.Size == UnknownSize || o.Modified.IsZero() && !l.s.undated.Load()
	}
	if !slices.ContainsFunc(objects, lacks) {
		return objects, nil
	}
	slots, errs := make(chan struct{}, l.s.opts.Parallel), make([]error, len(objects))
	var wg sync.WaitGroup
	for i := range objects {
		if !lacks(objects[i]) {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			key := objects[i].Key
			o, err := l.s.stat(ctx, key)
			if err == nil && o.Modified.IsZero() {
				l.s.undated.Store(true)
			}
			objects[i], errs[i] = o, err
		})
	}
	wg.Wait()
	kept := objects[:0]
	for i, o := range objects {
		switch err := errs[i]; {
		case err == nil:
			kept = append(kept, o)
		case !errors.Is(err, fsapi.NotExist): // an object that was deleted since the listing is skipped
			return nil, err
		}
	}
	return kept, nil
}

// emit calls fn for each object.
func (l *listing) emit(ctx context.Context, objects []object.Object) error {
	for _, o := range objects {
		if err := ctx.Err(); err != nil {
			return l.s.fail("list", l.prefix, err)
		}
		if err := l.fn(o); err != nil {
			return err
		}
	}
	return nil
}
