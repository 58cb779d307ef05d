package export

import (
	"context"
	"net/netip"
	"testing"
)

func TestCancelledLookupIsNotCached(t *testing.T) {
	rule, err := newRule(Export{Path: "/", Clients: []string{"localhost"}})
	if err != nil {
		t.Fatal(err)
	}
	client := netip.MustParseAddrPort("127.0.0.1:700")
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	rule.Admits(cancelled, client)
	if !rule.Admits(t.Context(), client) {
		t.Error("the client is refused after a cancelled lookup")
	}
}
