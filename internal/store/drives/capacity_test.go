package drives

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
)

// Free space on an unreachable drive is not promised to df, and causes no write to be refused.
func TestUnreachableDriveHasNoFreeSpace(t *testing.T) {
	n, _, root := driveRig(t)
	for name, quota := range map[string]int64{"a": 100 << 20, "b": 50 << 20} {
		req := api.DriveAdd{Name: name, Path: filepath.Join(root, name), Tier: "warm"}
		req.Quota = quota
		if _, err := n.Add(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	const marks = 1 << 10 // bytes: a drive is marked when it is opened, which counts to its quota
	look := func(whole, least int64) {
		t.Helper()
		_, _ = n.Table.Available(t.Context(), []policy.Copy{{Tier: "warm", Replicas: 1}}) // this detects the outage
		r, err := n.Table.Available(t.Context(), []policy.Copy{{Tier: "warm", Replicas: 1}})
		if err != nil || (r.AllCopies+marks)>>20 != whole || (r.MinCopies+marks)>>20 != least {
			t.Errorf("%d and %d bytes are free, want %d and %d MiB; %v", r.AllCopies, r.MinCopies, whole, least, err)
		}
	}
	look(150, 150)
	if err := os.Rename(filepath.Join(root, "a"), filepath.Join(root, "away")); err != nil {
		t.Fatal(err)
	}
	look(50, 150)
	if err := os.Rename(filepath.Join(root, "away"), filepath.Join(root, "a")); err != nil {
		t.Fatal(err)
	}
}

func TestWritable(t *testing.T) {
	replicas := func(n int) policy.Copy { return policy.Copy{Tier: "hot", Replicas: n} }
	own := func(free ...int64) (list []Free) {
		for _, f := range free {
			list = append(list, Free{free: f, bound: f})
		}
		return list
	}
	shared := func(free int64, n int) (list []Free) {
		for range n {
			list = append(list, Free{device: "disk", free: free, bound: free})
		}
		return list
	}
	for _, c := range []struct {
		name   string
		copy   policy.Copy
		drives []Free
		want   int64
	}{
		{"one drive", replicas(1), own(100), 100},
		{"the sum of several", replicas(1), own(100, 50), 150},
		{"two copies halve it", replicas(2), own(100, 100, 100, 100), 200},
		{"the smaller of two", replicas(2), own(100, 40), 40},
		{"a large one cannot be filled", replicas(2), own(1000, 40, 30), 70},
		{"two directories on one disk", replicas(2), shared(100, 2), 50},
		{"beside a disk of its own", replicas(2), append(shared(100, 2), own(30)...), 65},
		{"parity counts", policy.Copy{Tier: "hot", K: 4, M: 2}, own(60, 60, 60, 60, 60, 60), 240},
		{"two replicas stand in for parity", policy.Copy{Tier: "hot", K: 4, M: 2}, own(60, 60, 60, 60), 120},
		{"as many as there are", replicas(3), own(100, 60), 60},
		{"too few for a write", replicas(3), own(100), 0},
		{"quotas on one disk", replicas(1), []Free{{device: "disk", free: 10}, {device: "disk", free: 20}}, 30},
	} {
		if got := writable(c.copy, c.copy.Width(), c.drives); got != c.want {
			t.Errorf("%s: %d bytes, want %d", c.name, got, c.want)
		}
	}
}

// A new leader has heard from its own drive before it hears from the others. That is no reason for ENOSPC, which would cost the
// data that clients replay.
func TestDrivesThatHaveNotReportedAreNotFull(t *testing.T) {
	n, _, root := driveRig(t)
	for _, name := range []string{"a", "b", "c"} {
		if _, err := n.Add(t.Context(), api.DriveAdd{Name: name, Path: filepath.Join(root, name), Tier: "warm"}); err != nil {
			t.Fatal(err)
		}
	}
	copies := []policy.Copy{{Tier: "warm", Replicas: 3}}
	if _, err := n.Table.Available(t.Context(), copies); err != nil {
		t.Fatal(err)
	}
	n.Table.mu.Lock()
	for id, rec := range n.Table.recs {
		n.Table.capacities[id].known = rec.Name == "a"
	}
	n.Table.mu.Unlock()
	if r, err := n.Table.LastAvailable(t.Context(), copies); err != nil || r.AllCopies != 0 || r.MinCopies < 1<<30 {
		t.Errorf("%d bytes are promised and %d accepted, want none and all; %v", r.AllCopies, r.MinCopies, err)
	}
}
