package setup

import (
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
)

const tb = 1 << 40

func disk(name, on string, avail int64) driveInfo {
	return driveInfo{name: name, tier: diskTier, kind: api.SetupDriveDisk, fs: name, disk: on, domain: on, avail: avail, onMachine: true, onSite: true, metadata: true}
}

func nas() driveInfo {
	p := disk("nas", "share", 8*tb)
	p.tier, p.kind, p.onMachine = nasTier, api.SetupDriveNAS, false
	return p
}

func bucket(where string) driveInfo {
	return driveInfo{name: "cloud", where: where, tier: bucketTier, kind: api.SetupDriveBucket, fs: where, disk: "bucket", domain: "cloud", avail: unlimited, onSite: drives.Nearby(where), metadata: true}
}

func TestRecommendation(t *testing.T) {
	a, b, c, far := disk("a", "sda", 4*tb), disk("b", "sdb", 2*tb), disk("c", "sdc", 2*tb), bucket("s3://b/strake")
	ssd, all := disk("ssd", "sde", tb/4), api.Survives{Disk: true, Machine: true, Site: true}
	const tiers = "hot:1:evictable,warm:1:evictable,cold:1"
	sized := func(d driveInfo, avail, held, stored int64) driveInfo {
		d.avail, d.reusable, d.stored = avail, held, stored
		return d
	}
	for _, c := range []struct {
		name   string
		drives plan
		id     string
		want   api.Survives
		usable int64
	}{
		{"one disk", plan{a}, "hot:1", api.Survives{}, 4 * tb},
		{"two partitions", plan{a, disk("a2", "sda", tb)}, "hot:1", api.Survives{}, 5 * tb},
		{"two disks", plan{a, b}, "hot:2", api.Survives{Disk: true}, 2 * tb},
		{"two partitions and a disk", plan{a, disk("a2", "sda", tb), b}, "hot:2", api.Survives{Disk: true}, 2 * tb},
		{"three disks", plan{a, b, c}, "hot:2", api.Survives{Disk: true}, 4 * tb},
		{"a NAS", plan{a, nas()}, "hot:1,warm:1", api.Survives{Disk: true, Machine: true}, 4 * tb},
		{"a bucket", plan{a, far}, "hot:1,cold:1", api.Survives{Disk: true, Machine: true, Site: true}, 4 * tb},
		{"two disks and a bucket", plan{a, b, far}, "hot:2,cold:1", api.Survives{Disk: true, Machine: true, Site: true}, 2 * tb},
		{"a stick and a bucket", plan{a, disk("stick", "sdd", tb/32), far}, "hot:1,cold:1", api.Survives{Disk: true, Machine: true, Site: true}, 4*tb + tb/32},
		{"a NAS and a bucket", plan{a, nas(), far}, "hot:1,warm:1,cold:1", api.Survives{Disk: true, Machine: true, Site: true}, 4 * tb},
		{"a small disk, a NAS and a bucket", plan{ssd, nas(), far}, tiers, all, unlimited},
		{"two small disks, a NAS and a bucket", plan{ssd, disk("ssd2", "sdf", tb/4), nas(), far}, tiers, all, unlimited},
		{"the same when both are full", plan{sized(ssd, 0, tb/4, 9*tb), sized(nas(), 0, 8*tb, 9*tb), sized(far, 11*tb, 9*tb, 9*tb)}, tiers, all, 11 * tb},
		{"a bucket that is smaller than the NAS", plan{ssd, nas(), sized(far, 2*tb, 0, 0)}, "hot:1:evictable,warm:1,cold:1", all, 2 * tb},
		{"a small disk and a NAS", plan{ssd, nas()}, "hot:1,warm:1", api.Survives{Disk: true, Machine: true}, tb / 4},
		{"files that have outgrown the disk", plan{sized(ssd, 0, tb/4, tb), sized(nas(), 7*tb, tb, tb)}, "hot:1:evictable,warm:1", api.Survives{Machine: true}, 7 * tb},
		{"a small NAS and a bucket", plan{a, sized(nas(), tb/2, 0, 0), far}, "hot:1,cold:1", all, 4 * tb},
		{"a NAS that is added later", plan{sized(a, 3*tb, tb, tb), sized(nas(), 2*tb, 0, tb)}, "hot:1,warm:1", api.Survives{Disk: true, Machine: true}, tb},
		{"a bucket in the house", plan{a, bucket("s3://b?endpoint=http://192.168.1.9:9000")}, "hot:1,cold:1", api.Survives{Disk: true, Machine: true}, 4 * tb},
	} {
		got := c.drives.proposals("hot:1")[0]
		if !got.Recommended || got.ID != c.id || got.Survives != c.want || got.UsableBytes != c.usable {
			t.Errorf("%s: %+v; want %s, %+v, %d bytes", c.name, got, c.id, c.want, c.usable)
		}
	}
}

// No proposal promises what its copies cannot keep (D16).
func TestProposalsSayNoMore(t *testing.T) {
	a, b := disk("a", "sda", tb), disk("b", "sdb", tb)
	for _, p := range (plan{a, b, nas(), bucket("s3://b")}).proposals("") {
		off := strings.Contains(p.ID, "cold")
		if p.Survives.Site != off || p.Survives.Machine != (off || strings.Contains(p.ID, "warm")) || p.Survives.Disk != (p.ID != "hot:1" && p.ID != "hot:1:evictable,warm:1") || (p.Cost != "") != off {
			t.Errorf("%+v", p)
		}
		if strings.Contains(p.ID, "evictable,cold") != strings.Contains(p.SurvivesText, "the loss of the bucket") {
			t.Errorf("%s: %s", p.ID, p.SurvivesText)
		}
	}
	hot := bucket("s3://b") // placement may choose the disk instead
	hot.tier = diskTier
	b.metadata = false // it spins down
	for name, drives := range map[string]plan{"a bucket beside a disk": {a, hot}, "metadata on one disk": {a, b}} {
		for _, p := range drives.proposals("") {
			if p.Survives != (api.Survives{}) {
				t.Errorf("%s: %+v", name, p)
			}
		}
	}
}

func TestLeavingTheSystemDisk(t *testing.T) {
	first, same, other := disk("main", "sda", tb), disk("same", "sda", tb), disk("other", "sdb", tb)
	first.inDataDir, first.system, same.system = true, true, true
	if rest, name := (plan{first, same, other}).withoutSystemDisk(nil); name != "main" || !slices.Equal(rest, plan{same, other}) {
		t.Errorf("%q leaves, and %v stay", name, rest)
	}
	if _, name := (plan{first, same, nas(), bucket("s3://b")}).withoutSystemDisk(nil); name != "" {
		t.Error("offered without another disk")
	}
	two := []survival.Policy{{Volume: "photos", Path: "/", Copies: []fsapi.CopySpec{{Tier: diskTier, Replicas: 2}}}}
	if _, name := (plan{first, other}).withoutSystemDisk(two); name != "" {
		t.Error("offered although another volume needs both disks")
	}
}
