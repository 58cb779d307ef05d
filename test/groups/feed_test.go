package groups

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/client"
	"github.com/strakefs/strake/test/harness"
)

// Each group has its own log, so a program that follows a volume must learn that its position is void after a move.
func TestFeedEndsWithAMove(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "0")
	c, err := client.New(r.url("rest"), client.Options{Token: r.token()})
	r.ok(err)
	defer c.Close()
	v := c.Volume("v")
	for _, group := range []string{"1", "0"} {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
		defer cancel()
		from, err := v.Position(ctx)
		r.ok(err)
		r.ok(v.Mkdir(ctx, "before-"+group))
		moved := false
		for _, err := range v.Events(ctx, from) {
			if err != nil && (!moved || !errors.Is(err, client.ErrEventsLost)) {
				t.Fatalf("the feed ends with %v; moved to group %s: %v", err, group, moved)
			}
			if !moved {
				r.run("volume", "move", "v", "--group", group, "--wait")
				moved = true
			}
		}
	}
}
