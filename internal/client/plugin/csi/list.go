package csi

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// pageSize is the number of directory entries requested at a time.
const pageSize = 1000

// listCursor is a position in a paginated listing: a Strake volume, and a directory cookie within it.
type listCursor struct{ volume, after string }

func (p listCursor) token() string {
	if p == (listCursor{}) {
		return ""
	}
	return p.volume + "/" + p.after
}

// parseToken decodes a starting_token. An invalid one yields fsapi.Precondition, which maps to ABORTED and
// makes the CO restart the listing.
func parseToken(text string) (listCursor, error) {
	volume, after, ok := strings.Cut(text, "/")
	if _, err := strconv.ParseUint(after, 10, 64); text != "" && (!ok || after != "" && err != nil) {
		return listCursor{}, fsapi.Errorf(fsapi.Precondition, "starting_token %q was not returned by a list call: start again without it",
			text)
	}
	return listCursor{volume, after}, nil
}

// list calls add for each entry of dir in every Strake volume, starting at from, until add has returned true
// maxEntries times (0 for no limit). It returns the next cursor, which is zero at the end.
func (s *volumes) list(ctx context.Context, dir string, from listCursor, maxEntries int, add func(i id) (bool, error)) (listCursor, error) {
	all, err := client.Invoke(ctx, s.c, apiv1.ListVolumes, api.VolumesReq{})
	if err != nil {
		return listCursor{}, err
	}
	var names []string
	for i := range all.Volumes {
		if v := &all.Volumes[i]; !v.Deleting && v.Name >= from.volume {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	added := 0
	for _, volume := range names {
		at := listCursor{volume: volume}
		if volume == from.volume {
			at = from
		}
		for more := true; more; {
			limit := pageSize
			if maxEntries > 0 {
				if limit = min(limit, maxEntries-added); limit == 0 {
					return at, nil
				}
			}
			page, next, err := s.listNames(ctx, volume, dir, at.after, limit)
			if err != nil {
				return listCursor{}, err
			}
			for _, name := range page {
				ok, err := add(id{volume, name})
				if err != nil && !errors.Is(err, fsapi.NotExist) { // it was deleted meanwhile
					return listCursor{}, err
				}
				if ok && err == nil {
					added++
				}
			}
			at.after, more = next, next != ""
		}
	}
	return listCursor{}, nil
}

// ListVolumes implements spec.ControllerServer.
func (c *controller) ListVolumes(ctx context.Context, r *spec.ListVolumesRequest) (*spec.ListVolumesResponse, error) {
	from, err := parseToken(r.GetStartingToken())
	if err != nil {
		return nil, err
	}
	resp := &spec.ListVolumesResponse{}
	next, err := c.volumes.list(ctx, volumesDir, from, int(r.GetMaxEntries()), func(i id) (bool, error) {
		v, err := c.volumes.find(ctx, i)
		if err == nil {
			resp.Entries = append(resp.Entries, &spec.ListVolumesResponse_Entry{
				Volume: &spec.Volume{VolumeId: i.String(), CapacityBytes: v.size, VolumeContext: v.volumeContext()},
			})
		}
		return true, err
	})
	resp.NextToken = next.token()
	return resp, err
}

// ListSnapshots implements spec.ControllerServer.
func (c *controller) ListSnapshots(ctx context.Context, r *spec.ListSnapshotsRequest) (*spec.ListSnapshotsResponse, error) {
	resp := &spec.ListSnapshotsResponse{}
	if r.GetSnapshotId() != "" {
		one, err := c.GetSnapshot(ctx, &spec.GetSnapshotRequest{SnapshotId: r.GetSnapshotId()})
		if err == nil && (r.GetSourceVolumeId() == "" || r.GetSourceVolumeId() == one.GetSnapshot().GetSourceVolumeId()) {
			resp.Entries = append(resp.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: one.GetSnapshot()})
		}
		return resp, ignoreNotExist(err)
	}
	from, err := parseToken(r.GetStartingToken())
	if err != nil {
		return nil, err
	}
	next, err := c.volumes.list(ctx, snapshotsDir, from, int(r.GetMaxEntries()), func(i id) (bool, error) {
		snap, err := c.volumes.snapshot(ctx, i)
		if err != nil || r.GetSourceVolumeId() != "" && r.GetSourceVolumeId() != snap.Volume {
			return false, err
		}
		resp.Entries = append(resp.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: snap.toProto()})
		return true, nil
	})
	resp.NextToken = next.token()
	return resp, err
}
