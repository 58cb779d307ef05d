package telemetry

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// The first throttleBurst records of a message are logged. After that, one is logged per pause, which doubles from
// minPause to maxPause. A message that is absent for twice its pause starts over.
const (
	throttleBurst = 5
	minPause      = time.Minute
	maxPause      = time.Hour
	maxMessages   = 1000 // messages that are remembered
)

// throttle is a slog.Handler that drops most repetitions of a record, since one cause, such as a missing disk, may
// be hit by every file. Records count as repetitions if their message, level, metadata group and drive are
// equal. Safe for concurrent use.
type throttle struct {
	slog.Handler
	seen  *repeats
	group string // from WithAttrs
}

type repeats struct {
	mu sync.Mutex
	by map[messageKey]*repeat // guarded by mu
}

type messageKey struct {
	message string
	level   slog.Level
	group   string
	drive   string
}

type repeat struct {
	written int
	dropped int // since the last record that was written
	pause   time.Duration
	until   time.Time // none is written before
	last    time.Time
}

func newThrottle(h slog.Handler) slog.Handler {
	return &throttle{Handler: h, seen: &repeats{by: map[messageKey]*repeat{}}}
}

// Handle implements slog.Handler.
func (c *throttle) Handle(ctx context.Context, r slog.Record) error {
	key := messageKey{message: r.Message, level: r.Level, group: c.group}
	r.Attrs(func(a slog.Attr) bool {
		switch {
		case a.Key == "drive" && key.drive == "":
			key.drive = a.Value.String()
		case a.Key == "group":
			key.group = a.Value.String()
		}
		return true
	})
	dropped, ok := c.seen.admit(key, r.Time)
	if !ok {
		return nil
	}
	if dropped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeated", dropped))
	}
	return c.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (c *throttle) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := &throttle{c.Handler.WithAttrs(attrs), c.seen, c.group}
	for _, a := range attrs {
		if a.Key == "group" {
			with.group = a.Value.String()
		}
	}
	return with
}

// WithGroup implements slog.Handler.
func (c *throttle) WithGroup(name string) slog.Handler {
	return &throttle{c.Handler.WithGroup(name), c.seen, c.group}
}

// admit reports whether to write a record, and how many repetitions were dropped before it.
func (s *repeats) admit(key messageKey, now time.Time) (dropped int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.by[key]
	if r == nil || now.Sub(r.last) > 2*max(r.pause, minPause) {
		if len(s.by) >= maxMessages {
			clear(s.by)
		}
		if r != nil {
			dropped = r.dropped
		}
		r = &repeat{}
		s.by[key] = r
	}
	r.last = now
	if r.written >= throttleBurst && now.Before(r.until) {
		r.dropped++
		return 0, false
	}
	if r.written++; r.written >= throttleBurst {
		r.pause = min(max(2*r.pause, minPause), maxPause)
		r.until = now.Add(r.pause)
	}
	dropped, r.dropped = dropped+r.dropped, 0
	return dropped, true
}
