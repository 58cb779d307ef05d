package local

import (
	"context"
	"testing"
)

// TestAdmittedWritersCount: writers that wait behind admit, as for a measurement of the drives, do not all get the
// same room; and room that one of them gives up goes to the next.
func TestAdmittedWritersCount(t *testing.T) {
	const piece = 1 << 20
	b := NewBudget(2 * piece)
	writer := func() writerState { return writerState{pages: &pagePool{}} }
	for range 2 {
		if err := b.admit(t.Context(), piece, writer); err != nil {
			t.Fatal(err)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if b.admit(ended, piece, writer) == nil {
		t.Fatal("a third writer got room for two")
	}
	third := make(chan error, 1)
	go func() { third <- b.admit(t.Context(), piece, writer) }()
	b.endAdmission(piece)
	if err := <-third; err != nil {
		t.Error(err)
	}
}
