package chans

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestWakeCoalesces(t *testing.T) {
	c := make(chan struct{}, 1)
	Wake(c)
	Wake(c)
	if len(c) != 1 {
		t.Fatalf("%d tokens are pending, want 1", len(c))
	}
}

func TestBroadcastWakesOnlyCurrentWaiters(t *testing.T) {
	var b Broadcast
	b.Notify()
	first, second := b.Next(), b.Next()
	if IsClosed(first) || IsClosed(nil) {
		t.Fatal("a channel is closed without a notification")
	}
	b.Notify()
	if !IsClosed(first) || !IsClosed(second) {
		t.Error("a waiter was not woken")
	}
	if IsClosed(b.Next()) {
		t.Error("a later waiter was woken")
	}
}

// The goroutines take turns, so a missed notification is a deadlock, which synctest reports.
func TestBroadcastMissesNoChange(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		const goroutines, turns = 4, 10_000
		var b Broadcast
		var turn atomic.Int64
		for first := range int64(goroutines) {
			go func() {
				for mine := first; mine < turns; mine += goroutines {
					for c := b.Next(); turn.Load() != mine; c = b.Next() {
						<-c
					}
					turn.Add(1)
					b.Notify()
				}
			}()
		}
	})
}
