package telemetry

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestRepeatedMessagesAreFew(t *testing.T) {
	var out strings.Builder
	h := newThrottle(slog.NewTextHandler(&out, nil))
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	say := func(message, drive string) {
		r := slog.NewRecord(at, slog.LevelWarn, message, 0)
		r.AddAttrs(slog.String("drive", drive))
		if err := h.Handle(context.Background(), r); err != nil {
			t.Fatal(err)
		}
	}
	for range 500 {
		say("a copy cannot be written", "a")
		at = at.Add(10 * time.Millisecond)
	}
	if n := strings.Count(out.String(), "\n"); n != throttleBurst {
		t.Errorf("500 messages are %d lines", n)
	}
	say("a copy cannot be written", "b")
	say("another", "a")
	if n := strings.Count(out.String(), "\n"); n != throttleBurst+2 {
		t.Errorf("what is new was left out:\n%s", out.String())
	}
	at = at.Add(minPause)
	say("a copy cannot be written", "a")
	if !strings.Contains(out.String(), "repeated=495") {
		t.Errorf("nobody says how many were left out:\n%s", out.String())
	}
	at = at.Add(24 * time.Hour)
	out.Reset()
	say("a copy cannot be written", "a")
	say("a copy cannot be written", "a")
	if n := strings.Count(out.String(), "\n"); n != 2 {
		t.Errorf("a day later 2 messages are %d lines", n)
	}
}

func TestGroupsDoNotHideEachOther(t *testing.T) {
	var out strings.Builder
	log := slog.New(newThrottle(slog.NewTextHandler(&out, nil)))
	for range 2 * throttleBurst {
		log.Warn("no leader")
		log.With("group", 1).With("node", "a").Warn("no leader")
		log.Warn("no leader", "group", 2)
	}
	if n := strings.Count(out.String(), "\n"); n != 3*throttleBurst {
		t.Errorf("three groups have %d lines:\n%s", n, out.String())
	}
}
