package notice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/problem"
)

const (
	// suspectAfter is the number of failed attempts after which an ambiguous error counts as a refusal.
	suspectAfter = 3
	// maxDeferrals limits the retries for recipients that a mail server defers. They span about two and a half hours.
	maxDeferrals = 10
)

// replyError is a negative reply from a receiver. Unless its fields say otherwise, it is treated like any other
// error of a Sender: as an outage, after which the same notices are sent again.
type replyError struct {
	error
	refused    bool          // the content was rejected, so a different message may succeed
	ambiguous  bool          // either an outage, or a failure that this content causes
	retryAfter time.Duration // the minimum pause that the receiver asks for
}

func (e *replyError) Unwrap() error { return e.error }

// fallback selects how much a message contains. Each refusal moves on to the next value, so that a notice which a
// receiver never accepts cannot block those behind it. If even the placeholder is refused, the content is not the
// cause: the receiver counts as failing, and all notices stay pending.
type fallback int

const (
	fullBatch    fallback = iota // as many notices as fit
	singleNotice                 // the oldest of them
	headlineOnly                 // its first sentence
	placeholder                  // a reference to it, with none of its text
)

// deliverer sends the alerts of one receiver, from one goroutine.
type deliverer struct {
	n *Notifier
	r *Receiver

	fallback fallback
	failures int // consecutive
	deferred []deferral
	// Recipients that miss messages make the receiver count as failing, so that the others learn of it.
	refused   error // for good, at the last message
	abandoned error // of a deferral that was given up, until a recipient that deferred accepts a message
}

// deferral is a message that some recipients have accepted, and that the others want to be sent later. It is kept
// only in memory.
type deferral struct {
	to       Sender
	message  *Message
	attempts int
	last     time.Time // of the latest attempt
}

func (d *deliverer) run(ctx context.Context) {
	o := &d.n.o
	for ctx.Err() == nil {
		d.retryDeferred(ctx)
		wait := sendInterval
		if due := o.Notices.due(d.r, o.After, o.Repeat); len(due) == 0 {
			d.fallback = fullBatch
		} else if err := d.sendNext(ctx, due); ctx.Err() == nil {
			wait = d.record(err)
		}
		_ = clock.Sleep(ctx, o.Clock, wait) // fails only when ctx ends
	}
}

// record notes the result of an attempt, and returns the pause before the next one.
func (d *deliverer) record(err error) time.Duration {
	if err == nil {
		d.fallback, d.failures = fullBatch, 0
		d.n.setStatus(d.r, cmp.Or(d.refused, d.abandoned))
		return sendInterval
	}
	wait := retryPolicy.Wait(d.failures)
	if reply, ok := errors.AsType[*replyError](err); ok {
		refused := reply.refused || reply.ambiguous && d.failures >= suspectAfter
		if refused && d.fallback < placeholder {
			if d.fallback == fullBatch {
				d.n.o.Log.Warn("an alert was refused; trying a shorter one", "receiver", d.r.Name, "err", err)
			}
			d.fallback++
			return max(sendInterval, reply.retryAfter)
		}
		wait = max(wait, reply.retryAfter)
	}
	d.fallback = fullBatch
	d.failures++
	d.n.setStatus(d.r, err)
	return wait
}

// sendNext sends one message, and marks the notices that it lists or counts as delivered. The others stay due.
func (d *deliverer) sendNext(ctx context.Context, due []item) error {
	listed, counted := mostUrgent(due)
	m := d.compose(listed, len(counted))
	if err := d.send(ctx, deferral{to: d.r.Sender, message: m}); err != nil {
		return err
	}
	d.n.o.Notices.markDelivered(d.r, slices.Concat(listed[:len(m.Items)], counted))
	_ = d.n.o.Notices.Save() // Save logs a failure, and the next call retries
	return nil
}

// mostUrgent selects up to maxItems notices to list, so that a long backlog does not flood the receiver. They keep
// their order, because the end of a problem must not arrive after its next start.
func mostUrgent(due []item) (listed, counted []item) {
	listed = slices.Clone(due)
	for len(listed) > maxItems {
		least := 0
		for i := range listed {
			if !listed[i].urgency().AtLeast(listed[least].urgency()) {
				least = i
			}
		}
		counted = append(counted, listed[least])
		listed = slices.Delete(listed, least, least+1)
	}
	return listed, counted
}

// compose returns a message about the longest prefix of items that fits the receiver. If the first item alone is too
// long, it is shortened.
func (d *deliverer) compose(items []item, omitted int) *Message {
	server, now := d.n.o.Server, d.n.o.Clock.Now()
	first := items[0]
	switch d.fallback {
	case fullBatch:
		for n := len(items); n > 1; n-- {
			if m := newMessage(server, now, items[:n], omitted); d.r.Fits(m) {
				return m
			}
		}
	case headlineOnly:
		first.Text, first.Todo = firstSentence(first.Text)+".", listHint(server)
	case placeholder:
		first = item{Happened, Notice{ID: first.ID, Time: now, Fact: problem.Fact{
			Kind: "notice_refused", Level: first.urgency(), Todo: listHint(server),
			Text: fmt.Sprintf("This service refused the text of an alert (level %s).", first.urgency()),
		}}}
	}
	for limit := maxText; ; limit -= limit / 10 {
		first.Text, first.Todo = truncate(first.Text, limit), truncate(first.Todo, limit)
		if m := newMessage(server, now, []item{first}, omitted); d.r.Fits(m) || limit < maxHeadline {
			return m
		}
	}
}

// send makes one attempt. It succeeds if any recipient accepts the message, and queues it for those that defer it.
func (d *deliverer) send(ctx context.Context, a deferral) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	err := a.to.Send(ctx, a.message)
	if err == nil {
		if d.abandoned = nil; a.attempts == 0 {
			d.refused = nil
		}
	}
	partial, ok := errors.AsType[*PartialError](err)
	if !ok {
		return err
	}
	if a.attempts == 0 {
		d.refused = permanentRefusals(partial.Refused)
	}
	d.n.o.Log.Warn("a notice did not reach all recipients", "receiver", d.r.Name, "err", partial.Refused)
	if partial.retry != nil {
		a.to = partial.retry
		d.postpone(a, err)
	}
	return nil
}

// permanentRefusals returns those of the joined errors of recipients that are not temporary, or nil.
func permanentRefusals(err error) error {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok { // only the outermost list is of recipients
		all = slices.Clone(joined.Unwrap())
	}
	return errors.Join(slices.DeleteFunc(all, func(err error) bool { return replyClass(err) == 4 })...)
}

func (d *deliverer) postpone(a deferral, cause error) {
	if a.attempts >= maxDeferrals {
		d.n.o.Log.Error("giving up on recipients that keep deferring a notice", "receiver", d.r.Name, "err", cause)
		d.abandoned = cause
		return
	}
	a.attempts++
	a.last = d.n.o.Clock.Now()
	d.deferred = append(d.deferred, a)
}

// retryDeferred retries at most one deferred message, so that new alerts do not wait for all of them.
func (d *deliverer) retryDeferred(ctx context.Context) {
	now := d.n.o.Clock.Now()
	i := slices.IndexFunc(d.deferred, func(a deferral) bool { return age(now, a.last) >= retryPolicy.Wait(a.attempts-1) })
	if i < 0 {
		return
	}
	a := d.deferred[i]
	d.deferred = slices.Delete(d.deferred, i, i+1)
	if err := d.send(ctx, a); err != nil {
		d.postpone(a, err)
	}
	if d.failures == 0 {
		d.n.setStatus(d.r, cmp.Or(d.refused, d.abandoned))
	}
}
