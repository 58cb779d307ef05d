package transfer

import (
	"context"
	"iter"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/vfs"
)

// dir is a directory of a source, and its place in the destination.
type dir struct {
	src    *Source
	parent *dir
	to     string // its path in the destination
	entry  *Entry // in the source
	old    *Entry // what had its name in the destination; nil: nothing

	pending atomic.Int32 // unfinished work in and below it; see copier.release
	once    sync.Once    // of copier.modify
	changed bool         // a name in it; set by once
}

// visitor is what a walk does. Its methods are called concurrently for different directories.
type visitor interface {
	// enter gets directories before they are walked, and returns those to walk.
	enter(ctx context.Context, dirs []*dir) []*dir
	// file gets each name of d that is no directory. old is nil if the destination lacks it.
	file(ctx context.Context, d *dir, e, old *Entry)
	// extra gets each name that only the destination has.
	extra(ctx context.Context, d *dir, old *Entry)
	// unreadable gets a path of the destination that could not be examined on one side.
	unreadable(ctx context.Context, to string, err error)
	// leave is called when all names of d have been visited. Its subdirectories may not have been.
	leave(ctx context.Context, d *dir)
}

// walk visits a source, and returns when the work that it started has ended.
func (r *Run) walk(ctx context.Context, v visitor, root *dir) {
	if r.o.Exclude.Match(root.to, true) {
		r.Excluded.Add(1)
		return
	}
	r.fit(root.entry, root.to)
	r.descend(ctx, v, []*dir{root})
	r.running.Wait()
}

func (r *Run) descend(ctx context.Context, v visitor, dirs []*dir) {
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

// work runs fn in one of the goroutines that read files, and waits until one is free.
func (r *Run) work(fn func()) {
	r.workers <- struct{}{}
	r.running.Go(func() {
		fn()
		<-r.workers
	})
}

func (r *Run) walkDir(ctx context.Context, v visitor, d *dir) {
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
	var below []*dir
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
		below = append(below, &dir{src: d.src, parent: d, to: to, entry: e, old: old})
		if len(below) == batchChanges {
			r.descend(ctx, v, below)
			below = nil
		}
	})
	r.descend(ctx, v, below)
}

// admit reports what is wrong with a name of a source, and whether it can be visited all the same.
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
	r.fit(e, to)
	return true
}

func (r *Run) visitExtra(ctx context.Context, v visitor, d *dir, old *Entry) {
	if s, _ := r.inOtherSource(ctx, d.src, old.Path, false); s == nil {
		v.extra(ctx, d, old)
	}
}

// merge calls fn for each name that either side has in d, in order; the other entry is then nil. It reports
// whether both listings were complete. After an error it stops: what a source failed to list is not extra.
func (r *Run) merge(ctx context.Context, v visitor, d *dir, fn func(e, old *Entry)) bool {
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

// Unfinished reports whether a name is that of an upload under way, which the copy of a tree leaves out.
func Unfinished(name string) bool { return vfs.IsUploadTemp(name) }

// inOtherSource returns another source that may have the path to of the destination, and its entry if that could be
// read. later leaves out the sources that are copied before this one.
func (r *Run) inOtherSource(ctx context.Context, this *Source, to string, later bool) (*Source, *Entry) {
	for i := len(r.o.Sources) - 1; i >= 0; i-- {
		s := &r.o.Sources[i]
		if s == this && later {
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
