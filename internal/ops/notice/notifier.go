package notice

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// delivery records what a receiver was last sent about a notice. It is saved after the receiver has accepted
// the message, so a crash in between repeats an alert instead of losing it.
type delivery struct {
	At    time.Time     `json:"at"`
	Level problem.Level `json:"level"`
	Over  bool          `json:"over,omitempty"` // the message reported the end of the problem
	// Folded says that it was only mentioned in a message about an outage.
	Folded bool `json:"folded,omitempty"`
}

// Event is the reason why a notice is sent.
type Event string

// The events.
const (
	Happened Event = "happened" // a one-time event
	Began    Event = "began"    // a problem started, or its level rose
	Still    Event = "still"    // a reminder of an active problem
	Over     Event = "over"
	Test     Event = "test"
)

// Sender delivers a message to one destination. Its errors must not contain secrets.
type Sender interface {
	Send(ctx context.Context, m *Message) error
	// Fits reports whether m is within the known size limit of the destination.
	Fits(m *Message) bool
}

// PartialError reports that some recipients accepted a message and others did not.
type PartialError struct {
	Refused error
	retry   Sender // reaches only the recipients that were refused temporarily; nil if there are none
}

// Error implements error.
func (p *PartialError) Error() string { return "not delivered to all recipients: " + p.Refused.Error() }

// Unwrap returns the errors of the recipients.
func (p *PartialError) Unwrap() error { return p.Refused }

// Receiver is a configured destination of alerts.
type Receiver struct {
	Name  string        // unique; the key of its delivery records
	Level problem.Level // the lowest level that it is sent
	Sender
}

// NotifierOptions configure a Notifier.
type NotifierOptions struct {
	Notices   *Log
	Receivers []Receiver
	Heartbeat Heartbeat
	Server    string        // the server's name in messages
	After     time.Duration // how long a problem must last before it is sent
	Repeat    time.Duration // interval of reminders; 0: none
	Clock     clock.Clock
	Log       *slog.Logger
}

// Limits of delivery.
const (
	sendInterval = 2 * time.Second // between messages, since chat services limit their rate
	sendTimeout  = time.Minute     // of one attempt
	maxItems     = 20              // notices of a backlog that are listed; the others are counted
	// maxFlapDelay limits how long a flapping problem must be over before its end is sent. The delay doubles with
	// each recurrence.
	maxFlapDelay = 6 * time.Hour
)

// retryPolicy spaces the attempts to reach a failing receiver.
var retryPolicy = backoff.Policy{Base: 30 * time.Second, Max: 30 * time.Minute, Random: func() float64 { return 1 }}

// Notifier sends the notices of a Log to receivers. Each receiver has its own goroutine, so that a hanging one
// does not delay the others. It is safe for concurrent use.
type Notifier struct {
	o     NotifierOptions
	alive chan struct{} // see Alive

	mu      sync.Mutex
	failing map[string]error // why the last message did not arrive, by receiver; guarded by mu
}

// NewNotifier returns a Notifier. A new receiver is sent the active problems and all future notices.
func NewNotifier(o NotifierOptions) *Notifier {
	names := make([]string, 0, len(o.Receivers))
	for _, r := range o.Receivers {
		names = append(names, r.Name)
	}
	o.Notices.setReceivers(names)
	return &Notifier{o: o, alive: make(chan struct{}, 1), failing: map[string]error{}}
}

// Run delivers alerts until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	var all sync.WaitGroup
	for i := range n.o.Receivers {
		d := &deliverer{n: n, r: &n.o.Receivers[i]}
		all.Go(func() { d.run(ctx) })
	}
	if n.o.Heartbeat.URL != "" {
		all.Go(func() { n.runHeartbeat(ctx) })
	}
	all.Wait()
	return nil
}

// setStatus records the result of a delivery, and logs when a receiver starts or stops failing.
func (n *Notifier) setStatus(r *Receiver, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := n.failing[r.Name]
	switch {
	case err == nil:
		delete(n.failing, r.Name)
		if was != nil {
			n.o.Log.Info("notices are being delivered again", "receiver", r.Name)
		}
		return
	case was == nil:
		n.o.Log.Error("a notice cannot be sent; trying again", "receiver", r.Name, "err", err)
	}
	n.failing[r.Name] = err
}

// Failing returns the error of each receiver whose last delivery failed, by name.
func (n *Notifier) Failing() map[string]error {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := make(map[string]error, len(n.failing))
	maps.Copy(out, n.failing)
	return out
}

// Outcome is the result of a test message to one receiver.
type Outcome struct {
	Receiver string
	Err      error // nil: the message was accepted
}

// Test sends a test message to every receiver, regardless of its level, and requests the heartbeat's URL. It
// fails with fsapi.NotExist if there is neither.
func (n *Notifier) Test(ctx context.Context) ([]Outcome, error) {
	if len(n.o.Receivers) == 0 && n.o.Heartbeat.URL == "" {
		return nil, fsapi.Errorf(fsapi.NotExist, "no recipients are configured: "+
			"add one with 'strake setup --alert-url URL' or 'strake setup --alert-email ADDRESS --smtp-server HOST'")
	}
	out := make([]Outcome, len(n.o.Receivers))
	var all sync.WaitGroup
	for i := range n.o.Receivers {
		r := &n.o.Receivers[i]
		all.Go(func() { out[i] = Outcome{r.Name, SendTest(ctx, r, n.o.Server, n.o.Clock.Now())} })
	}
	all.Wait()
	if n.o.Heartbeat.URL != "" {
		out = append(out, Outcome{heartbeatName, n.o.Heartbeat.request(ctx)})
	}
	return out, nil
}

// SendTest sends one test message in the name of server, and waits for at most 30 seconds.
func SendTest(ctx context.Context, to Sender, server string, now time.Time) error {
	ctx, end := context.WithTimeout(ctx, sendTimeout/2)
	defer end()
	n := Notice{Time: now, Fact: problem.Fact{
		Kind: "test", Level: problem.Info, Text: "This is a test: notices of this server arrive here.", Todo: "Nothing.",
	}}
	return to.Send(ctx, newMessage(server, now, []item{{Test, n}}, 0))
}
