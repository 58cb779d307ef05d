package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

var _ vfs.Enroller = (*FS)(nil)

// nfsClients are the NFSv4 clients that doors have enrolled through the FS. The FS resumes them at the next server, and
// evicts them if its session has ended. Their calls continue after cancellation, so the FS always knows the server's
// state. Safe for concurrent use.
type nfsClients struct {
	count atomic.Int32 // of all

	// linking is held from sending the pending Abandon calls on a new link until that is published.
	linking sync.Mutex

	mu    sync.Mutex
	all   map[uint64]*nfsClient  // guarded by mu
	byIno map[fsapi.Ino][]*claim // guarded by mu
}

// clientState is the life cycle of an nfsClient. It only advances.
type clientState uint8

const (
	clientNew       clientState = iota // Enroll has no reply yet
	clientEnrolled                     // in use
	clientLeaving                      // Withdraw has not succeeded yet
	clientLost                         // no server has it, and its door is not told yet
	clientAbandoned                    // the server may not know of Abandon yet
	clientGone                         // withdrawn, abandoned or evicted
)

// nfsClient implements vfs.NFSClient.
type nfsClient struct {
	fs         *FS
	handle     uint64
	enrollment vfs.Enrollment
	reclaiming atomic.Bool // as the server said last; it never becomes true again
	evict      func()      // calls enrollment.Evict once, and returns after that

	state   clientState          // guarded by nfsClients.mu
	claims  map[fsapi.Ino]*claim // guarded by nfsClients.mu
	resumes int                  // counts the servers at which it was resumed; guarded by nfsClients.mu
}

var errNotEnrolled = fsapi.Errorf(fsapi.Stale, "the client is not enrolled any more")

// Enroll implements vfs.Enroller.
func (fs *FS) Enroll(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
	if err := contextError(ctx); err != nil {
		return nil, err
	}
	h := fs.nfsClients.add(fs, e)
	err := runDetached(ctx, fs, func(deliver func(error) bool) {
		err := h.enroll()
		switch {
		case err != nil:
			deliver(err)
		case deliver(nil):
			h.pollGrace()
		case h.reclaiming.Load(): // the client will come again
			h.Abandon()
		default:
			_ = h.Withdraw(fs.ctx) // else it goes with the session
		}
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

// ReclaimComplete implements vfs.Enroller.
func (fs *FS) ReclaimComplete(ctx context.Context, e vfs.Enrollment) error {
	err := fs.call(ctx, message.OpReclaimComplete, &message.Enroll{Enrollment: e}, &message.Empty{})
	if err != nil && !errors.Is(err, fsapi.NotSupported) { // an earlier release keeps no records
		return err
	}
	for _, h := range fs.nfsClients.list(func(h *nfsClient) bool { return h.enrollment.Client == e.Client && h.enrollment.Host == e.Host }) {
		h.reclaiming.Store(false)
	}
	return nil
}

// runDetached runs run in the background, and returns the result that it delivers unless ctx ends first. deliver
// reports whether the caller got the result.
func runDetached(ctx context.Context, fs *FS, run func(deliver func(error) bool)) error {
	result := make(chan error)
	fs.running.Go(func() {
		run(func(err error) bool {
			select {
			case result <- err:
				return true
			case <-ctx.Done():
				return false
			}
		})
	})
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return contextError(ctx)
	}
}

func (cs *nfsClients) add(fs *FS, e vfs.Enrollment) *nfsClient {
	e.FormerHosts = slices.Clone(e.FormerHosts)
	h := &nfsClient{fs: fs, handle: fs.newHandle(), enrollment: e, claims: map[fsapi.Ino]*claim{}}
	h.evict = sync.OnceFunc(func() {
		if was := h.advanceState(clientGone); was != clientGone && was != clientAbandoned && e.Evict != nil {
			e.Evict()
		}
		h.unregister()
	})
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.all == nil {
		cs.all, cs.byIno = map[uint64]*nfsClient{}, map[fsapi.Ino][]*claim{}
	}
	cs.all[h.handle] = h
	cs.count.Add(1)
	return h
}

// list returns the matching clients. match is called under cs.mu.
func (cs *nfsClients) list(match func(*nfsClient) bool) []*nfsClient {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(cs.all)), func(h *nfsClient) bool { return !match(h) })
}

// knownToServer REQUIRES nfsClients.mu.
func (nc *nfsClient) knownToServer() bool {
	return nc.state == clientEnrolled || nc.state == clientLeaving
}

// advanceState returns the previous state. It drops the claims of a client that is no longer enrolled.
func (nc *nfsClient) advanceState(state clientState) (was clientState) {
	cs := &nc.fs.nfsClients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	was, nc.state = nc.state, max(nc.state, state)
	if nc.state > clientEnrolled {
		nc.reclaiming.Store(false)
		for _, k := range nc.claims {
			cs.dropLocked(k)
		}
	}
	return was
}

func (nc *nfsClient) unregister() {
	nc.advanceState(clientGone)
	cs := &nc.fs.nfsClients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.all[nc.handle] != nil {
		delete(cs.all, nc.handle)
		cs.count.Add(-1)
	}
}

func (nc *nfsClient) enroll() error {
	var a message.Enrolled
	_, err := nc.fs.execute(nc.fs.ctx, &onceCall{op: message.OpEnroll, req: &message.Enroll{Handle: nc.handle, Enrollment: nc.enrollment}, reply: &a, onReply: func() {
		nc.reclaiming.Store(a.Reclaiming)
		nc.advanceState(clientEnrolled)
	}})
	if err != nil {
		nc.unregister()
	}
	return err
}

const gracePollInterval = time.Second

// pollGrace polls until the client's grace period has ended. A call in another volume may end it, and the next server
// must not restart it.
func (nc *nfsClient) pollGrace() {
	for nc.reclaiming.Load() && clock.Sleep(nc.fs.ctx, nc.fs.o.Clock, gracePollInterval) == nil {
		nc.Reclaiming()
	}
}

// Reclaiming implements vfs.NFSClient. While it is true, it asks the server.
func (nc *nfsClient) Reclaiming() bool {
	var a message.Enrolled
	if !nc.reclaiming.Load() || nc.fs.call(nc.fs.ctx, message.OpReclaiming, &message.NFSClient{Handle: nc.handle}, &a) != nil {
		return false
	}
	if !a.Reclaiming {
		nc.reclaiming.Store(false)
	}
	return a.Reclaiming
}

// Withdraw implements vfs.NFSClient. After an error of the server, the client stays until it is called again.
func (nc *nfsClient) Withdraw(ctx context.Context) error {
	if nc.advanceState(clientLeaving) > clientLeaving {
		return nil
	}
	return runDetached(ctx, nc.fs, func(deliver func(error) bool) { deliver(nc.withdraw()) })
}

func (nc *nfsClient) withdraw() error {
	_, err := nc.fs.execute(nc.fs.ctx, &onceCall{op: message.OpWithdraw, req: &message.NFSClient{Handle: nc.handle}, reply: &message.Empty{}, onReply: nc.unregister})
	return err
}

// Abandon implements vfs.NFSClient. It does not wait for an unreachable server, which is notified before any later call.
func (nc *nfsClient) Abandon() {
	if nc.advanceState(clientAbandoned) == clientGone {
		return
	}
	fs := nc.fs
	fs.nfsClients.linking.Lock()
	fs.mu.Lock()
	l := fs.link
	fs.mu.Unlock()
	fs.nfsClients.linking.Unlock()
	if l != nil {
		nc.sendAbandon(l)
	}
}

// sendAbandon notifies the server. If the link breaks, publishLink repeats it.
func (nc *nfsClient) sendAbandon(l *link) {
	_, _, err := l.control.Call(nc.fs.ctx, message.OpAbandon, message.Marshal(&message.NFSClient{Handle: nc.handle}), nil, nil)
	if !errors.Is(err, rpc.ErrBroken) {
		nc.unregister()
	}
}

// publishLink sends the pending Abandon calls, and then lets other calls use a new link.
func (cs *nfsClients) publishLink(fs *FS, l *link) {
	cs.linking.Lock()
	defer cs.linking.Unlock()
	for _, h := range cs.list(func(h *nfsClient) bool { return h.state == clientAbandoned }) {
		h.sendAbandon(l)
	}
	fs.setLink(l, nil)
}

// onNotice handles and acknowledges message.NoticeConflict and message.NoticeEvict.
func (cs *nfsClients) onNotice(fs *FS, op uint16, head []byte) {
	var m message.NFSClientNotice
	if message.Unmarshal(head, &m) != nil {
		return
	}
	cs.mu.Lock()
	h := cs.all[m.Handle]
	cs.mu.Unlock()
	fs.running.Go(func() {
		switch {
		case h == nil:
		case op == message.NoticeEvict:
			h.evict()
		default:
			h.notifyConflict(m.Ino)
		}
		acknowledgeNotice(fs, &message.Ack{NoticeID: m.NoticeID})
	})
}

func (nc *nfsClient) notifyConflict(ino fsapi.Ino) {
	if nc.enrollment.OnConflict != nil {
		nc.enrollment.OnConflict(ino)
	}
}

// resume restores the clients and their claims at a new server, or marks them as lost if the session has ended.
func (cs *nfsClients) resume(b *reclaimer, ended bool) {
	forEachParallel(cs.list((*nfsClient).knownToServer), func(h *nfsClient) {
		if ended {
			h.markLost()
		} else if err := h.resume(b); err != nil && b.linkError() == nil {
			b.callBestEffort(message.OpWithdraw, &message.NFSClient{Handle: h.handle}) // else it goes with the session
			h.markLost()
		}
	})
}

// evictLost stops the lost clients before the next link can carry a change of theirs: an ended session must change
// nothing (D13). It cannot wait for the evictions, as the doors release locks through the FS.
func (cs *nfsClients) evictLost(fs *FS) {
	for _, h := range cs.list(func(h *nfsClient) bool { return h.state == clientLost }) {
		if h.enrollment.CancelCalls != nil {
			h.enrollment.CancelCalls()
		}
		fs.running.Go(h.evict)
	}
}

func (nc *nfsClient) resume(b *reclaimer) error {
	q := &message.Enroll{Handle: nc.handle, Enrollment: nc.enrollment}
	q.Enrollment.Recovering = nc.reclaiming.Load()
	if err := b.call(message.OpResume, q, nil); err != nil {
		return err
	}
	var failed atomic.Pointer[error]
	forEachParallel(nc.resumedClaims(), func(q *message.Claim) {
		if err := b.call(message.OpClaim, q, nil); err != nil {
			failed.Store(&err)
		}
	})
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// markLost gives up a client that the server no longer has. Others may be using its claimed files, so their write
// handles fail (D13).
func (nc *nfsClient) markLost() {
	fs, claimed := nc.fs, map[fsapi.Ino]bool{}
	for _, q := range nc.resumedClaims() {
		claimed[q.Ino] = true
	}
	err := fsapi.Errorf(fsapi.Lost, "this node timed out: other clients may now use the file that was delegated or reserved")
	fs.mu.Lock()
	for _, f := range fs.files {
		if claimed[f.inode.ino] && f.flags&vfs.OpenWrite != 0 {
			f.fatalErr.Store(&err)
		}
	}
	fs.mu.Unlock()
	if nc.advanceState(clientLost) != clientEnrolled {
		nc.unregister()
	}
}

func (cs *nfsClients) evictAll() {
	forEachParallel(cs.list(func(*nfsClient) bool { return true }), func(h *nfsClient) { h.evict() })
}
