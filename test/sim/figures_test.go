package sim

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/policy"
)

var flagFigures = flag.String("figures", "", "print one of the tables of bench/RESULTS.md: repair, repair-large, loss, load, days")

var flagClients = flag.Int("clients", 0, "the only row of the table load, by its number of clients; 0: all")

// TestFigures prints the tables of bench/RESULTS.md. tools/scale runs it.
func TestFigures(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	switch *flagFigures {
	case "":
		t.Skip("tools/scale prints the figures of bench/RESULTS.md")
	case "repair":
		repairFigures(t, fleet{sites: 1, racks: 6, nodes: 1, drives: 8}, fleet{sites: 1, racks: 6, nodes: 2, drives: 8}, fleet{sites: 1, racks: 8, nodes: 3, drives: 8}, fleet{sites: 1, racks: 8, nodes: 6, drives: 8})
	case "repair-large":
		repairFigures(t, fleet{sites: 1, racks: 14, nodes: 18, drives: 8})
	case "loss":
		lossFigures(t)
	case "load":
		loadFigures(t)
	case "days":
		dayFigures(t)
	default:
		t.Fatalf("there is no table %q", *flagFigures)
	}
}

// repairFigures: how long the repair after a lost node takes, by the number of nodes and the memory of each.
func repairFigures(t *testing.T, fleets ...fleet) {
	fmt.Print("2 TB on each drive, copies=hot:3\n\n| fleet | memory.limit | rebuilt in | rate |\n|---|---|---|---|\n")
	for _, f := range fleets {
		for _, c := range []struct {
			limit  string
			images int
		}{{"768 MiB", 2}, {"12 GiB", 32}} {
			r := nodeRepair(t, f, c.images, max(1000, 4*f.count()))
			took := r.whole - time.Hour // for which a drive may be away
			fmt.Printf("| %v | %s | %s | %.2f GB/s |\n", f, c.limit, span(took), r.written/took.Seconds()/1e9)
		}
	}
}

// span is a time as people say it.
func span(d time.Duration) string {
	switch {
	case d > 48*time.Hour:
		return fmt.Sprintf("%.1f days", d.Hours()/24)
	case d > 2*time.Hour:
		return fmt.Sprintf("%.1f hours", d.Hours())
	case d > 2*time.Minute:
		return fmt.Sprintf("%.1f minutes", d.Minutes())
	case d > 2*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return fmt.Sprintf("%.1f ms", d.Seconds()*1e3)
}

// lossFigures: how long stores live, beside what the model says.
func lossFigures(t *testing.T) {
	fmt.Print("| copies | drives, racks | failures of a drive a year | losses of a rack a year | years until a loss, simulated | by the model |\n|---|---|---|---|---|---|\n")
	for _, o := range []yearsOptions{
		{copies: policy.Copy{Replicas: 2}, failures: 1},
		{copies: policy.Copy{Replicas: 2}, failures: 1, rackLoss: 0.2},
		{copies: policy.Copy{Replicas: 3}, failures: 10},
		{copies: policy.Copy{K: 4, M: 2}, failures: 10},
	} {
		o.seed, o.fleet, o.segments, o.bytes, o.detect, o.repair = 1, fleet{sites: 1, racks: 8, nodes: 1, drives: 4}, 1000, 8e12, 1./8766, 200e6
		o.copies.Tier = "hot"
		c, err := o.compare(t.Context(), 50)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Printf("| `%v` | %d, %d | %g | %g | %.2g ± %.1g | %.2g |\n", policy.Copies([]policy.Copy{o.copies}), o.fleet.count(), o.fleet.racks, o.failures, o.rackLoss, c.mean, c.deviation, c.model)
	}
}

// ordinary is a cluster of three sites in one town.
func ordinary(clients int) clusterOptions {
	return clusterOptions{
		seed: 1, fleet: fleet{sites: 3, racks: 1, nodes: 2, drives: 6}, hardware: usual, voters: 3, copies: policy.Copy{Tier: "hot", Replicas: 3},
		sync: time.Millisecond, far: 500 * time.Microsecond, near: 100 * time.Microsecond, clients: clients, think: 2 * time.Second, lasts: time.Minute,
	}
}

// loadFigures: what more clients mean for the leader.
func loadFigures(t *testing.T) {
	fmt.Print("| clients | operations a second | on average | at worst | log rounds each | bytes each | processor each |\n|---|---|---|---|---|---|---|\n")
	rows := []int{30, 300, 1000, 3000}
	if *flagClients > 0 {
		rows = []int{*flagClients}
	}
	for _, n := range rows {
		o := ordinary(n)
		o.lasts, o.think = 10*time.Second, 10*time.Second
		out, _, err := live(t, o, events[:1])
		if err != nil {
			t.Fatal(err)
		}
		r := out[0]
		fmt.Printf("| %d | %.0f | %s | %s | %.2f | %.0f | %v |\n", n, float64(r.calls)/r.took.Seconds(), span(r.mean), span(r.worst),
			float64(r.rounds)/float64(r.calls), float64(r.bytes)/float64(r.calls), (r.processor / time.Duration(r.calls)).Round(10*time.Microsecond))
	}
}

// dayFigures: what clients feel of a bad day.
func dayFigures(t *testing.T) {
	o := ordinary(30)
	out, story, err := live(t, o, events)
	if err != nil {
		t.Fatal(err, story)
	}
	fmt.Print("| event | longest operation | on average | operations | refused |\n|---|---|---|---|---|\n")
	for _, r := range out {
		fmt.Printf("| %s | %s | %s | %d | %d |\n", r.what, span(r.worst), span(r.mean), r.calls, r.refused)
	}
	fmt.Printf("\n%s\n%s\n", story[len(story)-2], story[len(story)-1])
}
