package csi

import (
	"context"
	"errors"
	"math"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// GetCapacity implements spec.ControllerServer. It reports the usable free space under the storage policy of
// the class, capped by the remaining quota of the Strake volume.
func (c *controller) GetCapacity(ctx context.Context, r *spec.GetCapacityRequest) (*spec.GetCapacityResponse, error) {
	p, err := parseParameters(r.GetParameters(), nil, c.volumes.defaultVolume)
	if err != nil {
		return nil, err
	}
	st, err := client.Invoke(ctx, c.volumes.c, apiv1.Status, api.Empty{})
	if err != nil {
		return nil, err
	}
	effective := policy.Default()
	left := int64(math.MaxInt64)
	v, err := client.Invoke(ctx, c.volumes.c, apiv1.ShowVolume, api.Named{Name: p.Volume})
	switch {
	case err == nil:
		if own, err := policy.Parse(v.Policy); err == nil {
			effective = own.Or(effective)
		}
		if v.QuotaBytes > 0 {
			left = max(v.QuotaBytes-v.Bytes, 0)
		}
	case !errors.Is(err, fsapi.NotExist):
		return nil, err
	}
	if requested, err := policy.Parse(p.Policy); err == nil {
		effective = requested.Or(effective)
	}
	return &spec.GetCapacityResponse{AvailableCapacity: min(left, usableBytes(st.Drives, effective.Copies))}, nil
}

// usableBytes returns how much user data fits on the online drives, after the overhead of replication or
// erasure coding. The most constrained copy decides. Evictable copies are caches and do not count.
func usableBytes(drives []api.Drive, copies []policy.Copy) int64 {
	usable := int64(math.MaxInt64)
	for _, c := range copies {
		if c.Evictable {
			continue
		}
		var avail int64
		for i := range drives {
			if d := &drives[i]; d.Tier == c.Tier && d.State == "online" {
				avail += min(d.AvailBytes, math.MaxInt64-avail) // saturate: a bucket reports unlimited space
			}
		}
		if c.K > 0 {
			avail = avail / int64(c.K+c.M) * int64(c.K)
		} else {
			avail /= int64(max(c.Replicas, 1))
		}
		usable = min(usable, avail)
	}
	return usable
}
