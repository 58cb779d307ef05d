package csi

import (
	"context"
	"errors"
	"math"
	"net/http"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// GetCapacity implements the specification: what the drives have room for with the copies that
// the class asks for, and what the quota of the Strake volume leaves.
func (c *controller) GetCapacity(ctx context.Context, r *spec.GetCapacityRequest) (*spec.GetCapacityResponse, error) {
	p, err := readParameters(r.GetParameters(), nil, c.volumes.home)
	if err != nil {
		return nil, err
	}
	st, err := client.Call[api.Status](ctx, c.volumes.c, http.MethodGet, "/v1/status", nil)
	if err != nil {
		return nil, err
	}
	holds := policy.Default()
	left := int64(math.MaxInt64)
	v, err := client.Call[api.Volume](ctx, c.volumes.c, http.MethodGet, "/v1/admin/volumes/show", api.Named{Name: p.Volume})
	switch {
	case err == nil:
		if own, err := policy.Parse(v.Policy); err == nil {
			holds = own.Or(holds)
		}
		if v.QuotaBytes > 0 {
			left = max(v.QuotaBytes-v.Bytes, 0)
		}
	case !errors.Is(err, fsapi.NotExist):
		return nil, err
	}
	if asked, err := policy.Parse(p.Policy); err == nil {
		holds = asked.Or(holds)
	}
	return &spec.GetCapacityResponse{AvailableCapacity: min(left, room(st.Drives, holds.Copies))}, nil
}

// room is how many bytes drives have room for, with these copies of each.
func room(drives []api.Drive, copies []policy.Copy) int64 {
	least := int64(math.MaxInt64)
	for _, c := range copies {
		if c.Evictable {
			continue
		}
		var avail int64
		for i := range drives {
			if d := &drives[i]; d.Tier == c.Tier && d.State == "online" {
				avail += min(d.AvailBytes, math.MaxInt64-avail) // of a bucket it is without a bound
			}
		}
		if c.K > 0 {
			avail = avail / int64(c.K+c.M) * int64(c.K)
		} else {
			avail /= int64(max(c.Replicas, 1))
		}
		least = min(least, avail)
	}
	return least
}
