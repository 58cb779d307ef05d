package httpdoor

import (
	"context"
	"testing"
)

// TestTransfersShareMemory: when the budget is used up a transfer gets a small buffer at once, and a whole body none.
func TestTransfersShareMemory(t *testing.T) {
	const piece = 1 << 20
	ctx := context.WithValue(t.Context(), exchangeKey{}, &exchange{Network: &Network{Bodies: NewBudget(piece, 2*piece)}})
	first, giveFirst := Borrow(ctx, piece)
	release, ok := Reserve(ctx, piece)
	if len(first) != piece || !ok {
		t.Fatalf("within the budget: %d bytes, %v", len(first), ok)
	}
	short, giveShort := Borrow(ctx, piece)
	_, large := Reserve(ctx, piece)
	_, small := Reserve(ctx, guaranteedBuffer)
	if len(short) != guaranteedBuffer || large || !small {
		t.Errorf("beyond the budget: %d bytes, a large body %v, a small one %v", len(short), large, small)
	}
	giveFirst()
	giveShort()
	release()
	if all, _ := Borrow(ctx, 2*piece); len(all) != 2*piece {
		t.Errorf("%d bytes after all were given back", len(all))
	}
}
