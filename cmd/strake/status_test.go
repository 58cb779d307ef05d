package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// Only the leader counts segments, so another node must not show its drives as empty (D16).
func TestFollowerShowsNoSegmentCount(t *testing.T) {
	var out strings.Builder
	printStorageNode(&out, &api.Status{StorageNode: &api.Lending{}, Drives: []api.Drive{{Name: "disk1", AvailBytes: 1, TotalBytes: 2}}})
	if text := out.String(); !strings.Contains(text, "disk1") || strings.Contains(text, "0 B") {
		t.Error(text)
	}
}

func TestStatusWaitsForABusyMount(t *testing.T) {
	for saving, want := range map[time.Duration]time.Duration{0: 0, 7 * time.Second: 7 * time.Second, time.Hour: savingTimeout} {
		synctest.Test(t, func(t *testing.T) {
			begun, st := time.Now(), connectionStatus{busy: saving > 0}
			st.awaitSaved(t.Context(), func() { st.busy = time.Since(begun) < saving })
			if took := time.Since(begun); took != want {
				t.Errorf("with an upload of %v, status takes %v, want %v", saving, took, want)
			}
		})
	}
}

func TestEmptiedDriveIsNotCalledDraining(t *testing.T) {
	s := api.Status{Drives: []api.Drive{{Name: "main", State: "draining"}, {Name: "old", State: "draining", Segments: 1}}}
	s.Redundancy.State = api.RedundancyFull
	if got := briefDrives(&s); got != "main not used for files; old draining" {
		t.Error(got)
	}
}

func TestOnlyAnEmptyBacklogExceptsTheNewestChanges(t *testing.T) {
	s := &api.Status{Survival: &api.Survival{Failures: []api.SurvivalFailure{{Verdict: &api.Verdict{Outcome: api.OutcomePending}}}}}
	for want, backlog := range map[string]api.Backlog{
		"nothing is pending but the copy of the newest changes": {},
		"tier warm lacks 1 B: it is off":                        {BehindBytes: 1, BehindReason: "it is off"},
	} {
		s.Backlog = backlog
		if got := backlogLine(backlog) + pendingMetadata(s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
