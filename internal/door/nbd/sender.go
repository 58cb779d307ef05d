package nbd

import (
	"io"
	"net"
	"runtime"
	"sync"
)

// maxBatchBytes bounds the small replies that share one write to the socket.
const maxBatchBytes = 64 << 10

// sender writes the replies of one connection. Small replies that are ready together share a system call, which costs
// more than the rest of a request that is served from memory. Safe for concurrent use.
type sender struct {
	to    io.Writer // a bare socket takes all parts of a message in one writev
	abort func()    // closes the connection, after which every write fails

	mu    sync.Mutex // held while a message is written
	batch []byte     // whole messages, which the caller that added the first one will write; guarded by mu
}

// send sends the concatenation of parts, which it does not retain. busy means that other requests are in
// flight. send then yields once, so that runnable ones can add their replies to the batch. It never waits for a
// blocked request.
func (s *sender) send(busy bool, parts ...[]byte) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.batch)+size > maxBatchBytes {
		s.writeLocked(parts...)
		return
	}
	first := len(s.batch) == 0
	for _, p := range parts {
		s.batch = append(s.batch, p...)
	}
	if busy {
		if !first {
			return
		}
		s.mu.Unlock()
		runtime.Gosched()
		s.mu.Lock()
	}
	s.writeLocked()
}

// writeLocked writes the batch, and then parts. REQUIRES s.mu.
func (s *sender) writeLocked(parts ...[]byte) {
	if len(s.batch) > 0 {
		parts = append([][]byte{s.batch}, parts...)
	}
	all := net.Buffers(parts)
	_, err := all.WriteTo(s.to)
	s.batch = s.batch[:0]
	if err != nil {
		s.abort()
	}
}

// flush writes the batch now.
func (s *sender) flush() { s.send(false) }
