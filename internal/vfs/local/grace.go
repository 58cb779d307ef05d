package local

import (
	"cmp"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// maxGrace bounds Enrollment.Grace.
	maxGrace = time.Hour
	// maxSessionRecovery extends grace periods while sessions reconnect, because no NFSv4 client is served then.
	maxSessionRecovery = 5 * time.Minute
	// graceExpiryRetry is the pause after the end of a grace period could not be stored.
	graceExpiryRetry = time.Second
)

// gracePeriod is the time in which an NFSv4 client may reconnect and reclaim its state. Others get no new locks until
// its end is durable. Guarded by NFSClients.mu.
type gracePeriod struct {
	reservation *lockReservation // nil: the client has no right to reclaim, and only its record expires
	ended       chan struct{}    // closed when the period has ended, or another has taken its place
	expired     bool             // its end is being stored
}

// mayReclaimLocked reports whether the client's former locks are still reserved for it. REQUIRES NFSClients.mu.
func (en *clientEntry) mayReclaimLocked() bool {
	return en.grace != nil && en.grace.reservation != nil && !en.grace.expired
}

// beginGraceLocked starts or restarts a client's grace period. REQUIRES nc.mu.
func (nc *NFSClients) beginGraceLocked(en *clientEntry) {
	fs := nc.fs
	if en.grace != nil && en.grace.expired || fs.locks.closed {
		return
	}
	if en.grace == nil {
		en.lostAt = cmp.Or(en.DisconnectedAt, fs.now())
	}
	g := &gracePeriod{ended: make(chan struct{})}
	if en.Phase != phaseLate {
		g.reservation = fs.locks.reserveLocked(nil)
	}
	nc.endGraceLocked(en)
	en.grace = g
	d := en.Grace
	if fs.reclaiming.Load() {
		d += maxSessionRecovery
	} else if g.reservation != nil && en.DisconnectedAt.IsZero() {
		fs.tasks.Go(func() { nc.storeLostTime(en, g) })
	}
	due := fs.o.Clock.After(d)
	fs.tasks.Go(func() { nc.runGraceTimer(en, g, due) })
}

// storeLostTime stores when g began, so that the next server too knows which delegations are outdated.
func (nc *NFSClients) storeLostTime(en *clientEntry, g *gracePeriod) {
	defer nc.clientMu.Lock(clientKey(en.Client))()
	nc.mu.Lock()
	r, current := en.clientRecord, en.grace == g
	r.DisconnectedAt = en.lostAt
	nc.mu.Unlock()
	if !current || nc.storeRecords(&r, nil) != nil { // expireGrace fails too if this persists, and that is logged
		return
	}
	nc.mu.Lock()
	defer nc.mu.Unlock()
	en.DisconnectedAt = r.DisconnectedAt
}

// endGraceLocked ends a record's grace period, if it has one. REQUIRES nc.mu.
func (nc *NFSClients) endGraceLocked(en *clientEntry) {
	if g := en.grace; g != nil {
		en.grace = nil
		nc.fs.locks.unreserveLocked(g.reservation)
		close(g.ended)
	}
}

// restartGracePeriods restarts all running grace periods, once clients can be served.
func (nc *NFSClients) restartGracePeriods() {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	for _, list := range nc.clients {
		for _, en := range list {
			if en.grace != nil {
				nc.beginGraceLocked(en)
			}
		}
	}
}

// runGraceTimer ends g when it is due.
func (nc *NFSClients) runGraceTimer(en *clientEntry, g *gracePeriod, due <-chan time.Time) {
	for first := true; ; first = false {
		select {
		case <-due:
		case <-g.ended:
			return
		case <-nc.fs.stop:
			return
		}
		err := nc.expireGrace(en, g)
		if err == nil {
			return
		}
		if first {
			nc.fs.o.Log.Warn("cannot store the end of an NFSv4 client's grace period: no new locks are granted until that succeeds", "volume", nc.fs.vol, "err", err)
		}
		due = nc.fs.o.Clock.After(graceExpiryRetry)
	}
}

// expireGrace durably revokes a client's right to reclaim, and then lets others take locks.
func (nc *NFSClients) expireGrace(en *clientEntry, g *gracePeriod) error {
	defer nc.clientMu.Lock(clientKey(en.Client))()
	nc.mu.Lock()
	current, reconnected, name := en.grace == g, en.live != nil, en.Name
	g.expired = true
	nc.mu.Unlock()
	if !current {
		return nil
	}
	if !reconnected {
		nc.fs.o.Log.Info("an NFSv4 client did not come back in its grace period", "volume", nc.fs.vol, "client", name)
		return nc.deleteRecords(en)
	}
	return nc.finishReclaim(en, phaseLate)
}

// finishReclaim stores phase p and ends the client's grace period. REQUIRES the client's key in nc.clientMu.
func (nc *NFSClients) finishReclaim(en *clientEntry, p reclaimPhase) error {
	if r := en.clientRecord; r.Phase != p || !r.DisconnectedAt.IsZero() {
		r.Phase, r.DisconnectedAt = p, time.Time{}
		if err := nc.storeRecords(&r, nil); err != nil {
			return err
		}
	}
	nc.mu.Lock()
	defer nc.mu.Unlock()
	en.Phase, en.DisconnectedAt = p, time.Time{}
	if en.grace != nil {
		en.grace.expired = false
	}
	if en.live == nil { // abandoned meanwhile
		nc.beginGraceLocked(en)
		return nil
	}
	nc.endGraceLocked(en)
	return nil
}

// reclaimTooLateLocked reports whether a client's reclaim of a lock on n must be refused. A resumed session needs no
// grace period, nor does a client that held the lock locally under a delegation. REQUIRES nc.mu.
func (nc *NFSClients) reclaimTooLateLocked(client fsapi.ClientID, n *node) (late bool) {
	for _, en := range nc.clients[client] {
		if h := en.live; h != nil {
			if h.resumed || en.mayReclaimLocked() || h.hasDelegation(n) {
				return false
			}
			late = true
		}
	}
	return late
}

func (h *clientHandle) hasDelegation(n *node) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	s := n.claims.Load()
	return s != nil && s.claimOf(&h.owner).Delegation != vfs.LockNone
}
