package blob_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// stallList takes every drive for slow that has stalled.
type stallList struct {
	mu       sync.Mutex
	slow     []fsapi.DriveID
	stalls   int
	slowLink bool // of every node
}

func (*stallList) Tracks(fsapi.DriveID) bool { return true }
func (*stallList) Delayed(fsapi.DriveID)     {}

func (l *stallList) HasSlowLink(string) bool { return l.slowLink }

func (l *stallList) Slow(string) []fsapi.DriveID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.slow)
}

func (l *stallList) Stalled(id fsapi.DriveID, _ string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stalls++; !slices.Contains(l.slow, id) {
		l.slow = append(l.slow, id)
	}
}

// slowRig has one drive on each of some nodes. The first node writes. Use it in a bubble of synctest.
type slowRig struct {
	*rig
	speeds stallList
	delays []atomic.Int64 // of each drive's calls
}

func newSlowRig(t *testing.T, voters bool, nodes ...string) *slowRig {
	r := &slowRig{delays: make([]atomic.Int64, len(nodes))}
	r.rig = newRig(t, fsapi.CipherNone, 0, func(o *blob.Options) {
		if o.Speeds, o.Node = &r.speeds, nodes[0]; voters {
			o.MinNodes = func(string) int { return 2 }
		}
	})
	for i, node := range nodes {
		d := blobtest.NewDrive(fsapi.DriveID(i + 1)).OnNode(node)
		d.Fail = func(op, _ string) error {
			if op == "Commit" || op == "ReadAt" {
				time.Sleep(time.Duration(r.delays[i].Load()))
			}
			return nil
		}
		r.drives = append(r.drives, d)
		r.set.Add(watch.New(d, watch.Options{}))
	}
	t.Cleanup(func() { time.Sleep(time.Hour) }) // abandoned calls end
	return r
}

func copies(c policy.Copy) blob.Class {
	c.Tier = "hot"
	return blob.Class{Copies: []policy.Copy{c}, Compression: "none", Chunking: cdc}
}

const slowCall = 20 * time.Second

// TestWritesGoAroundASlowDrive: the first write that meets a slow drive gives it up, unless the others would be less safe.
func TestWritesGoAroundASlowDrive(t *testing.T) {
	three := []string{"//a", "//b", "//c"}
	for _, c := range []struct {
		name   string
		voters bool
		nodes  []string
		copy   policy.Copy
		waits  bool
		parts  int
	}{
		{"replicas", true, three, policy.Copy{Replicas: 2}, false, 2},
		{"a replica on every node", true, three, policy.Copy{Replicas: 3}, false, 2},
		{"a shard on every node", true, three, policy.Copy{K: 2, M: 1}, false, 2},
		{"shards", true, append(three, "//d"), policy.Copy{K: 2, M: 1}, false, 3},
		{"one server", false, []string{"", "", ""}, policy.Copy{Replicas: 2}, false, 2},
		{"one server without a spare drive", false, []string{"", ""}, policy.Copy{Replicas: 2}, false, 1},
		{"one server that needs both drives", false, []string{"", ""}, policy.Copy{Replicas: 2, Min: 2}, true, 2},
		{"the only other node", false, []string{"//a", "//b", "//a"}, policy.Copy{Replicas: 2}, true, 2},
		{"the only other site", true, []string{"//a", "far//b", "//c"}, policy.Copy{Replicas: 2}, true, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newSlowRig(t, c.voters, c.nodes...)
				r.set.SetRandom(func(_ *blob.PlacementRequest, id fsapi.DriveID) float64 { return float64(id) / 10 })
				r.delays[1].Store(int64(slowCall))
				for i := range 3 {
					data, start := bytesOf(uint64(i), 700_000, "random"), time.Now()
					st := r.store(t, copies(c.copy), blob.Segment, data)
					took, on := time.Since(start), st.Segments[0].Copies[0]
					if (took >= slowCall) != c.waits || slices.Contains(on.Drives, 2) != c.waits || on.Count() != c.parts {
						t.Fatalf("write %d took %v, and is on %v", i, took, on.Drives)
					}
					if !c.waits && (took > 0) != (i == 0) {
						t.Errorf("write %d took %v: just the first must meet the slow drive", i, took)
					}
					if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
						t.Fatalf("what was read differs: %v", err)
					}
				}
			})
		})
	}
}

// TestEquallySlowDrivesAreWaitedFor: hedging ends soon where it cannot help.
func TestEquallySlowDrivesAreWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSlowRig(t, true, "//a", "//b", "//c", "//d")
		for i := range r.delays {
			r.delays[i].Store(int64(3 * time.Second))
		}
		for i := range 30 {
			r.speeds.slow = nil // as probes would find
			r.store(t, copies(policy.Copy{Replicas: 2}), blob.Segment, bytesOf(uint64(i), 10_000, "random"))
		}
		if r.speeds.stalls > 3*len(r.drives) {
			t.Errorf("%d calls were given up", r.speeds.stalls)
		}
	})
}

// TestSlowNodeSendsItsDataOnce: every other drive is slow for a node behind a slow link.
func TestSlowNodeSendsItsDataOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSlowRig(t, true, "//a", "//b", "//c")
		r.speeds.slowLink = true
		r.delays[1].Store(int64(slowCall))
		r.delays[2].Store(int64(slowCall))
		if r.store(t, copies(policy.Copy{Replicas: 2}), blob.Segment, bytesOf(1, 10_000, "random")); r.speeds.stalls > 0 {
			t.Errorf("%d calls were given up", r.speeds.stalls)
		}
	})
}

// TestReadsGoAroundASlowDrive: and wait for it once it has the only copy.
func TestReadsGoAroundASlowDrive(t *testing.T) {
	for _, c := range []policy.Copy{{Replicas: 3}, {K: 2, M: 1}} {
		t.Run(fmt.Sprint(policy.Copies(copies(c).Copies)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newSlowRig(t, true, "//a", "//b", "//c")
				data := bytesOf(1, 3<<20, "random")
				st := r.store(t, copies(c), blob.Segment, data)
				read := func() time.Duration {
					r.DropCaches()
					start := time.Now()
					if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
						t.Fatalf("what was read differs: %v", err)
					}
					return time.Since(start)
				}
				r.delays[0].Store(int64(slowCall)) // the node's own drive has the first replica or shard
				if first, second := read(), read(); first == 0 || first >= slowCall || second > 0 {
					t.Errorf("the reads took %v and %v", first, second)
				}
				r.drives[2].Clear()
				if c.K == 0 {
					r.drives[1].Clear()
				}
				read()
			})
		})
	}
}

// TestReadsGoToAnotherTier: but a hiccup costs no request, and neither does a drive that has returned.
func TestReadsGoToAnotherTier(t *testing.T) {
	for _, c := range []policy.Copy{{Replicas: 1}, {Replicas: 2}, {K: 2, M: 1}} {
		synctest.Test(t, func(t *testing.T) {
			r, cold := newSlowRig(t, false, "", "", ""), blobtest.NewDrive(9).With("cold", "cloud").OfKind("bucket")
			bucket := watch.New(cold, watch.Options{})
			r.set.Add(bucket)
			data := bytesOf(1, 3<<20, "random")
			st := r.store(t, copies(c), blob.Segment, data)
			seg := st.Segments[0]
			added, err := r.FillCopy(t.Context(), &seg, policy.Copy{Tier: "cold", Replicas: 1}, nil)
			if err != nil {
				t.Fatal(err)
			}
			seg.Copies = append(seg.Copies, added)
			r.x.Record(vol, &fsapi.StoredData{Segments: []fsapi.Segment{seg}})
			r.InvalidateLocation(seg.ID)
			read := func(delay time.Duration) (took time.Duration, billed bool) {
				for i := range r.delays {
					r.delays[i].Store(int64(delay))
				}
				r.DropCaches()
				start, before := time.Now(), bucket.Stats(watch.Read).Calls
				if got, err := r.read(t.Context(), st.Extents, len(data)); err != nil || !bytes.Equal(got, data) {
					t.Fatalf("%v: what was read differs: %v", c, err)
				}
				return time.Since(start), bucket.Stats(watch.Read).Calls > before
			}
			if took, _ := read(slowCall); took > 3*time.Second {
				t.Errorf("%v: the first read took %v", c, took)
			}
			if took, _ := read(slowCall); took > 0 {
				t.Errorf("%v: the second read took %v", c, took)
			}
			time.Sleep(time.Hour)
			r.speeds.slow = nil
			if _, billed := read(1100 * time.Millisecond); billed {
				t.Errorf("%v: the bucket was read although the disks respond", c)
			}
		})
	}
}

// TestFullIsNotUnreachable: callers wait for fsapi.NoDevice to pass, so a lack of room must be fsapi.NoSpace.
func TestFullIsNotUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []policy.Copy{{Replicas: 2}, {K: 2, M: 1}} {
			r := newSlowRig(t, true, "//a", "//a", "//b", "//c")
			r.drives[2].SetAvail(0)
			r.drives[3].SetAvail(0)
			for gone, want := range []fsapi.Kind{fsapi.NoSpace, fsapi.NoSpace, fsapi.NoDevice} {
				if _, _, err := r.NewOffload(t.Context(), vol, copies(c), 1<<20, "//a"); !errors.Is(err, want) {
					t.Errorf("%v, with %d full nodes unreachable: %v, want %v", c, gone, err, want)
				}
				_ = r.set.SetState(fsapi.DriveID(3+gone), drive.Suspect) // the last does not exist
			}
		}
	})
}
