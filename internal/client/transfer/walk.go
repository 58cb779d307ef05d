package transfer

import (
	"context"
	"iter"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/vfs"
)

// dirPair is a directory of a source and its counterpart in the destination.
type dirPair struct {
	src    *Source
	parent *dirPair
	to     string // its path in the destination
	entry  *Entry // in the source
	old    *Entry // the destination's entry before the copy, of any type; nil if there was none

	pending atomic.Int32 // unfinished work in and below it; see copier.release
	once    sync.Once    // for copier.prepareChange
	changed bool         // an entry is added or removed; set under once
}

// visitor receives the names that a walk finds. Its methods are called concurrently for different directories.
type visitor interface {
	// enter is called with sibling directories before they are walked, and returns those to walk.
	enter(ctx context.Context, dirs []*dirPair) []*dirPair
	// file is called for each non-directory e in d. old is nil if the destination lacks the name.
	file(ctx context.Context, d *dirPair, e, old *Entry)
	// extra is called for each name that only the destination has.
	extra(ctx context.Context, d *dirPair, old *Entry)
	// unreadable is called with the destination path of a name that could not be examined on one of the sides.
	unreadable(ctx context.Context, to string, err error)
	// leave is called when all names of d have been visited. Its subdirectories may not have been.
	leave(ctx context.Context, d *dirPair)
}

// walk visits a source, and returns when the work that it started has ended.
func (r *Run) walk(ctx context.Context, v visitor, root *dirPair) {
	if r.o.Exclude.Match(root.to, true) {
		r.Excluded.Add(1)
		return
	}
	r.dropUnsupported(root.entry, root.to)
	r.descend(ctx, v, []*dirPair{root})
	r.running.Wait()
}

func (r *Run) descend(ctx context.Context, v visitor, dirs []*dirPair) {
	for _, d := range v.enter(ctx, dirs) {
		select {
		case r.walkers <- struct{}{}:
			r.running.Go(func() {
				r.walkDir(ctx, v, d)
				<-r.walkers
			})
		default: // waiting for another walker could deadlock
			r.walkDir(ctx, v, d)
		}
	}
}

// startWorker waits for a free worker slot, and then runs fn in the background.
func (r *Run) startWorker(fn func()) {
	r.workers <- struct{}{}
	r.running.Go(func() {
		fn()
		<-r.workers
	})
}

func (r *Run) walkDir(ctx context.Context, v visitor, d *dirPair) {
	defer v.leave(ctx, d)
	// Where "a" and "A" are one name, the old one must go before the new one is written.
	extrasFirst := r.can.FoldsCase && d.old.isDir()
	if extrasFirst {
		complete := r.merge(ctx, v, d, func(e, old *Entry) {
			if e == nil {
				r.visitExtra(ctx, v, d, old)
			}
		})
		if !complete {
			return
		}
	}
	var below []*dirPair
	names := Names{foldsCase: r.can.FoldsCase, remote: r.can.Transactions}
	r.merge(ctx, v, d, func(e, old *Entry) {
		if e == nil {
			if !extrasFirst {
				r.visitExtra(ctx, v, d, old)
			}
			return
		}
		to := join(d.to, e.Name())
		if !r.admit(ctx, v, &names, e, old, to) {
			return
		}
		if !e.isDir() {
			v.file(ctx, d, e, old)
			return
		}
		below = append(below, &dirPair{src: d.src, parent: d, to: to, entry: e, old: old})
		if len(below) == batchChanges {
			r.descend(ctx, v, below)
			below = nil
		}
	})
	r.descend(ctx, v, below)
}

// admit reports whether a source entry can be visited, and passes its errors to v. An entry whose extended
// attributes could not be read counts as a failure, but is still visited.
func (r *Run) admit(ctx context.Context, v visitor, names *Names, e, old *Entry, to string) bool {
	if old != nil && old.Err != nil {
		v.unreadable(ctx, to, old.Err)
		return false
	}
	if err := names.Admit(e.Name()); err != nil {
		v.unreadable(ctx, to, err)
		return false
	}
	if e.Err != nil {
		v.unreadable(ctx, to, e.Err)
	}
	if e.Type == 0 {
		return false
	}
	r.dropUnsupported(e, to)
	return true
}

func (r *Run) visitExtra(ctx context.Context, v visitor, d *dirPair, old *Entry) {
	if s, _ := r.inOtherSource(ctx, d.src, old.Path, false); s == nil {
		v.extra(ctx, d, old)
	}
}

// merge joins the two sorted listings of d. It calls fn for each name in order, with nil for a side that lacks
// it, and reports whether both listings were complete. It stops at the first error: otherwise names that the
// source failed to list would look deleted.
func (r *Run) merge(ctx context.Context, v visitor, d *dirPair, fn func(e, old *Entry)) bool {
	next, stop := iter.Pull2(func(yield func(*Entry, error) bool) {
		if d.old.isDir() {
			r.o.Dest.List(ctx, d.to)(yield)
		}
	})
	defer stop()
	old, err, _ := next()
	for e, listErr := range d.src.Tree.List(ctx, d.entry.Path) {
		if listErr != nil || ctx.Err() != nil {
			v.unreadable(ctx, d.to, listErr)
			return false
		}
		if r.skips(join(d.to, e.Name()), e) {
			continue
		}
		for ; old != nil && old.Name() < e.Name(); old, err, _ = next() {
			fn(nil, old)
		}
		if err != nil {
			break
		}
		if old == nil || old.Name() != e.Name() {
			fn(e, nil)
			continue
		}
		fn(e, old)
		old, err, _ = next()
	}
	for ; old != nil && ctx.Err() == nil; old, err, _ = next() {
		fn(nil, old)
	}
	if err != nil {
		v.unreadable(ctx, d.to, err)
	}
	return err == nil
}

// skips reports whether a name of a source is left out.
func (r *Run) skips(to string, e *Entry) bool {
	if r.excludes(to, e) {
		r.Excluded.Add(1)
		return true
	}
	return Unfinished(e.Name())
}

func (r *Run) excludes(to string, e *Entry) bool {
	return r.o.Exclude.Match(to, e.isDir()) || e.Type == 0 && r.o.Exclude.Match(to, true)
}

// Unfinished reports whether name is the temporary name of an upload in progress. Copies of a tree skip such
// names.
func Unfinished(name string) bool { return vfs.IsUploadTemp(name) }

// inOtherSource looks for another source that maps to the destination path to. If a source cannot be examined,
// it is assumed to have the path, and is returned with a nil entry. With onlyLater, the sources that are copied
// before this one are ignored.
func (r *Run) inOtherSource(ctx context.Context, this *Source, to string, onlyLater bool) (*Source, *Entry) {
	for i := len(r.o.Sources) - 1; i >= 0; i-- {
		s := &r.o.Sources[i]
		if s == this && onlyLater {
			break
		}
		if s == this || s.Into != "" && !strings.HasPrefix(to+"/", s.Into+"/") {
			continue
		}
		switch e, err := s.Tree.Stat(ctx, strings.TrimPrefix(to[len(s.Into):], "/")); {
		case err == nil:
			return s, e
		case !absent(err):
			return s, nil
		}
	}
	return nil, nil
}
