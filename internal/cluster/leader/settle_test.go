package leader

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/member/membertest"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

func TestAwaitSettled(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		away, back time.Duration // for how long the node has been unreachable, and when it answers again; 0: never
		voteless   bool          // the member table has taken its vote, and Raft has not
		except     member.NodeID
		allowed    bool
		cancel     time.Duration
		want       time.Duration
		wantErr    error
	}{
		"settled":               {},
		"a missed heartbeat":    {away: second, back: 2*second - 1, want: 2 * second},
		"just died":             {away: 5 * second, want: settleTimeout - 5*second},
		"long dead":             {away: time.Hour},
		"the command's subject": {away: second, except: 1},
		"not needed":            {away: second, allowed: true},
		"its vote never moves":  {voteless: true, want: settleTimeout},
		"cancelled":             {away: second, cancel: 3 * second, want: 3 * second, wantErr: fsapi.Interrupted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				table, err := member.OpenTable(ctx, &membertest.Records{}, make([]byte, 32), clock.Real)
				if err != nil {
					t.Fatal(err)
				}
				err = errors.Join(
					table.Create(ctx, member.Member{Name: "n1", Address: "127.0.0.1:1"}),
					table.Update(ctx, 1, func(m *member.Member) { m.Leader, m.Voter = false, !c.voteless }))
				if err != nil {
					t.Fatal(err)
				}
				begun := time.Now()
				p := &Peer{Number: 1, since: begun.Add(-c.away)}
				if c.away > 0 {
					p.err = fsapi.NoDevice
				}
				if c.back > 0 {
					time.AfterFunc(c.back, func() {
						p.mu.Lock()
						defer p.mu.Unlock()
						p.since, p.err = time.Now(), nil
					})
				}
				if c.cancel > 0 {
					time.AfterFunc(c.cancel, cancel)
				}
				ns := &Nodes{n: &datadir.Node{Clock: clock.Real}, o: Options{Term: allVoters{}}, Table: table, peers: map[member.NodeID]*Peer{1: p}}
				err = ns.AwaitSettled(ctx, c.except, func() bool { return c.allowed })
				if took := time.Since(begun); took != c.want || !errors.Is(err, c.wantErr) {
					t.Errorf("it returns %v after %v, want %v after %v", err, took, c.wantErr, c.want)
				}
			})
		})
	}
}
