package route

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Replicas implements site.Routes: the replicas and standbys of further groups, under their names here.
func (t *Table) Replicas(ctx context.Context) (out api.VolumeReplicas) {
	_ = queryAll(ctx, t, apiv1.ListReplicas, api.Empty{}, func(g *groupClient, rt api.VolumeReplicas) {
		out.Replicas = append(out.Replicas, routed(t, g, rt.Replicas, func(r *api.VolumeReplica) *string { return &r.Volume })...)
		out.Standbys = append(out.Standbys, routed(t, g, rt.Standbys, func(s *api.Standby) *string { return &s.Volume })...)
	})
	slices.SortFunc(out.Replicas, func(a, b api.VolumeReplica) int { return cmp.Compare(a.Volume, b.Volume) })
	slices.SortStableFunc(out.Standbys, func(a, b api.Standby) int { return cmp.Compare(a.Volume, b.Volume) })
	return out
}

// CreateReplica implements site.Routes. It sets the default source explicitly, because the group would derive
// it from the volume's remote name.
func (t *Table) CreateReplica(ctx context.Context, req api.ReplicaCreate) (out api.VolumeReplica, routed bool, err error) {
	rt := t.Named(req.Volume)
	if rt == nil {
		return out, false, nil
	}
	rec := rt.Record()
	req.Volume, req.Source = rec.There, cmp.Or(req.Source, rec.Name)
	out, err = client.Invoke(ctx, t.group(rec.Group).api, apiv1.CreateReplica, req)
	if err != nil {
		return out, true, fsapi.Errorf(fsapi.KindOf(err), "%s", strings.ReplaceAll(err.Error(), rec.There, rec.Name))
	}
	out.Volume = rec.Name
	return out, true, nil
}
