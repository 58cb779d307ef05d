package sim

import (
	"flag"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/test/harness"
)

var (
	flagSeed  = flag.Uint64("seed", 0, "the only seed of a day to live through; 0: those that CI runs")
	flagTo    = flag.Uint64("to", 0, "live through the seeds from -seed up to this one")
	flagStory = flag.Bool("story", false, "print what happened, also where all went well")
)

// found are seeds that have found a fault of the product, which is mended.
var found = []uint64{}

// seeds are those of days to live through.
func seeds() (list []uint64) {
	if *flagSeed == 0 {
		return append([]uint64{1, 2, 3}, found...)
	}
	for seed := *flagSeed; seed <= max(*flagTo, *flagSeed); seed++ {
		list = append(list, seed)
	}
	return list
}

// TestDays: what a client was told is saved is there in the end, whatever went wrong on the way.
func TestDays(t *testing.T) {
	harness.Slow(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // fewer ways to go
	for _, seed := range seeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			o, today := draw(seed)
			out, story, err := live(t, o, today)
			if err != nil || *flagStory {
				t.Logf("%v\n%s", o, strings.Join(story, "\n"))
				for _, o := range out {
					t.Log(o)
				}
			}
			if err != nil {
				t.Errorf("%v\n\nagain: go test ./test/sim -run '^TestDays$' -seed %d\nand if it is not always the same: tools/scale seeds %d %d", err, seed, seed, seed)
			}
		})
	}
}

// live is a day in a bubble of its own.
func live(t *testing.T, o clusterOptions, today []event) (out []outcome, story []string, err error) {
	cryptotest.SetGlobalRandom(t, o.seed)
	synctest.Test(t, func(t *testing.T) {
		var c *cluster
		if c, err = newCluster(t.Context(), o); err != nil {
			return
		}
		out, err = c.live(t.Context(), today)
		if cerr := c.close(); err == nil {
			err = cerr
		}
		story = c.story
	})
	return out, story, err
}

// TestRepair: all drives and nodes make anew what a drive, a node or a rack held, and the
// parts of a segment stay as far apart as they can be.
func TestRepair(t *testing.T) {
	harness.Slow(t)
	f := fleet{sites: 1, racks: 8, nodes: 4, drives: 4}
	o := storeOptions{seed: 1, fleet: f, hardware: usual, copies: policy.Copy{Tier: "hot", Replicas: 3}, segments: 1000, bytes: 0.25e12, images: 32}
	rs, err := repairs(t, o, losses(f))
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range rs {
		t.Log(r)
		if r.leaderBytes > r.written/100 {
			t.Errorf("%s: %.0f bytes passed the leader, to write %.0f", r.what, r.leaderBytes, r.written)
		}
		// An hour passes until a drive is given up. Then it is faster than by way of one network card: one segment after the other
		// would take another hour for a drive.
		if most := time.Hour + 15*time.Minute + time.Duration(2*float64(r.drives)*o.bytes/usual.network*float64(time.Second)); r.whole > most {
			t.Errorf("%s took longer than %v", r.what, most)
		}
	}
}

// TestRepairGrowsWithNodes: twice the nodes, with the same data on each, make up for a lost one in far less time.
func TestRepairGrowsWithNodes(t *testing.T) {
	harness.Slow(t)
	few, many := nodeRepair(t, fleet{sites: 1, racks: 6, nodes: 1, drives: 4}, 2, 600), nodeRepair(t, fleet{sites: 1, racks: 6, nodes: 2, drives: 4}, 2, 600)
	t.Log(few, many)
	if a, b := few.whole-time.Hour, many.whole-time.Hour; b > a*2/3 {
		t.Errorf("6 nodes take %v, and 12 take %v", a, b)
	}
}

// nodeRepair loses a node with 2 TB on each drive.
func nodeRepair(t *testing.T, f fleet, images, segments int) repaired {
	t.Helper()
	h := usual
	h.network = 3.1e9
	o := storeOptions{seed: 1, fleet: f, hardware: h, copies: policy.Copy{Tier: "hot", Replicas: 3}, segments: segments, bytes: 2e12, images: images, focus: true}
	rs, err := repairs(t, o, []loss{{"a node", func(i int) bool { return i < f.drives }}})
	if err != nil {
		t.Fatal(err)
	}
	return rs[0]
}

// repairs loses one thing after the other of a store in a bubble of its own.
func repairs(t *testing.T, o storeOptions, list []loss) (rs []repaired, err error) {
	cryptotest.SetGlobalRandom(t, o.seed)
	synctest.Test(t, func(t *testing.T) {
		var s *store
		if s, err = newStore(t.Context(), o); err != nil {
			return
		}
		for _, l := range list {
			var r repaired
			if r, err = s.repair(t.Context(), l); err != nil {
				break
			}
			rs = append(rs, r)
		}
		if cerr := s.close(); err == nil {
			err = cerr
		}
	})
	return rs, err
}

// TestYears compares how long stores live with what the model says.
func TestYears(t *testing.T) {
	harness.Slow(t)
	f := fleet{sites: 1, racks: 4, nodes: 1, drives: 3}
	o := yearsOptions{seed: 1, fleet: f, copies: policy.Copy{Tier: "hot", Replicas: 2}, segments: 300, bytes: 8e12, failures: 2, detect: 1. / 8766, repair: 200e6}
	c, err := o.compare(t.Context(), 40)
	if err != nil {
		t.Fatal(err)
	}
	t.Log(c)
	if ratio := c.mean / c.model; ratio < 0.8 || ratio > 3 {
		t.Errorf("the model is far from that")
	}
}
