package remote

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// claim is an NFSv4 client's share reservation and delegation of one file. Invariant: the FS never reclaims more than
// the server has granted. Its fields are guarded by nfsClients.mu.
type claim struct {
	client *nfsClient
	ino    fsapi.Ino
	// held is reclaimed at the next server. During a call it is the intersection of the old and the requested claim,
	// since others may already have got the rest.
	held      vfs.Claim
	requested vfs.Claim     // by the call under way
	last      chan struct{} // closed when the newest call has ended; calls are serialized
}

func intersectClaims(a, b vfs.Claim) vfs.Claim {
	return vfs.Claim{Deny: a.Deny & b.Deny, Delegation: min(a.Delegation, b.Delegation)}
}

func excludesReaders(c vfs.Claim) bool {
	return c.Delegation == vfs.LockWrite || c.Deny&vfs.OpenRead != 0
}

// Claim implements vfs.NFSClient. If ctx ends first, the releasing part of the change still happens, and the rest is undone.
func (nc *nfsClient) Claim(ctx context.Context, ino fsapi.Ino, c vfs.Claim, reclaim bool) error {
	done := make(chan struct{})
	k, previous := nc.enqueueClaim(ino, done)
	switch {
	case k == nil && c == vfs.Claim{}:
		return nil
	case k == nil:
		return errNotEnrolled
	}
	return runDetached(ctx, nc.fs, func(deliver func(error) bool) {
		defer k.endCall(done)
		if previous != nil {
			<-previous
		}
		if common, err := k.replace(c, reclaim); !deliver(err) && common != c {
			_, _ = k.replace(common, false) // it adds nothing
		}
	})
}

// enqueueClaim queues a call for a file. It may run when previous is nil or closed. k is nil if the client is not enrolled.
func (nc *nfsClient) enqueueClaim(ino fsapi.Ino, done chan struct{}) (k *claim, previous <-chan struct{}) {
	cs := &nc.fs.nfsClients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if nc.state != clientEnrolled {
		return nil, nil
	}
	if k = nc.claims[ino]; k == nil {
		k = &claim{client: nc, ino: ino}
		nc.claims[ino], cs.byIno[ino] = k, append(cs.byIno[ino], k)
	}
	previous, k.last = k.last, done
	return k, previous
}

func (cl *claim) endCall(done chan struct{}) {
	cs := &cl.client.fs.nfsClients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if close(done); cl.last == done && cl.held == (vfs.Claim{}) {
		cs.dropLocked(cl)
	}
}

func (cs *nfsClients) dropLocked(k *claim) {
	delete(k.client.claims, k.ino)
	if cs.byIno[k.ino] = slices.DeleteFunc(cs.byIno[k.ino], func(o *claim) bool { return o == k }); len(cs.byIno[k.ino]) == 0 {
		delete(cs.byIno, k.ino)
	}
}

// replace replaces the claim at the server. common is the intersection of the old claim and c.
func (cl *claim) replace(c vfs.Claim, reclaim bool) (common vfs.Claim, err error) {
	fs, cs := cl.client.fs, &cl.client.fs.nfsClients
	cs.mu.Lock()
	before, resumes := cl.held, cl.client.resumes
	common = intersectClaims(before, c)
	cl.held, cl.requested = common, c
	cs.mu.Unlock()
	switch {
	case common != c && !reclaim:
		err = cl.checkLocalOpens(before, c)
	case common != c: // a reclaim succeeds despite open files, but the server must know of them
		fs.cache.invalidate(fs.ctx, cl.ino, beforeChange)
	}
	if err == nil {
		q := &message.Claim{Handle: cl.client.handle, Ino: cl.ino, Claim: c, Reclaim: reclaim}
		_, err = fs.execute(fs.ctx, &onceCall{op: message.OpClaim, req: q, reply: &message.Empty{}, onReply: func() {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			cl.held = c
		}})
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cl.requested = (vfs.Claim{}); err != nil && cl.client.resumes == resumes {
		cl.held = before
	}
	return common, err
}

// checkLocalOpens refuses a claim that conflicts with a cachedOpen, of which the server knows nothing, and waits for pending
// closes. Promoting a cachedOpen beside a write delegation would make the client's own writes wait for the recall.
func (cl *claim) checkLocalOpens(before, c vfs.Claim) error {
	fs := cl.client.fs
	switch {
	case excludesReaders(before) || !excludesReaders(c) || !fs.cachedOpens.has(cl.ino):
		return fs.awaitCloses(fs.ctx)
	case c.Deny&vfs.OpenRead != 0:
		return vfs.ErrShareDenied
	}
	return fsapi.Errorf(fsapi.WouldBlock, "inode %d is open elsewhere", cl.ino)
}

// resumedClaims returns the calls that reclaim the client's claims at a new server.
func (nc *nfsClient) resumedClaims() (list []*message.Claim) {
	nc.fs.nfsClients.mu.Lock()
	defer nc.fs.nfsClients.mu.Unlock()
	nc.resumes++
	for ino, k := range nc.claims {
		if k.held != (vfs.Claim{}) {
			list = append(list, &message.Claim{Handle: nc.handle, Ino: ino, Claim: k.held, Reclaim: true, Resumed: true})
		}
	}
	return list
}

// findClaim returns a matching claim of a file, or nil. match is called under cs.mu.
func (cs *nfsClients) findClaim(ino fsapi.Ino, match func(*claim) bool) *claim {
	if cs.count.Load() == 0 {
		return nil
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if at := slices.IndexFunc(cs.byIno[ino], match); at >= 0 {
		return cs.byIno[ino][at]
	}
	return nil
}

// excludeReaders reports whether a held or requested claim forbids others to open a file.
func (cs *nfsClients) excludeReaders(ino fsapi.Ino) bool {
	return cs.findClaim(ino, func(k *claim) bool { return excludesReaders(k.held) || excludesReaders(k.requested) }) != nil
}

// Timing of recallLocally.
const (
	recallPollInterval  = 10 * time.Millisecond
	recallNoWaitTimeout = time.Second     // for a call with fsapi.Cred.NoWait
	recallTimeout       = 5 * time.Second // for others: then the server is asked, which can revoke it
)

// retryDuringRecall runs a change that blocks this FS's other writes to the file (inode.beginWrite). A delegation's
// holder must be able to write before it returns the delegation, so the change must not wait at the server: try sets
// fsapi.Cred.NoWait, and is retried.
func (cs *nfsClients) retryDuringRecall(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, try func() error) error {
	for {
		if err := cs.recallLocally(ctx, c, ino); err != nil {
			return err
		}
		if err := try(); c.NoWait || !errors.Is(err, vfs.ErrRecalling) {
			return err
		}
		if err := pauseRecall(ctx, fs); err != nil {
			return err
		}
	}
}

// recallLocally asks another client of this FS for its write delegation of a file, and waits a while for it.
func (cs *nfsClients) recallLocally(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) error {
	foreign := func(k *claim) bool {
		return k.held.Delegation == vfs.LockWrite && k.client.enrollment.Client != c.Client
	}
	k := cs.findClaim(ino, foreign)
	if k == nil {
		return nil
	}
	k.client.notifyConflict(ino)
	for waited := time.Duration(0); waited < recallTimeout && cs.findClaim(ino, foreign) != nil; waited += recallPollInterval {
		if c.NoWait && waited >= recallNoWaitTimeout {
			return vfs.ErrRecalling
		}
		if err := pauseRecall(ctx, k.client.fs); err != nil {
			return err
		}
	}
	return nil
}

func pauseRecall(ctx context.Context, fs *FS) error {
	select {
	case <-fs.o.Clock.After(recallPollInterval):
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}
