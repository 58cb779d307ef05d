package stream

import (
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// clients is the budget of all listeners that LimitClients has wrapped. It is not made on first use, which may be in a
// synctest bubble: no goroutine outside could then use its channel.
var clients = newBudget(osfs.OpenFileLimit())

// LimitClients makes l share the process's budget of client connections, so that they leave descriptors for drives
// and metadata. While the budget is used up, Accept closes the HTTP connection that has been idle longest, or waits;
// further clients stay in the kernel's backlog. The first time, it logs a warning to log, which may be nil.
//
// Accept returns the connections of l unwrapped, because doors need the raw socket.
func LimitClients(l net.Listener, log *slog.Logger) net.Listener { return clients.limit(l, log) }

// TrackIdle lets an idle HTTP connection give way to a new client. It is an http.Server.ConnState, and ignores
// connections that did not come from LimitClients.
func TrackIdle(c net.Conn, state http.ConnState) { clients.trackIdle(c, state) }

const (
	// minIdle spares a connection between two requests: its client could not tell whether the next one was executed.
	minIdle = time.Second
	// budgetPoll is how often a waiting client looks for a closed connection.
	budgetPoll = 10 * time.Millisecond
	// minSweep is the number of new connections, at least, between two sweeps of a budget that has room.
	minSweep = 64
)

// budget counts the open client connections. It cannot observe their Close, so it sweeps out the closed ones.
type budget struct {
	openFiles, most int
	minIdle         time.Duration
	began           time.Time

	// conns maps each net.Conn to an *atomic.Int64: when it became idle, as a time.Duration since began; 0 if it is in use.
	conns sync.Map

	turn    chan struct{} // a lock that is granted in order, so that a flood at one door cannot shut out the others
	count   int           // entries of conns; guarded by turn
	sweepAt int           // guarded by turn
	logged  bool          // guarded by turn
}

// newBudget divides a limit of descriptors. The caches of drives and metadata take half. The other half is shared with
// blobs being written, buckets and other nodes, which get half of it, up to 1,024.
func newBudget(openFiles int) *budget {
	most := max(openFiles/4, openFiles/2-1024, 1)
	return &budget{openFiles: openFiles, most: most, minIdle: minIdle, began: time.Now(), turn: make(chan struct{}, 1)}
}

func (b *budget) limit(l net.Listener, log *slog.Logger) net.Listener {
	return &limitedListener{Listener: l, budget: b, log: log, closed: make(chan struct{})}
}

func (b *budget) trackIdle(c net.Conn, state http.ConnState) {
	if v, ok := b.conns.Load(c); ok {
		var since time.Duration
		if state == http.StateIdle {
			since = max(time.Since(b.began), 1)
		}
		v.(*atomic.Int64).Store(int64(since))
	}
}

// admit waits for room and counts c. It returns false if cancel is closed first.
func (b *budget) admit(c net.Conn, cancel <-chan struct{}, log *slog.Logger) bool {
	select {
	case b.turn <- struct{}{}:
	case <-cancel:
		return false
	}
	defer func() { <-b.turn }()
	for b.count >= b.sweepAt {
		idle := b.sweep()
		if b.count < b.most {
			break
		}
		if !b.logged && log != nil {
			b.logged = true
			log.Warn("client connections have used up their share of the limit of open files, so new ones may wait: "+
				"raise it with 'ulimit -n', LimitNOFILE= of systemd, or --ulimit nofile= of Docker", "connections", b.most, "limit", b.openFiles)
		}
		if idle != nil {
			_ = idle.Close() // its server notices, and cleans up
			continue
		}
		select {
		case <-time.After(budgetPoll):
		case <-cancel:
			return false
		}
	}
	b.conns.Store(c, new(atomic.Int64))
	b.count++
	return true
}

// sweep forgets the closed connections, and returns the one that has been idle longest, or nil. REQUIRES b.turn.
func (b *budget) sweep() (idle net.Conn) {
	oldest := int64(time.Since(b.began) - b.minIdle)
	for key, value := range b.conns.Range {
		c := key.(net.Conn)
		if IsClosed(c) {
			b.conns.Delete(c)
			b.count--
		} else if since := value.(*atomic.Int64).Load(); since != 0 && since <= oldest {
			idle, oldest = c, since
		}
	}
	b.sweepAt = min(2*b.count+minSweep, b.most) // doubling keeps the cost of an accept constant
	return idle
}

// IsClosed reports whether c has been closed locally. It probes the descriptor, because doors need the raw
// socket, which rules out a wrapper that observes Close.
func IsClosed(c net.Conn) bool {
	switch c := c.(type) {
	case interface{ Closed() bool }:
		return c.Closed()
	case syscall.Conn:
		raw, err := c.SyscallConn()
		return err != nil || raw.Control(func(uintptr) {}) != nil
	}
	return true
}

type limitedListener struct {
	net.Listener
	budget *budget
	log    *slog.Logger
	once   sync.Once
	closed chan struct{}
}

// Accept implements net.Listener. It accepts before it waits, so that an idle connection is closed only for a client
// that is there. Each listener can thus hold one descriptor beyond the budget.
func (l *limitedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil && !l.budget.admit(c, l.closed, l.log) {
		_ = c.Close()
		return nil, &net.OpError{Op: "accept", Net: l.Addr().Network(), Addr: l.Addr(), Err: net.ErrClosed}
	}
	return c, err
}

// Close implements net.Listener.
func (l *limitedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}
