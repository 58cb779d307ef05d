package agent

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestLeaveCluster(t *testing.T) {
	for name, c := range map[string]struct {
		confirmations []error // the last one repeats
		leavesAt      int     // the call of ask that succeeds
		wantErr       error
		wantLeft      bool
	}{
		"after an election":  {confirmations: []error{fsapi.NoDevice, fsapi.TimedOut, nil}, leavesAt: 1, wantLeft: true},
		"the vote moves":     {confirmations: []error{nil}, leavesAt: 3, wantLeft: true},
		"much data to move":  {confirmations: []error{nil}, leavesAt: 1000},
		"no leader":          {confirmations: []error{fsapi.NoDevice}, leavesAt: 1, wantErr: fsapi.NoDevice},
		"the user must say":  {confirmations: []error{fsapi.NoDevice, fsapi.Conflict}, leavesAt: 1, wantErr: fsapi.Conflict},
		"losses are unknown": {confirmations: []error{fsapi.IO}, leavesAt: 1, wantErr: fsapi.IO},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				calls, confirmed, asked := 0, 0, 0
				out, err := leaveCluster(t.Context(), func() error {
					err := c.confirmations[min(calls, len(c.confirmations)-1)]
					if calls++; err == nil {
						confirmed++
					}
					return err
				}, func() (api.ClusterLeft, error) {
					if asked++; confirmed != 1 {
						t.Errorf("the leader is asked after %d confirmations", confirmed)
					}
					return api.ClusterLeft{HasLeft: asked == c.leavesAt}, nil
				})
				if !errors.Is(err, c.wantErr) || out.HasLeft != c.wantLeft {
					t.Errorf("left: %v, %v; want %v, %v", out.HasLeft, err, c.wantLeft, c.wantErr)
				}
			})
		})
	}
}
