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
		objects, err := l.wanted(page.Objects)
		if err == nil {
			objects, err = l.complete(ctx, objects)
		}
		if err != nil {
			return s.fail("list", prefix, err)
		}
		switch err := l.pass(ctx, objects); {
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
	return s.fail("list", prefix, fsapi.Errorf(fsapi.NotSupported, "the listing does not end: %d pages without a new object after %q", maxStalledPages, l.last))
}

// listable reports whether a text may be the beginning of keys, or empty.
func listable(text string) bool {
	for i := range len(text) {
		if c := text[i]; c <= ' ' || c >= 0x7f {
			return false
		}
	}
	return true
}

// listing is one call of List.
type listing struct {
	s             *Store
	prefix, after string
	token         string   // of the next page
	last          string   // key of the object seen last, or after
	seen          []string // keys of the page before, in order
	repeated      int      // how many of seen were in the page before it
	fn            func(object.Object) error
}

// next asks for a page.
func (l *listing) next(ctx context.Context) (page Page, err error) {
	s := l.s
	prefix, after := s.prefix+l.prefix, ""
	if l.after != "" && s.prefix+l.after >= prefix {
		after = s.prefix + l.after // else it says nothing that the prefix does not
	}
	err = s.attempt(ctx, &s.counts.lists, func(ctx context.Context) (err error) {
		page, err = s.api.List(ctx, prefix, after, l.token)
		return err
	})
	return page, err
}

// wanted strips the prefix from the keys and leaves out what was not asked for, and
// what some providers repeat from the page before.
func (l *listing) wanted(objects []object.Object) ([]object.Object, error) {
	before := l.seen
	l.seen, l.repeated = nil, 0
	kept := objects[:0]
	for _, o := range objects {
		if !strings.HasPrefix(o.Key, l.s.prefix+l.prefix) {
			continue // SeaweedFS may ignore the prefix of a listing that starts after a key
		}
		o.Key = strings.TrimPrefix(o.Key, l.s.prefix)
		if o.Key <= l.after || object.CheckKey(o.Key) != nil {
			continue // the latter put there by somebody else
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

// byDirectory reports whether a comes before b where keys are in order directory by
// directory: "a/x" before "a-/x", as accounts of Azure with a hierarchical namespace list
// them. Nobody above has two such names and needs their order.
func byDirectory(a, b string) bool {
	return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/")) < 0
}

// complete asks for what a listing does not tell of its objects: a size that is taken
// for another, or a time for an old one, would have good data repaired or removed.
func (l *listing) complete(ctx context.Context, objects []object.Object) ([]object.Object, error) {
	lacks := func(o object.Object) bool {
		return o.Size == Untold || o.Modified.IsZero() && !l.s.undated.Load()
	}
	if !slices.ContainsFunc(objects, lacks) {
		return objects, nil
	}
	slots, errs := make(chan struct{}, l.s.opts.Parallel), make([]error, len(objects))
	var asked sync.WaitGroup
	for i := range objects {
		if !lacks(objects[i]) {
			continue
		}
		slots <- struct{}{}
		asked.Go(func() {
			defer func() { <-slots }()
			key := objects[i].Key
			o, err := l.s.stat(ctx, key)
			if err == nil && o.Modified.IsZero() {
				l.s.undated.Store(true)
			}
			objects[i], errs[i] = o, err
		})
	}
	asked.Wait()
	kept := objects[:0]
	for i, o := range objects {
		switch err := errs[i]; {
		case err == nil:
			kept = append(kept, o)
		case !errors.Is(err, fsapi.NotExist): // else it was removed meanwhile
			return nil, err
		}
	}
	return kept, nil
}

// pass calls fn.
func (l *listing) pass(ctx context.Context, objects []object.Object) error {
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
