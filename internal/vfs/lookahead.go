package vfs

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// MaxLookahead is how many further names one lookup resolves.
const MaxLookahead = 16

// Lookahead is a prefetch hint in the context. It tells a remote FS which path is about to be looked up name by
// name, so that one round trip resolves all of it. Between Begin and End a lookup may return a prefetched result,
// which is never older than Begin. The caller must make no changes meanwhile. A nil Lookahead does nothing. Safe for
// concurrent use.
type Lookahead struct {
	mu    sync.Mutex
	path  PathAhead    // the remaining names; guarded by mu
	steps []LookupStep // prefetched results; guarded by mu
}

// PathAhead is the components of a path that will be looked up in order.
type PathAhead struct {
	Cred   *fsapi.Cred // for the lookups; leading names may be looked up as fsapi.Root
	Names  []string
	Xattrs []string // to read from the last name: see Xattrs
}

// LookupStep is the prefetched result of a lookup.
type LookupStep struct {
	FS     FS
	Cred   *fsapi.Cred
	Dir    fsapi.Ino
	Name   string
	Attr   fsapi.Attr // Ino is 0 where the name does not exist
	Xattrs Xattrs
}

type lookaheadKey struct{}

// WithLookahead returns a context whose lookups use l.
func WithLookahead(ctx context.Context, l *Lookahead) context.Context {
	return context.WithValue(ctx, lookaheadKey{}, l)
}

// LookaheadOf returns the Lookahead of a context, or nil.
func LookaheadOf(ctx context.Context) *Lookahead {
	l, _ := ctx.Value(lookaheadKey{}).(*Lookahead)
	return l
}

// Begin announces a path, and forgets earlier answers.
func (l *Lookahead) Begin(p PathAhead) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.path, l.steps = p, nil
}

// End makes further lookups ordinary ones.
func (l *Lookahead) End() { l.Begin(PathAhead{}) }

// PathAfter returns the rest of the path after name, for an FS that is about to look name up at its server.
func (l *Lookahead) PathAfter(c *fsapi.Cred, name string) (p PathAhead) {
	if l == nil {
		return p
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.path.Names, name)
	if i < 0 {
		return p
	}
	l.path.Names = l.path.Names[i+1:]
	if p = l.path; c != fsapi.Root {
		p.Cred = c
	}
	if len(p.Names) > MaxLookahead {
		p.Names, p.Xattrs = p.Names[:MaxLookahead], nil
	}
	return p
}

// Store saves the results for the names that PathAfter returned.
func (l *Lookahead) Store(steps []LookupStep) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.steps = steps
}

// Take consumes the next prefetched result if it matches this lookup. A mismatch discards all prefetched results.
func (l *Lookahead) Take(fs FS, c *fsapi.Cred, dir fsapi.Ino, name string) (s LookupStep, ok bool) {
	if l == nil {
		return s, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.steps) == 0 {
		return s, false
	}
	if s = l.steps[0]; s.FS != fs || s.Cred != c || s.Dir != dir || s.Name != name {
		l.steps = nil
		return LookupStep{}, false
	}
	l.steps, l.path.Names = l.steps[1:], l.path.Names[min(1, len(l.path.Names)):]
	return s, true
}
