package local

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// groupCommit lets concurrent fsyncs of small files share one flush batch and one log sync. While a group commits, new
// callers form the next group, and one of them leads it. A caller shares a commit that has begun only if its file has
// not changed since a member of that group called, so its writes are always included.
//
// Callers often write and fsync again at once, so the next group waits briefly for them. Otherwise the writers would
// split into two alternating groups, each of which also waits for the other's sync.
type groupCommit struct {
	mu       sync.Mutex
	active   bool          // a group is committing, or waiting for its leader; guarded by mu
	running  *syncGroup    // the group that is committing, or nil; guarded by mu
	next     *syncGroup    // the group that callers join, or nil; guarded by mu
	lastSize int           // calls in the last group; guarded by mu
	pause    time.Duration // how long to wait for those callers to return; guarded by mu
	lastEnd  time.Time     // guarded by mu
}

// A group waits for returning callers for a fraction of the last commit's duration, up to a limit.
const (
	pauseDivisor = 4
	maxPause     = time.Millisecond
)

// syncGroup is a set of fsync calls that commit together.
type syncGroup struct {
	nodes    []*node       // distinct; guarded by groupCommit.mu until the commit begins
	calls    []fileState   // what each call must make durable; guarded by groupCommit.mu
	expected int           // number of calls that ends the wait; guarded by groupCommit.mu
	full     chan struct{} // capacity 1: calls has reached expected
	pause    time.Duration // how long the leader waits for that
	began    time.Time     // start of the commit; used by the leader only
	lead     chan struct{} // capacity 1: the receiver becomes the leader
	done     chan struct{} // closed after the commit; the fields below are valid then
	skipped  []*node       // files that their callers must sync separately
	err      error         // of the log sync
}

// fileState identifies all that a flush of a file stores. Only the access time changes without the change counter.
type fileState struct {
	n      *node
	change uint64
	atime  int64 // nanoseconds since 1970
}

// syncRole is a caller's part in a syncGroup.
type syncRole uint8

const (
	syncMember syncRole = iota
	syncLeader
	syncLate // the commit has begun, and includes the caller's writes
)

// join returns the group that makes s durable.
func (gc *groupCommit) join(s fileState, now time.Time) (*syncGroup, syncRole) {
	gc.mu.Lock()
	defer gc.mu.Unlock()
	if gc.running != nil && slices.Contains(gc.running.calls, s) {
		return gc.running, syncLate
	}
	if gc.next == nil {
		gc.next = &syncGroup{full: make(chan struct{}, 1), lead: make(chan struct{}, 1), done: make(chan struct{})}
	}
	group := gc.next
	group.calls = append(group.calls, s)
	if !slices.Contains(group.nodes, s.n) {
		group.nodes = append(group.nodes, s.n)
	}
	if len(group.calls) == group.expected {
		group.full <- struct{}{}
	}
	if gc.active {
		return group, syncMember
	}
	gc.active = true
	if gc.lastSize > 1 && now.Sub(gc.lastEnd) < gc.pause {
		group.expected, group.pause = gc.lastSize, gc.pause
	}
	return group, syncLeader
}

// awaitCallers waits briefly for the callers of the previous group.
func (group *syncGroup) awaitCallers(c clock.Clock) {
	if group.pause <= 0 {
		return
	}
	select {
	case <-group.full:
	case <-c.After(group.pause):
	}
}

// begin closes a group to new callers.
func (gc *groupCommit) begin(group *syncGroup, now time.Time) {
	gc.mu.Lock()
	defer gc.mu.Unlock()
	group.began, gc.running, gc.next = now, group, nil
}

// end passes the lead to a caller in the next group.
func (gc *groupCommit) end(group *syncGroup, now time.Time) {
	gc.mu.Lock()
	defer gc.mu.Unlock()
	gc.running, gc.lastSize, gc.lastEnd = nil, len(group.calls), now
	gc.pause = min(now.Sub(group.began)/pauseDivisor, maxPause)
	gc.active = gc.next != nil
	if gc.active {
		gc.next.expected, gc.next.pause = len(gc.next.calls)+len(group.calls), gc.pause
		gc.next.lead <- struct{}{}
	}
}

// syncInGroup makes n durable in a group commit. done is false if the caller must sync n separately: n is large or
// already being flushed, the shared batch failed, or the leader was cancelled. The caller holds no lock, because the
// leader locks all files of the group.
func (wb *writeback) syncInGroup(ctx context.Context, n *node) (done bool, err error) {
	a, seq := n.attr(), wb.o.Meta.LastSeq()
	group, role := wb.groupCommit.join(fileState{n, a.Change, a.Atime.UnixNano()}, wb.now())
	if role != syncLeader {
		select {
		case <-group.done:
			if done, err = group.result(n); done && err == nil && role == syncLate && !wb.o.Meta.IsDurable(seq) {
				err = wb.o.Meta.Sync(ctx) // fsync also covers earlier changes of the namespace (D2)
			}
			return done, err
		case <-group.lead:
		case <-ctx.Done(): // a lead token that arrives now goes to the next caller
			return true, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a group commit")
		}
	}
	group.awaitCallers(wb.o.Clock)
	wb.groupCommit.begin(group, wb.now())
	defer func() {
		wb.groupCommit.end(group, wb.now()) // first, so that a retry after an error does not find this group
		close(group.done)
	}()
	wb.commitGroup(ctx, group)
	return group.result(n)
}

func (group *syncGroup) result(n *node) (done bool, err error) {
	if group.err == nil && slices.Contains(group.skipped, n) {
		return false, nil
	}
	return true, group.err
}

// maxGroupCommitBytes limits the dirty bytes of a shared batch, so that the data is journalled as it would be for each
// file alone.
const maxGroupCommitBytes = 256 << 10

// needsSegment reports whether n has writes staged on another machine, or too much dirty data for the journal. Its flush
// waits for drives and would delay its group, whose batches run sequentially.
func needsSegment(n *node) bool { return n.lastStagedSeq() != 0 || n.dirtyBytes() > maxJournaledBytes }

// commitGroup flushes the group's files and syncs the log. If the log is in an unreachable bucket, it blocks until ctx ends.
func (wb *writeback) commitGroup(ctx context.Context, group *syncGroup) {
	g := smallFileBatcher{wb: wb, maxBytes: maxGroupCommitBytes, collectAll: true}
	for _, n := range group.nodes {
		if !g.addForSync(n) {
			group.skipped = append(group.skipped, n)
		}
	}
	g.flush()
	for _, f := range g.failed {
		for _, l := range f.inodes {
			group.skipped = append(group.skipped, l.n)
		}
	}
	if len(group.skipped) == len(group.nodes) {
		return
	}
	if group.err = wb.o.Meta.Sync(ctx); group.err != nil && ctx.Err() != nil {
		group.skipped, group.err = group.nodes, nil // the leader's cancellation must not fail the others
	}
}
