package client

import (
	"context"
	"iter"

	"github.com/strakefs/strake/internal/core/api"
)

// Position is a place in the server's log of changes. It stays valid across restarts and changes of the leader, so a
// program may store it. It grows with each transaction, not always by one. Discard it when the store is recovered from a
// kit or a backup, or when "strake volume move" moves the volume: those begin another log.
type Position uint64

// EventKind is the kind of a change. Later releases may add kinds.
type EventKind string

// The kinds of events.
const (
	EventCreate  EventKind = "create"  // a name was added
	EventRemove  EventKind = "remove"  // a name was removed
	EventRename  EventKind = "rename"  // a name was moved, possibly over another
	EventContent EventKind = "content" // a file was written or truncated
	EventAttr    EventKind = "attr"    // attributes were changed
)

// Event is one change, made through any protocol. A large upload or a copy first appears under a temporary name, and
// ends with an EventRename.
type Event struct {
	// Position is the same for all events of a transaction.
	Position Position
	Kind     EventKind
	// Path is the name that was changed, with a leading slash. The server resolves it when it sends the event, so it
	// reflects later renames of the directories above it and, for EventContent and EventAttr, of the file. It is empty
	// if those are gone by then.
	Path string
	// OldPath is the former name for EventRename, resolved in the same way.
	OldPath string
	IsDir   bool
}

// Position returns the position at which the changes from now on begin. To keep track of a volume, call it, list the
// directories, and then pass it to [Volume.Events].
func (v *Volume) Position(ctx context.Context) (Position, error) {
	next, err := v.rest.NextEvent(ctx, v.name)
	return Position(next), opError("follow events", classify(ctx, err))
}

// Events yields the changes of the volume in order, starting at from, and waits for more. With from 0 it starts when
// the iteration does. Events and Position need a token or an administrator, and a server of release 0.17 or later: an
// older one fails with [errors.ErrUnsupported].
//
// It connects again after a short interruption. Every change is delivered at least once, when it is durable: that takes
// about a second for a change that nobody syncs, or five if the metadata is in a bucket. The sequence ends only with an
// error, such as that of ctx or [ErrUnavailable]; to go on, call Events with the Position of the last event. After
// [ErrEventsLost], list the directories again. The sequence also ends if the volume is renamed, moved or removed.
func (v *Volume) Events(ctx context.Context, from Position) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		for e, err := range v.rest.Events(ctx, v.name, uint64(from)) {
			if err != nil {
				yield(Event{}, opError("follow events", classify(ctx, err)))
				return
			}
			event := Event{
				Position: Position(e.Seq), Kind: EventKind(e.Kind), IsDir: e.Type == "directory",
				Path: api.TextOrRaw(e.Path, e.RawPath), OldPath: api.TextOrRaw(e.FromPath, e.RawFromPath),
			}
			if !yield(event, nil) {
				return
			}
		}
	}
}
