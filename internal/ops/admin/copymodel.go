package admin

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/durability"
)

// copyModel describes a copy on the drives of its tier for the durability model.
func copyModel(ds *drives.Table, spec fsapi.CopySpec, req *api.DurabilityReq) (durability.Copy, error) {
	c := durability.Copy{Name: spec.Tier + ":" + policy.Layout(spec), Disks: slices.Collect(maps.Keys(drivesByDisk(ds, spec.Tier)))}
	domains := map[string]bool{}
	count, buckets := 0, 0
	var far meta.DriveRecord // one of the buckets
	for _, e := range ds.List() {
		rec := e.DriveRecord
		if rec.Tier != spec.Tier || ds.Wanted(rec).Leaving() {
			continue
		}
		count++
		domains[rec.Domain] = true
		if rec.Kind == drives.KindBucket {
			buckets++
			far = rec
		}
	}
	if buckets > 0 && buckets == count {
		loss, err := bucketLoss(req.BucketNines, far)
		if err != nil {
			return c, err
		}
		c.Bucket = &durability.Bucket{ObjectLoss: loss, AccountLoss: givenParameter(req.BucketLoss)}
		if drives.Nearby(far.Where) {
			c.Site = localSite
		}
		return c, nil
	}
	if count < spec.Width() {
		return c, fsapi.Errorf(fsapi.Invalid, "copies=%s needs %d drives of tier %s and there are %d: its durability cannot be computed",
			c.Name, spec.Width(), spec.Tier, count)
	}
	c.Site = localSite
	c.Drives = &durability.Drives{
		K: spec.K, M: spec.M, Count: count,
		AFR: givenParameter(req.AFR), Latent: givenParameter(req.Latent), DomainLoss: givenParameter(req.DomainLoss),
	}
	if spec.K == 0 {
		c.Drives.K, c.Drives.M = 1, spec.Replicas-1
	}
	if disks := drivesByDisk(ds, spec.Tier); len(disks) < count {
		if c.Drives.Count = len(disks); len(disks) < spec.Width() {
			c.Name += " on shared disks"
			c.Drives.M = tolerance.OfSpread(spec, slices.Collect(maps.Values(disks)))
			c.Drives.K = len(disks) - c.Drives.M
		}
	}
	if len(domains) < c.Drives.Count {
		c.Drives.Domains = len(domains)
	}
	return c, nil
}

// diskOf names the disk or bucket of a drive. A drive that is not open is assumed to have its own.
func diskOf(e *drives.Entry) string { return cmp.Or(e.Disk, "drive "+e.Name) }

// drivesByDisk counts the drives of a tier on each disk.
func drivesByDisk(ds *drives.Table, tier string) map[string]int {
	disks := map[string]int{}
	for _, e := range ds.List() {
		if e.Tier == tier && !ds.Wanted(e.DriveRecord).Leaving() {
			disks[diskOf(&e)]++
		}
	}
	return disks
}

// addsNoDisk reports whether a copy is on a single disk that one of the earlier permanent copies uses. The model
// would take their failures for independent.
func addsNoDisk(ds *drives.Table, spec fsapi.CopySpec, earlier []fsapi.CopySpec) bool {
	disks := slices.Collect(maps.Keys(drivesByDisk(ds, spec.Tier)))
	return len(disks) == 1 && slices.ContainsFunc(earlier, func(c fsapi.CopySpec) bool {
		return !c.Evictable && drivesByDisk(ds, c.Tier)[disks[0]] > 0
	})
}

// statedLoss returns the annual loss per object that a bucket's provider states: eleven nines for
// Amazon, Google and Microsoft. For other providers it fails with fsapi.Invalid.
func statedLoss(name, where string) (durability.Figure, error) {
	scheme, _, _ := strings.Cut(where, "://")
	if strings.Contains(where, "endpoint=") || !slices.Contains([]string{"s3", "gs", "az"}, scheme) {
		return durability.Figure{}, fsapi.InField("bucket_nines", fsapi.Errorf(fsapi.Invalid,
			"drive %s: the durability of its provider is unknown: set it with --bucket-nines", name))
	}
	return durability.Figure{Value: 1e-11, Source: durability.Stated}, nil
}

// bucketLoss is the probability that an object in a bucket is lost within a year.
func bucketLoss(nines *float64, rec meta.DriveRecord) (durability.Figure, error) {
	if nines == nil {
		return statedLoss(rec.Name, rec.Where)
	}
	return durability.Figure{Value: math.Pow(10, -*nines), Source: durability.Given}, nil
}

// localSite is the model's name for the site of the server and its drives.
const localSite = "here"

// givenParameter converts an optional value of a request to a model parameter. nil selects the model's default.
func givenParameter(v *float64) durability.Figure {
	if v == nil {
		return durability.Figure{}
	}
	return durability.Figure{Value: *v, Source: durability.Given}
}
