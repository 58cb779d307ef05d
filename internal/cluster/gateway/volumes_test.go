package gateway

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// A node closes its idle session while a new leader waits for a missing mount. The next leader must not wait for that session.
func TestSessionEndsDuringGrace(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.ok(r.meta.SaveSession(t.Context(), 7, []byte(`{"volume":"main","host":"missing"}`)))
		leader, err := session.New(t.Context(), session.Options{
			Volume:  func(string) (session.Volume, error) { return session.Volume{ID: 1, FS: r.fs, Local: r.fs}, nil },
			Records: r.meta, Key: storeKey, OnGraceEnd: r.fs.EndGrace, ReclaimTimeout: time.Minute,
		})
		r.ok(err)
		leader.Begin()
		defer leader.Close()
		sinceBoot := func() time.Duration { return time.Hour }
		fs, err := remote.Open(t.Context(), remote.Options{SinceBoot: sinceBoot, Timeout: time.Minute, Dial: func(context.Context) (net.Conn, error) {
			a, b := net.Pipe()
			go leader.Serve(b, session.Client{})
			return a, nil
		}})
		r.ok(err)
		r.ok(nodeSession{fs}.Close(t.Context()))
		synctest.Wait()
		if left := leader.List(); len(left) > 0 {
			t.Errorf("sessions are left: %+v", left)
		}
	})
}
