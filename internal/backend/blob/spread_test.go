package blob

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// nodesOf is where a copy of n parts goes, of drives that are named by node and number, as in
// "dc2/r1/n3.1"; nothing before the dot is this machine.
func nodesOf(t *testing.T, n int, drives ...string) (nodes []string) {
	t.Helper()
	s := NewDriveSet()
	for i, name := range drives {
		node, _, _ := strings.Cut(name, ".")
		d := mem.New(mem.Options{Info: drive.Info{ID: fsapi.DriveID(i + 1), Name: name, Tier: "hot", Domain: name, Node: node}})
		if err := s.Add(d); err != nil {
			t.Fatal(err)
		}
	}
	list, err := s.Place(t.Context(), PlacementRequest{Tier: "hot", Desired: n, Min: n, BytesPerDrive: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range list {
		nodes = append(nodes, d.Info().Node)
	}
	slices.Sort(nodes)
	return nodes
}

// TestSpreadOverNodes: no node has two parts while another has none, however many drives it has;
// then the same holds of racks and sites.
func TestSpreadOverNodes(t *testing.T) {
	for _, c := range []struct {
		n      int
		drives string
		want   string // ? is any
	}{
		{2, ".1 .2 .3 .4 //n2.1", " //n2"},
		{3, ".1 //n2.1 //n2.2 //n2.3 //n3.1", " //n2 //n3"},
		{2, ".1 .2", " "},
		{3, ".1 .2 .3 //n2.1", "  //n2"},
		// As many of six as possible outlive any node, though most nodes are in one site.
		{6, ".1 .2 .3 /r2/n2.1 /r2/n2.2 dc2/r1/n3.1 dc2/r1/n4.1 dc2/r2/n5.1 dc2/r3/n6.1", " /r2/n2 dc2/r1/n3 dc2/r1/n4 dc2/r2/n5 dc2/r3/n6"},
		{2, "//n2.1 //n3.1 /r2/n4.1", "//? /r2/n4"},
		{2, "/r2/n4.1 /r3/n5.1 dc2/r1/n6.1", "/? dc2/r1/n6"},
	} {
		for range 20 {
			got := strings.Join(nodesOf(t, c.n, strings.Fields(c.drives)...), " ")
			if ok := got == c.want; !ok {
				front, back, any := strings.Cut(c.want, "?")
				if !any || !strings.HasPrefix(got, front) || !strings.HasSuffix(got, back) {
					t.Fatalf("%d parts on %s: %q, want %q", c.n, c.drives, got, c.want)
				}
			}
		}
	}
}

// TestSpreadAsBefore: without other nodes, domains decide as they did.
func TestSpreadAsBefore(t *testing.T) {
	info := func(id int, domain string) drive.Info {
		return drive.Info{ID: fsapi.DriveID(id), Disk: fmt.Sprint(id), Domain: domain}
	}
	held := []drive.Info{info(1, "shelf1/a")}
	if !WorsensSpread(held, info(2, "shelf2/b"), info(3, "shelf1/c")) || WorsensSpread(held, info(2, "shelf1/b"), info(3, "shelf2/c")) {
		t.Error("drives are not spread over domains")
	}
}

// TestDepthOfDomainDoesNotDecide: the drives of a cluster's first node have domains without a node's name. They
// must get no more than their share, and be able to give data away.
func TestDepthOfDomainDoesNotDecide(t *testing.T) {
	infos := []drive.Info{
		{ID: 1, Tier: "hot", Domain: "main", Node: "//n1"},
		{ID: 2, Tier: "hot", Domain: "n2/main", Node: "//n2"},
		{ID: 3, Tier: "hot", Domain: "n3/main", Node: "//n3"},
	}
	s := NewDriveSet()
	for _, i := range infos {
		if err := s.Add(mem.New(mem.Options{Info: i})); err != nil {
			t.Fatal(err)
		}
	}
	second := map[fsapi.DriveID]int{}
	for range 100 {
		list, err := s.Place(t.Context(), PlacementRequest{Tier: "hot", Desired: 2, Min: 2, BytesPerDrive: 1, PreferNode: "//n2"})
		if err != nil {
			t.Fatal(err)
		}
		second[list[1].Info().ID]++
	}
	if second[1] == 0 || second[3] == 0 {
		t.Errorf("second copies by drive: %v", second)
	}
	if WorsensSpread(infos[1:2], infos[0], infos[2]) {
		t.Error("a copy may not move from the first node to the third")
	}
}

// Drives whose disks overlap, also by way of a third, get one replica between them.
func TestSpreadOverOverlappingDisks(t *testing.T) {
	s := NewDriveSet()
	for i, disk := range []string{"sda", "sdb", "sda+sdb", "sdc"} {
		s.Add(mem.New(mem.Options{Info: drive.Info{ID: fsapi.DriveID(i + 1), Tier: "hot", Disk: disk}}))
	}
	for range 50 {
		list, err := s.Place(t.Context(), PlacementRequest{Tier: "hot", Desired: 2, Min: 2, BytesPerDrive: 1})
		if err != nil {
			t.Fatal(err)
		}
		if a, b := list[0].Info().Disk, list[1].Info().Disk; a != "sdc" && b != "sdc" {
			t.Fatalf("the replicas are on %s and %s", a, b)
		}
	}
}
