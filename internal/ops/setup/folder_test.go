package setup

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
)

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
