// Package notice keeps a log of the events and problems that an operator should know about, and sends them as
// alerts by webhook and e-mail.
//
// It owns: the notice log, the merging of repeated events, and the wording and delivery of messages. It must
// not know what can happen in a store: callers report that as problem.Fact values.
//
// There is no send queue. Each notice records what each receiver was last sent, and the pending alerts are
// computed from that, so they survive a restart. Delivery is at least once.
//
// # File
//
// The log is one JSON document (type file) that is replaced atomically. A file that cannot be decoded is moved
// aside, and the server starts without its old notices.
package notice

import (
	"time"

	"github.com/strakefs/strake/internal/core/problem"
)

// Notice is an entry of the log: either a one-time event, or a lasting problem with a start and an end.
type Notice struct {
	ID   uint64    `json:"id"` // increases, also across restarts
	Time time.Time `json:"time"`
	problem.Fact
	Lasts bool      `json:"lasts,omitempty"` // a problem that is active until Ended
	Ended time.Time `json:"ended,omitzero"`
	Again time.Time `json:"again,omitzero"` // the latest recurrence
	// Detached is when the problem went on without the outage that it had followed from.
	Detached time.Time `json:"detached,omitzero"`
	// Times counts the occurrences that were merged into this notice.
	Times int `json:"times"`
	// Delivered holds the latest delivery to each receiver, by the receiver's name.
	Delivered map[string]delivery `json:"told,omitempty"`
}

// Open reports whether the notice is a problem that is still active.
func (n *Notice) Open() bool { return n.Lasts && n.Ended.IsZero() }

// Began returns the time of the latest occurrence.
func (n *Notice) Began() time.Time {
	if n.Again.IsZero() {
		return n.Time
	}
	return n.Again
}
