package watch

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// State is a drive's observed health.
type State int

// The states.
const (
	Online  State = iota
	Suspect       // it keeps failing: calls fail fast, except for an occasional probe
	Offline       // it has been suspect for Options.OfflineAfter
)

// String is the state's name.
func (s State) String() string { return [...]string{"online", "suspect", "offline"}[s] }

// Status is a drive's state and its cause.
type Status struct {
	State      State
	Since      time.Time // of the state
	Failures   int       // in a row
	LastErr    error     // the last failure, or nil
	RetryAt    time.Time // time of the next probe; zero while online
	StuckCalls int       // abandoned calls that have not returned
}

// Cause strips the drive and the call from an error, for messages that already name them. Advice from lower layers is kept.
func Cause(err error) error {
	for {
		e, ok := err.(*fsapi.Error) //nolint:errorlint // each layer is taken off by itself
		if !ok || e.Err == nil {
			return err
		}
		_, more := e.Err.(*fsapi.Error)  //nolint:errorlint // as above
		if !more && e.Error() != e.Msg { // fsapi.Wrap added context to a foreign error
			return err
		}
		err = e.Err
	}
}

// Change is a change of state.
type Change struct {
	From, To State
	At       time.Time
	Cause    error // the failure, or nil if the drive is online again
}

// breaker is a drive's circuit breaker (Nygard, "Release It!", 2007). While it is open, it lets one probe through per
// cool-down, and only a successful probe closes it.
type breaker struct {
	opts *Options

	mu sync.Mutex
	// All below is guarded by mu.
	status         Status
	suspectSince   time.Time
	probing        bool // a probe is in flight
	pendingChanges []Change

	notifyMu sync.Mutex // serializes OnChange; taken before mu
}

func (b *breaker) currentStatus() Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.status
}

// admit returns an error if a call must fail fast, and reports whether the call is a probe. The caller must report the
// outcome of each admitted call.
func (b *breaker) admit(now time.Time, read bool) (probe bool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	wait := b.probing || now.Before(b.status.RetryAt)
	switch {
	case b.status.State == Online, wait && read && b.opts.ReadWhileSuspect && fsapi.KindOf(b.status.LastErr) == fsapi.IO:
		return false, nil
	case wait:
		// Keep the code of the last failure, but not its kind: this call did not time out.
		return false, fsapi.Codef(fsapi.NoDevice, fsapi.CodeOf(b.status.LastErr), "unreachable since %s: %v", b.status.Since.UTC().Format(time.RFC3339), Cause(b.status.LastErr))
	}
	b.probing = true
	return true, nil
}

// report records a call's outcome, and notifies OnChange of any new state.
func (b *breaker) report(now time.Time, probe bool, v verdict, err error) {
	b.mu.Lock()
	b.applyOutcome(now, probe, v, err)
	changed := len(b.pendingChanges) > 0
	b.mu.Unlock()
	if changed {
		b.notifyChanges()
	}
}

// applyOutcome advances the state machine. REQUIRES mu.
func (b *breaker) applyOutcome(now time.Time, probe bool, v verdict, err error) {
	if probe {
		b.probing = false
	}
	s := &b.status
	switch {
	case v == inconclusive:
	case v == healthy && (probe || s.State == Online):
		s.Failures = 0
		b.setState(Online, now, nil)
	case v == unhealthy && s.State == Online:
		s.LastErr = err
		if s.Failures++; s.Failures >= b.opts.MaxFailures || fsapi.KindOf(err) == fsapi.NoDevice { // the drive is missing: no call can succeed
			b.suspectSince = now
			b.setState(Suspect, now, err)
			s.RetryAt = now.Add(b.opts.CoolDown)
		}
	case v == unhealthy && probe:
		s.LastErr = err
		s.Failures++
		coolDown := b.opts.CoolDown
		if b.opts.Metered || fsapi.KindOf(err) != fsapi.NoDevice { // probing a missing disk is free, and it may return at any time
			coolDown = max(coolDown, Backoff(now.Sub(b.suspectSince), b.opts.MaxCoolDown))
		}
		if now.Sub(b.suspectSince) >= b.opts.OfflineAfter {
			b.setState(Offline, now, err)
		}
		s.RetryAt = now.Add(coolDown)
	case v == unhealthy: // a read that ReadWhileSuspect let through
		s.LastErr = err
	}
}

// Backoff returns the pause before the next probe of a drive that has been down for some time. It prolongs the outage by at
// most an eighth, or by limit.
func Backoff(down, limit time.Duration) time.Duration { return min(down/8, limit) }

// endCoolDown lets the next call probe, even beside a probe that hangs on a dead connection.
func (b *breaker) endCoolDown() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.status.RetryAt, b.probing = time.Time{}, false
}

// setState changes the state and queues the notification. REQUIRES mu.
func (b *breaker) setState(to State, now time.Time, why error) {
	s := &b.status
	if s.State == to {
		return
	}
	b.pendingChanges = append(b.pendingChanges, Change{s.State, to, now, why})
	s.State, s.Since, s.RetryAt = to, now, time.Time{}
}

// notifyChanges passes the queued changes to OnChange, in order.
func (b *breaker) notifyChanges() {
	b.notifyMu.Lock()
	defer b.notifyMu.Unlock()
	b.mu.Lock()
	changes := b.pendingChanges
	b.pendingChanges = nil
	b.mu.Unlock()
	if b.opts.OnChange == nil {
		return
	}
	for _, c := range changes {
		b.opts.OnChange(c)
	}
}
