package transfer

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// committedByMode reports whether setting e's mode would commit its copy under a retention policy. A file that
// brings its own retention is committed by that attribute, and needs its mode before.
func committedByMode(e *Entry) bool {
	_, retained := e.Xattrs[fsapi.RetentionXattr]
	return keepsModes && e.Type == fsapi.TypeRegular && e.Mode&0o222 == 0 && !retained
}

// postpone calls write at once, or for a read-only file with hard links when all its names are known. If only the
// chmod waited for them, the policy's grace period could commit the file with the wrong mode.
func (r *Run) postpone(e *Entry, write func(*Entry)) {
	if e.Nlink <= 1 || !committedByMode(e) {
		write(e)
		return
	}
	entry := *e // e would keep the listing of its directory in memory
	r.mu.Lock()
	defer r.mu.Unlock()
	r.postponed = append(r.postponed, func() { write(&entry) })
}

// copyPostponed runs when all sources have been walked.
func (r *Run) copyPostponed(ctx context.Context) {
	var wg sync.WaitGroup
	for _, write := range r.postponed {
		if ctx.Err() != nil {
			break
		}
		r.spawn(&wg, write)
	}
	wg.Wait()
}

// keepWritable changes op to leave the copy of a read-only file writable for its owner, if changes follow the chmod:
// hard links, or the extended attributes of a batched op. Call finish when op has succeeded.
func (r *Run) keepWritable(ctx context.Context, e *Entry, op *Op, batched bool) (finish func()) {
	final := op.Entry
	r.mu.Lock()
	changesFollow := len(r.links[final.Path]) > 0 || batched && len(final.Xattrs)+len(op.Drop) > 0
	r.mu.Unlock()
	if !changesFollow || !committedByMode(final) || r.o.DryRun {
		return func() { r.done(ctx, e) }
	}
	writable := *final
	writable.Mode |= 0o200
	op.Entry = &writable
	return func() {
		r.linkTo(ctx, final.Path)
		if err := r.o.Dest.Apply(ctx, []Op{{Kind: OpMode, Entry: final}})[0]; err != nil {
			r.fail(ctx, final.Path, err)
			return
		}
		r.done(ctx, e)
	}
}
