package notice

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// told is what a receiver knows of a notice. It is kept in the book, so that what could
// not be sent is sent after a restart, and nothing twice but for a kill at that moment.
type told struct {
	At    time.Time     `json:"at"`
	Level problem.Level `json:"level"`
	Over  bool          `json:"over,omitempty"` // that it is over
}

// Event is why somebody is told of a notice.
type Event string

// The events.
const (
	Happened Event = "happened" // of what does not last
	Began    Event = "began"    // or became worse
	Still    Event = "still"    // told again, since it lasts
	Over     Event = "over"
	Test     Event = "test"
)

// Sender brings a message to a receiver. Its errors name no secret.
type Sender interface {
	Send(ctx context.Context, m *Message) error
}

// Partly is the error of a Sender whose message some have, and others refused. It is not sent
// again.
type Partly struct{ Refused error }

// Error implements error.
func (p *Partly) Error() string { return "not delivered to all recipients: " + p.Refused.Error() }

// Unwrap is why.
func (p *Partly) Unwrap() error { return p.Refused }

// Receiver is somebody who is told.
type Receiver struct {
	Name  string        // unique, for people and for the book
	Level problem.Level // from which on
	Sender
}

// TellerOptions are those of a Teller.
type TellerOptions struct {
	Book      *Book
	Receivers []Receiver
	Server    string        // what messages call it
	After     time.Duration // how long something must last
	Repeat    time.Duration // between two messages about what lasts; 0: there is one
	Clock     clock.Clock
	Log       *slog.Logger
}

// Bounds of telling.
const (
	tellEvery = 2 * time.Second
	sendTime  = time.Minute // of one attempt
	mostItems = 20          // notices in a message; the others are counted
	// calmest bounds how long something that comes and goes must be over before that is
	// told. It doubles with each return.
	calmest = 6 * time.Hour
)

// pauses are between attempts to send to a receiver that fails.
var pauses = backoff.Policy{Base: 30 * time.Second, Max: 30 * time.Minute, Random: func() float64 { return 1 }}

// Teller tells receivers what is in a book. Run has a goroutine for each of them, so that
// one that hangs holds up no other. Safe for concurrent use.
type Teller struct {
	o TellerOptions

	mu      sync.Mutex
	failing map[string]error // why the last message did not arrive, by receiver; guarded by mu
}

// NewTeller makes a teller. Who is new hears what is so now, and what happens from now on.
func NewTeller(o TellerOptions) *Teller {
	names := make([]string, 0, len(o.Receivers))
	for _, r := range o.Receivers {
		names = append(names, r.Name)
	}
	o.Book.knows(names)
	return &Teller{o: o, failing: map[string]error{}}
}

// Run tells until ctx ends.
func (t *Teller) Run(ctx context.Context) error {
	var all sync.WaitGroup
	for i := range t.o.Receivers {
		all.Go(func() { t.serve(ctx, &t.o.Receivers[i]) })
	}
	all.Wait()
	return nil
}

// serve tells one receiver.
func (t *Teller) serve(ctx context.Context, r *Receiver) {
	for failed := 0; ; {
		wait := tellEvery
		items := t.o.Book.due(r, t.o.After, t.o.Repeat)
		if len(items) > 0 {
			err := t.send(ctx, r, items)
			if ctx.Err() != nil {
				return
			}
			if t.note(r, err); err == nil {
				failed = 0
			} else {
				wait = pauses.Wait(failed)
				failed++
			}
		}
		if clock.Sleep(ctx, t.o.Clock, wait) != nil {
			return
		}
	}
}

func (t *Teller) send(ctx context.Context, r *Receiver, items []item) error {
	ctx, end := context.WithTimeout(ctx, sendTime)
	defer end()
	err := r.Send(ctx, newMessage(t.o.Server, t.o.Clock.Now(), items))
	if part := new(Partly); errors.As(err, &part) {
		t.o.Log.Warn("a notice did not reach all recipients", "receiver", r.Name, "err", part.Refused)
		err = nil
	}
	if err != nil {
		return err
	}
	t.o.Book.tell(r, items)
	_ = t.o.Book.Save() // which logs it, and tries again
	return nil
}

// note remembers how a receiver fares, and logs what is new.
func (t *Teller) note(r *Receiver, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.failing[r.Name]
	switch {
	case err == nil:
		delete(t.failing, r.Name)
		if was != nil {
			t.o.Log.Info("notices are being delivered again", "receiver", r.Name)
		}
		return
	case was == nil:
		t.o.Log.Error("a notice cannot be sent; trying again", "receiver", r.Name, "err", err)
	}
	t.failing[r.Name] = err
}

// Failing are the receivers whose last message did not arrive, with the reason.
func (t *Teller) Failing() map[string]error {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make(map[string]error, len(t.failing))
	maps.Copy(out, t.failing)
	return out
}

// Outcome is how a test went for a receiver.
type Outcome struct {
	Receiver string
	Err      error // nil: the message was taken
}

// Test sends a message to everybody, whatever their levels. fsapi.NotExist: there is
// nobody.
func (t *Teller) Test(ctx context.Context) ([]Outcome, error) {
	if len(t.o.Receivers) == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "no recipients are configured: add one with 'strake setup --alert-url URL' or 'strake setup --alert-email ADDRESS --smtp-server HOST'")
	}
	out := make([]Outcome, len(t.o.Receivers))
	var all sync.WaitGroup
	for i := range t.o.Receivers {
		r := &t.o.Receivers[i]
		all.Go(func() { out[i] = Outcome{r.Name, SendTest(ctx, r, t.o.Server, t.o.Clock.Now())} })
	}
	all.Wait()
	return out, nil
}

// SendTest sends one test message, and waits for at most half a minute. server is what the message calls the sender.
func SendTest(ctx context.Context, to Sender, server string, now time.Time) error {
	ctx, end := context.WithTimeout(ctx, sendTime/2)
	defer end()
	n := Notice{Time: now, Fact: problem.Fact{Kind: "test", Level: problem.Info, Text: "This is a test: notices of this server arrive here.", Todo: "Nothing."}}
	return to.Send(ctx, newMessage(server, now, []item{{Test, n}}))
}
