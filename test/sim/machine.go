package sim

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// machine is a node that keeps the metadata, from one start of its program to the next.
type machine struct {
	c      *cluster
	id     raft.NodeID
	site   int
	disk   *osfstest.Mem
	node   *raft.Node
	leader atomic.Pointer[leader] // nil: it is not the leader, or not yet
	dead   atomic.Bool            // the program has ended, or the machine has no power
	off    atomic.Bool            // it has no power: nobody hears that connections have ended
	stop   context.CancelFunc
	luck   *chance

	mu     sync.Mutex
	cables map[*cable]bool // its ends of connections; guarded by mu
}

// Clock of a machine: no two of them wake at the same moment, so that their order is not left to chance.

// Now implements clock.Clock.
func (m *machine) Now() time.Time { return time.Now() }

// After implements clock.Clock.
func (m *machine) After(d time.Duration) <-chan time.Time {
	return time.After(d + time.Duration(m.luck.below(int64(20*time.Microsecond))))
}

// rule is what becomes of calls of the machine's disk. Only the log is slow: other files are synced
// with a lock held, under which time does not pass.
func (m *machine) rule(call osfstest.Call) (o osfstest.Outcome) {
	if m.dead.Load() {
		return osfstest.Outcome{Err: syscall.EIO}
	}
	if call.Op == osfstest.OpSync && !strings.Contains(call.Name, "/tables-") {
		o.Delay = m.c.o.sync
		if m.leader.Load() != nil {
			m.c.rounds.Add(1)
		}
	}
	return o
}

func (m *machine) options() raft.Options {
	return raft.Options{
		ID: m.id, FS: osfstest.NewFault(m.disk, m.rule), Dir: "/raft", Transport: wire{m}, Clock: m, Rand: m.luck.below,
		MemTableBytes: 8 << 20, CacheBytes: 16 << 20, Log: slog.New(slog.DiscardHandler),
	}
}

// start starts the program of a machine.
func (c *cluster) start(id raft.NodeID, disk *osfstest.Mem) (*machine, error) {
	c.lives++
	m := &machine{c: c, id: id, site: int(id-1) % c.o.fleet.sites, disk: disk, luck: newChance(c.o.seed<<16 | c.lives), cables: map[*cable]bool{}}
	if c.lives == 1 {
		if err := raft.Bootstrap(m.options(), ""); err != nil {
			return nil, err
		}
	}
	node, err := raft.Open(m.options())
	if err != nil {
		return nil, err
	}
	m.node = node
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	c.mu.Lock()
	c.machines[id-1] = m
	c.mu.Unlock()
	c.work.Go(func() { m.lead(ctx) })
	return m, nil
}

// lead makes the machine the leader in each of its terms.
func (m *machine) lead(ctx context.Context) {
	for ctx.Err() == nil {
		e, err := m.node.AwaitLeadership(ctx)
		if err != nil {
			return
		}
		l, err := m.c.open(m, e)
		if err != nil {
			m.c.say("machine %d cannot be the leader: %v", m.id, err)
			_ = e.Close() // others may be
			continue
		}
		m.c.say("machine %d is the leader", m.id)
		m.leader.Store(l)
		select {
		case <-e.Done():
		case <-ctx.Done():
		}
		m.leader.Store(nil)
		m.hangUp()
		l.close()
		_ = e.Close() // the term has ended, or does now
	}
}

// end ends the program; power: as a power cut does, after which nobody hears from it. It returns what the
// disk holds then.
func (m *machine) end(power bool, r *rand.Rand) *osfstest.Mem {
	mode := osfstest.CrashKeep
	if power {
		mode = osfstest.AnyCrash(r)
		m.off.Store(true)
	}
	disk := m.disk.CrashClone(r, mode)
	m.dead.Store(true)
	m.hangUp()
	m.stop()
	m.c.work.Go(func() { _ = m.node.Close() })
	return disk
}

// hangUp ends all connections with clients. After a power cut they do not hear of it.
func (m *machine) hangUp() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c := range m.cables {
		if m.off.Load() {
			c.vanish()
		} else {
			_ = c.Close()
		}
	}
}

// wire is the raft.Transport of a machine.
type wire struct{ from *machine }

// Send implements raft.Transport.
func (w wire) Send(msg raft.Message) {
	c := w.from.c
	to := c.at(msg.To)
	if to == nil || w.from.dead.Load() || c.parted(w.from.site, to.site) {
		return
	}
	c.messages.Add(1)
	time.AfterFunc(c.between(w.from.site, to.site, len(msg.Data)), func() {
		if to := c.at(msg.To); to != nil && !to.dead.Load() && !c.parted(w.from.site, to.site) {
			_ = to.node.Receive(func(id raft.NodeID) bool { return id == w.from.id }, msg.Data)
		}
	})
}

// Fetch implements raft.Transport.
func (w wire) Fetch(ctx context.Context, from raft.NodeID, f raft.CheckpointFile, offset int64) (io.ReadCloser, error) {
	c := w.from.c
	to := c.at(from)
	if to == nil || to.dead.Load() || c.parted(w.from.site, to.site) {
		return nil, fsapi.Errorf(fsapi.IO, "machine %d does not answer", from)
	}
	select {
	case <-time.After(c.between(w.from.site, to.site, 0)):
	case <-ctx.Done():
		return nil, errors.Join(ctx.Err())
	}
	return to.node.ReadFile(f, offset)
}
