package daemon

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestS3StopsDuringGrace: a leader that has lost its term cannot end the grace period, so its stop must not wait for that.
func TestS3StopsDuringGrace(t *testing.T) {
	t.Parallel()
	r := newTokenRig(t)
	s, ctx := r.s, t.Context()
	defer s.store.Sessions.Store(s.store.Sessions.Load())
	r.must(s.store.Meta.SaveSession(ctx, fsapi.SessionID(1), []byte(`{"volume": "main"}`)))
	r.must(s.openSessions(ctx)) // without Begin, it waits for that session for ever
	defer s.store.Sessions.Load().Close()
	c := *s.cfg
	c.S3.Listen = "127.0.0.1:0"
	d, err := openS3(ctx, s, &c)
	r.must(err)
	s.ready.Store(false)
	r.must(d.Shutdown(ctx))
}
