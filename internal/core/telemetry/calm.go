package telemetry

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Of each message the first calmBurst are written, then one after a pause that doubles
// from calmFirst to calmLongest. A message that did not come for twice its pause is as
// new.
const (
	calmBurst   = 5
	calmFirst   = time.Minute
	calmLongest = time.Hour
	calmMost    = 1000 // messages that are remembered
)

// calm passes records on to a handler, but for most of those that repeat themselves:
// one cause, such as a disk that is gone, may be met by every file there is. Records
// are alike where message, level, metadata group and drive are. Safe for concurrent use.
type calm struct {
	slog.Handler
	seen  *repeats
	group string // from WithAttrs
}

type repeats struct {
	mu sync.Mutex
	by map[alike]*repeat // guarded by mu
}

type alike struct {
	message string
	level   slog.Level
	group   string
	drive   string
}

type repeat struct {
	written int
	left    int // out since one was written
	pause   time.Duration
	until   time.Time // none is written before
	last    time.Time
}

func newCalm(h slog.Handler) slog.Handler {
	return &calm{Handler: h, seen: &repeats{by: map[alike]*repeat{}}}
}

// Handle implements slog.Handler.
func (c *calm) Handle(ctx context.Context, r slog.Record) error {
	key := alike{message: r.Message, level: r.Level, group: c.group}
	r.Attrs(func(a slog.Attr) bool {
		switch {
		case a.Key == "drive" && key.drive == "":
			key.drive = a.Value.String()
		case a.Key == "group":
			key.group = a.Value.String()
		}
		return true
	})
	left, ok := c.seen.admit(key, r.Time)
	if !ok {
		return nil
	}
	if left > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeated", left))
	}
	return c.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (c *calm) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := &calm{c.Handler.WithAttrs(attrs), c.seen, c.group}
	for _, a := range attrs {
		if a.Key == "group" {
			with.group = a.Value.String()
		}
	}
	return with
}

// WithGroup implements slog.Handler.
func (c *calm) WithGroup(name string) slog.Handler {
	return &calm{c.Handler.WithGroup(name), c.seen, c.group}
}

// admit says whether a record is written, and how many like it were left out before.
func (s *repeats) admit(key alike, now time.Time) (left int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.by[key]
	if r == nil || now.Sub(r.last) > 2*max(r.pause, calmFirst) {
		if len(s.by) >= calmMost {
			clear(s.by)
		}
		if r != nil {
			left = r.left
		}
		r = &repeat{}
		s.by[key] = r
	}
	r.last = now
	if r.written >= calmBurst && now.Before(r.until) {
		r.left++
		return 0, false
	}
	if r.written++; r.written >= calmBurst {
		r.pause = min(max(2*r.pause, calmFirst), calmLongest)
		r.until = now.Add(r.pause)
	}
	left, r.left = left+r.left, 0
	return left, true
}
