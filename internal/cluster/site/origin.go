package site

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
)

// sourceEndpoints are the calls that a replica makes to its source. They reveal all data of a volume and the key of its
// chunk ids, so they need the admin role. A token for that one volume is enough.
func (r *Replicas) sourceEndpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ReplicationVolume, admin, r.describe).VolumeScoped(),
		rest.JSON(apiv1.ReplicationBegin, admin, r.begin).VolumeScoped(),
		rest.JSON(apiv1.ReplicationSize, admin, r.size).VolumeScoped(),
		rest.Raw(apiv1.ReplicationEntries, admin, r.entries).VolumeScoped(),
		rest.Raw(apiv1.ReplicationChunks, admin, r.chunks).VolumeScoped(),
		rest.JSON(apiv1.ReplicationChanged, admin, r.changed).VolumeScoped(),
		rest.JSON(apiv1.ReplicationFreeze, admin, r.freeze).VolumeScoped(),
		rest.JSON(apiv1.ReplicationForget, admin, r.forgetStandby).VolumeScoped(),
	}
}

func (r *Replicas) describe(ctx context.Context, req api.ReplicationDescribe) (api.ReplicationVolume, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.ReplicationVolume{}, err
	}
	d, err := o.Describe(ctx)
	if err == nil && d.Hash != chunkid.SHA256 && !req.AnyHash { // an older replica would reject every chunk as damaged
		return api.ReplicationVolume{}, fsapi.Errorf(fsapi.NotSupported,
			"volume %s uses the hash %v, which the replica's Strake does not know: install 0.20.0 or later there", d.Name, d.Hash)
	}
	return api.ReplicationVolume{
		Name: d.Name, Store: d.StoreID, SourceID: d.SourceID, Cipher: d.Cipher.String(), Hash: d.Hash.String(), ChunkIDKey: d.ChunkIDKey,
		Bytes: d.Bytes, Inodes: d.Inodes, NextIno: uint64(d.InoLimit), SyncPoints: d.SyncPoints,
	}, err
}

func (r *Replicas) begin(ctx context.Context, req api.ReplicationBegin) (api.ReplicationMoment, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.ReplicationMoment{}, err
	}
	m, err := o.BeginPass(ctx, req)
	return api.ReplicationMoment{
		Name: m.Name, Taken: m.Taken, Base: m.Base, NextIno: uint64(m.InoLimit), ChangeToken: m.ChangeToken, Bytes: m.Bytes,
		UserSnapshot: m.Copy, DeletedSnapshots: m.DeletedSnapshots,
	}, err
}

func (r *Replicas) size(ctx context.Context, req api.ReplicationSpan) (api.ReplicationSize, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.ReplicationSize{}, err
	}
	a, err := o.EstimateSize(ctx, req)
	return api.ReplicationSize(a), err
}

func (r *Replicas) entries(ctx context.Context, req api.ReplicationEntries, w io.Writer) error {
	o, err := r.origin(req.Volume)
	if err != nil {
		return err
	}
	list, next, err := o.Entries(ctx, replica.Span{From: req.From, To: req.To, WithHistory: req.WithHistory}, req.Cursor, min(max(req.MaxBytes, 1), 8<<20))
	if err != nil {
		return err
	}
	if err := writePart(w, next); err != nil {
		return err
	}
	return writePart(w, meta.AppendEntries(nil, list))
}

func (r *Replicas) chunks(ctx context.Context, req api.ReplicationChunks, w io.Writer) error {
	o, err := r.origin(req.Volume)
	if err != nil {
		return err
	}
	const n = len(fsapi.ChunkID{})
	if len(req.Chunks)%n != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%d bytes are not a list of chunk ids", len(req.Chunks))
	}
	ids := make([]fsapi.ChunkID, len(req.Chunks)/n)
	for i := range ids {
		copy(ids[i][:], req.Chunks[i*n:])
	}
	return o.Chunks(ctx, ids, func(data []byte) error { return writePart(w, data) })
}

func (r *Replicas) changed(ctx context.Context, req api.ReplicationChanged) (api.ReplicationQuiet, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.ReplicationQuiet{}, err
	}
	return o.AwaitChange(ctx, req.ReplicaName, req.ChangeToken)
}

func (r *Replicas) freeze(ctx context.Context, req api.ReplicationFreeze) (api.Empty, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.Empty{}, err
	}
	to, moves := movingTo(req.ReplicaName)
	if !moves {
		return api.Empty{}, o.Freeze(ctx, req.ReplicaName, req.Unfreeze)
	}
	v, err := r.o.Volumes.Get(req.Volume)
	if err != nil {
		return api.Empty{}, err
	}
	if req.Unfreeze {
		err := v.Fenced(ctx, r.o.Meta, req.Fence, func() error { return o.Freeze(ctx, req.ReplicaName, true) })
		if req.Fence == 0 && errors.Is(err, volumes.ErrOutdated) { // the target gave up: the mover thaws this volume
			err = nil
		}
		return api.Empty{}, err
	}
	return api.Empty{}, v.Halt(ctx, r.o.Sessions(), to, func() error {
		if !v.Local.Frozen() {
			v.Local.SetFrozenError(volumes.ErrMoving)
		}
		err := o.Freeze(ctx, req.ReplicaName, false)
		if !v.Local.Frozen() {
			v.Local.SetFrozenError(nil)
		}
		return err
	})
}

func (r *Replicas) forgetStandby(ctx context.Context, req api.ReplicaForget) (api.Empty, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, o.Forget(ctx, req.ReplicaName)
}
