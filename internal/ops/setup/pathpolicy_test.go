package setup

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
)

func TestChoicesOfACluster(t *testing.T) {
	var p plan
	for _, name := range []string{"a1", "a2", "b1", "c1"} { // file systems of different nodes may have the same number
		p = append(p, driveInfo{name: name, node: name[:1], fs: name[1:], disk: name, domain: name, tier: "hot", kind: api.SetupDriveNode, avail: 1 << 30, open: true, onMachine: true})
	}
	choices := func() (all string) {
		for _, copies := range p.byNode().candidates() {
			c := p.byNode().describe(copies)
			p.byNode().qualify(&c, copies)
			all += c.Title + ". " + c.SurvivesText + "\n"
		}
		return all
	}
	if got := choices(); got != `One copy on a disk. Does not survive the loss of a node.
Two copies on two nodes. Survives the loss of any one node.
Spread over 3 nodes with parity. Survives the loss of any one node.
Three copies on three nodes. Survives the loss of any one node.
` {
		t.Error(got)
	}
	p[3].open = false
	if got := choices(); strings.Count(got, "while c1 cannot be reached") != 4 || strings.Contains(got, "Survives") {
		t.Error(got)
	}
}

func TestCostOfAFolder(t *testing.T) {
	p := plan{
		{name: "a", tier: "hot", kind: api.SetupDriveDisk, where: "/a"},
		{name: "cloud", tier: "cold", kind: api.SetupDriveBucket, where: "s3://b?endpoint=https://s3.eu-central-1.wasabisys.com"},
	}
	for bytes, want := range map[int64][2]string{
		0:         {"1.5 × its size on disk and 1 × its size in the bucket", "$7.99 a month for each TB"},
		2 << 20:   {"MiB on disk", "less than $0.01 a month"},
		100 << 30: {"Takes 150", "$0.86 a month,"}, // not the provider's minimum of a TB
	} {
		var got api.Proposal
		p.priceFor(&got, policy.Copies{{Tier: "hot", K: 2, M: 1}, {Tier: "cold", Replicas: 1}}, bytes, nil)
		if !strings.Contains(got.Space, want[0]) || !strings.Contains(got.Cost, want[1]) {
			t.Errorf("%d bytes: %s %s", bytes, got.Space, got.Cost)
		}
	}
}
