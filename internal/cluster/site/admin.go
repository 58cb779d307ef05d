package site

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Endpoints are the calls that replicas make to their source, the administrator's commands, and the calls of moves.
func (r *Replicas) Endpoints() []rest.Endpoint {
	return slices.Concat(r.sourceEndpoints(), r.adminEndpoints(), r.moveEndpoints())
}

func (r *Replicas) adminEndpoints() []rest.Endpoint {
	const read, admin = rest.RoleRead, rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ListReplicas, read, r.list),
		rest.JSON(apiv1.CreateReplica, admin, r.create).NeverForward(),
		rest.JSON(apiv1.PromoteReplica, admin, r.promote),
		rest.JSON(apiv1.ForgetReplica, admin, r.confirmForget),
	}
}

// defaultMaxLag is how far a replica may be behind before status reports it.
const defaultMaxLag = 15 * time.Minute

// probeTimeout limits a request to the source for which a user waits.
const probeTimeout = 10 * time.Second

func (r *Replicas) create(ctx context.Context, req api.ReplicaCreate) (out api.VolumeReplica, err error) {
	if out, routed, err := r.o.Routes.CreateReplica(ctx, req); routed {
		return out, err
	}
	if v, verr := r.o.Volumes.Get(req.Volume); verr == nil && req.DemoteExisting && strings.HasPrefix(req.ReplicaName, MovingAs) {
		err = v.Fenced(ctx, r.o.Meta, req.Fence, func() (err error) {
			out, _, err = r.follow(ctx, &req)
			return err
		})
		return out, err
	}
	out, made, err := r.follow(ctx, &req)
	if err != nil && made {
		err = errors.Join(err, r.o.Volumes.Delete(context.WithoutCancel(ctx), req.Volume))
	}
	return out, err
}

// follow makes a volume a replica of a source. made reports whether it created the volume, and is valid even with
// an error.
func (r *Replicas) follow(ctx context.Context, req *api.ReplicaCreate) (out api.VolumeReplica, made bool, err error) {
	r.changing.Lock()
	defer r.changing.Unlock()
	if req.Server == "" && req.Group == nil || req.Volume == "" {
		return out, false, fsapi.Errorf(fsapi.Invalid, "say which volume is to be the replica, and which server has its source, as in: "+
			"strake replica create photos --from https://nas.example.org:7420 --from-token FILE")
	}
	if req.WithHistory && (req.Group == nil || !strings.HasPrefix(req.ReplicaName, MovingAs)) {
		return out, false, fsapi.Errorf(fsapi.Invalid, "snapshots and trash are copied only by 'strake volume move'")
	}
	if req.MaxLagSeconds < 0 {
		return out, false, fsapi.Errorf(fsapi.Invalid, "a replica cannot be %d seconds behind", req.MaxLagSeconds)
	}
	a := sourceAccess{
		Server: req.Server, Volume: cmp.Or(req.Source, req.Volume), CA: req.CA, MaxLag: cmp.Or(req.MaxLagSeconds, int64(defaultMaxLag/time.Second)),
		Group: req.Group,
	}
	var src *source
	if a.Group != nil {
		src = r.groupSource(&a)
	} else {
		a.Token = r.sealToken(req.Server, strings.TrimSpace(req.Token))
		src = a.dial(req.Token)
	}
	asking, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	d, err := src.Describe(asking)
	if err != nil {
		return out, false, err
	}
	if d.StoreID == r.o.StoreID {
		return out, false, fsapi.Errorf(fsapi.Invalid, "%s is this server: a replica belongs on another one. 'strake clone' copies within a volume", req.Server)
	}
	if a.Group == nil {
		src.id = d.SourceID
		warning := src.unreachedWarning(src.learnVoters(asking))
		defer func() { out.Warning = warning }()
		a.Voters = src.access.Voters
	}
	v, made, err := r.volumeFor(ctx, req, &d)
	if err != nil {
		return out, made, err
	}
	from := req.Server
	if a.Group != nil {
		from = fmt.Sprint("group ", *a.Group)
	}
	s := replica.State{Volume: v.ID, Name: cmp.Or(req.ReplicaName, datadir.Hostname()), SourceLabel: a.Volume + " at " + from, WithHistory: req.WithHistory}
	f := r.follower(v.ID)
	if f != nil && req.MaxLagSeconds == 0 {
		a.MaxLag = r.show(v, f).MaxLagSeconds
	}
	src.access, src.id = a, d.SourceID
	if s.SourceAccess, err = json.Marshal(a); err != nil {
		return out, made, fsapi.Wrap(fsapi.Other, err, "encode a replica")
	}
	if f != nil {
		err = f.Redirect(ctx, src, s.SourceLabel, s.SourceAccess)
		return r.show(v, f), false, err
	}
	o := r.options(v, &s)
	o.MoveRetained = req.MoveRetained
	f, err = replica.Begin(ctx, o, s, src)
	if f != nil {
		r.add(v.ID, f)
	}
	if err != nil {
		return out, made, err
	}
	return r.show(v, f), made, nil
}

// volumeFor returns the volume that becomes the replica: a new one, or with req.DemoteExisting an existing one.
func (r *Replicas) volumeFor(ctx context.Context, req *api.ReplicaCreate, d *replica.Description) (v *volumes.Volume, made bool, err error) {
	v, err = r.o.Volumes.Get(req.Volume)
	switch {
	case err != nil && req.DemoteExisting:
		return nil, false, err
	case err != nil:
		if req.Group == nil { // a volume that moves between groups keeps its cipher
			d.Cipher = r.o.Volumes.ReplicaCipher(d.Cipher)
		}
		v, err = r.createVolume(ctx, req.Volume, d)
		return v, err == nil, err
	case !req.DemoteExisting:
		return nil, false, fsapi.Errorf(fsapi.Exist, "there is a volume %s already: "+
			"choose another name (--source says what it is called there). If it should follow the other one, "+
			"%s keeps what it has in a snapshot",
			req.Volume, shell.Inline("strake replica follow %s --from %s --from-token FILE --source %s", req.Volume, req.Server, req.Source))
	}
	if f := r.follower(v.ID); f != nil {
		if s, _ := f.State(); s.SourceID != d.SourceID || s.Promoting || req.Group != nil {
			return nil, false, fsapi.Errorf(fsapi.Exist, "volume %s is a replica already: promote it first", req.Volume)
		}
	}
	id, err := r.o.Keys.IDKey(v.ID)
	if err != nil {
		return nil, false, err
	}
	hash, err := r.o.Keys.Hash(v.ID)
	if err != nil {
		return nil, false, err
	}
	if hash != d.Hash || string(id) != string(d.ChunkIDKey) {
		return nil, false, fsapi.Errorf(fsapi.Invalid, "volume %s was not made from %s, nor that from it: make a replica with another name", req.Volume, d.Name)
	}
	return v, false, nil
}

// createVolume creates an empty volume whose chunks get the same ids as at the source.
func (r *Replicas) createVolume(ctx context.Context, name string, d *replica.Description) (*volumes.Volume, error) {
	o := &r.o
	if err := o.Keys.CheckHash(d.Hash); err != nil {
		return nil, err
	}
	if err := o.Volumes.EnsureKeySpace(ctx); err != nil {
		return nil, err
	}
	p := o.Volumes.DefaultCopies(ctx).Or(o.Drives.Defaults())
	rec, err := o.Volumes.CreateRecord(ctx, meta.Volume{Name: name, Encrypted: d.Cipher != fsapi.CipherNone, Policy: p})
	if err != nil {
		return nil, err
	}
	if err := o.Keys.AddVolumeLike(rec.ID, d.Cipher, d.Hash, d.ChunkIDKey); err != nil {
		return nil, errors.Join(err, o.Meta.DeleteVolume(ctx, rec.ID))
	}
	if err := o.Meta.Sync(ctx); err != nil {
		return nil, err
	}
	if err := o.Volumes.Add(rec); err != nil {
		return nil, err
	}
	return o.Volumes.Get(name)
}

func (r *Replicas) promote(ctx context.Context, req api.ReplicaPromote) (out api.ReplicaPromoted, err error) {
	r.changing.Lock()
	defer r.changing.Unlock()
	v, err := r.o.Volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	out.Volume = v.Name()
	f := r.follower(v.ID)
	if f == nil {
		return out, r.unfreeze(ctx, v, &out)
	}
	s, _ := f.State()
	if !s.Promoting && (req.Switchover || !req.Force) {
		if err := r.prepareSource(ctx, f, &s, &req); err != nil {
			if !req.Force || ctx.Err() != nil {
				return out, err
			}
			r.o.Log.Warn("the switchover failed: the replica is promoted without the source's last changes", "volume", out.Volume, "err", err)
		}
	}
	moment, err := f.Promote(ctx)
	if err != nil {
		if s, _ := f.State(); !s.Promoting { // otherwise it may already be writable
			f.Start()
		}
		return out, err
	}
	out.SyncPoint, out.Snapshot = moment.Taken, moment.Name
	r.promoted(ctx, v.ID)
	r.o.Log.Info("a replica was promoted", "volume", out.Volume, "moment", moment.Taken)
	return out, nil
}

// unfreeze makes a volume writable again that was handed over to a replica.
func (r *Replicas) unfreeze(ctx context.Context, v *volumes.Volume, out *api.ReplicaPromoted) error {
	as, err := replica.FrozenFor(ctx, r.o.Meta, v.ID)
	if err != nil {
		return err
	}
	if as == "" {
		return fsapi.Errorf(fsapi.Invalid, "volume %s is no replica: it can be changed", out.Volume)
	}
	o, err := r.origin(out.Volume)
	if err != nil {
		return err
	}
	out.SyncPoint = r.o.Clock.Now()
	return o.Freeze(ctx, as, true)
}

// prepareSource makes sure that the source takes no more writes before its replica is promoted.
func (r *Replicas) prepareSource(ctx context.Context, f *replica.Follower, s *replica.State, req *api.ReplicaPromote) error {
	src, err := r.dialSource(s)
	if err != nil {
		return err
	}
	err = r.probe(ctx, src)
	switch {
	case err != nil && req.Switchover:
		return fsapi.Errorf(fsapi.KindOf(err), "the source cannot be made read-only, so nothing was changed. If it is lost, promote without --switch: %w", err)
	case err != nil && replica.IsRefusal(err):
		return fsapi.Errorf(fsapi.Busy, "the source %s refuses the request, but is running and may still take writes. "+
			"If nobody changes it any more, give --anyway: %w", s.SourceLabel, err)
	case client.Unavailable(err):
		return nil // the source is lost
	case err != nil:
		return fsapi.Errorf(fsapi.Busy, "the source %s answers with an error, and may still take writes. "+
			"If nobody changes it any more, give --anyway: %w", s.SourceLabel, err)
	case !req.Switchover:
		return fsapi.Errorf(fsapi.Busy, "the source %s answers, and would keep taking writes. "+
			"%s makes it read-only and brings its last changes; --anyway leaves it as it is", s.SourceLabel,
			shell.Inline("strake replica promote %s --switch", req.Volume))
	}
	if err := src.Freeze(ctx, s.Name, false); err != nil {
		if !replica.IsRefusal(err) { // the freeze may have happened anyway
			_ = src.Freeze(context.WithoutCancel(ctx), s.Name, true)
		}
		return err
	}
	if err := f.FinalSync(ctx); err != nil {
		return errors.Join(err, src.Freeze(context.WithoutCancel(ctx), s.Name, true))
	}
	return nil
}

// How often, and how far apart, probe tries a source that drops connections.
const (
	probeTries = 3
	probePause = time.Second
)

// probe returns an error unless the source serves the volume. It retries, because a cluster drops connections during a
// failover without being lost.
func (r *Replicas) probe(ctx context.Context, src *source) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return src.findServing(ctx, func(node *source, ctx context.Context) (replica.Description, error) {
		for try := 1; ; try++ { // for each node, since one that is switched off uses up the whole timeout
			d, err := node.Describe(ctx)
			if err == nil || replica.IsRefusal(err) || try == probeTries || clock.Sleep(ctx, r.o.Clock, probePause) != nil {
				return d, err
			}
		}
	})
}

func (r *Replicas) list(ctx context.Context, _ api.Empty) (api.VolumeReplicas, error) {
	standbys, err := r.localStandbys(ctx)
	if err != nil {
		return api.VolumeReplicas{}, err
	}
	out, far := api.VolumeReplicas{Replicas: []api.VolumeReplica{}, Standbys: []api.Standby{}}, r.o.Routes.Replicas(ctx)
	out.Replicas, out.Standbys = append(append(out.Replicas, r.local()...), far.Replicas...), append(append(out.Standbys, standbys...), far.Standbys...)
	return out, nil
}

func (r *Replicas) show(v *volumes.Volume, f *replica.Follower) api.VolumeReplica {
	s, err := f.State()
	a, _ := accessOf(&s)
	out := api.VolumeReplica{
		Volume: v.Name(), From: s.SourceLabel, ReplicaName: s.Name, State: api.ReplicaFollowing, MaxLagSeconds: a.MaxLag,
		DivergedSnapshot: s.DivergedSnapshot, WithHistory: s.WithHistory,
	}
	if len(s.SyncPoints) > 0 {
		last := s.SyncPoints[len(s.SyncPoints)-1]
		out.SyncPoint = &last.Taken
	}
	if !s.AsOf.IsZero() {
		lag := max(0, int64(r.o.Clock.Now().Sub(s.AsOf)/time.Second))
		out.LagSeconds = &lag
	}
	if s.Pass != nil {
		out.BytesDone, out.BytesTotal, out.TotalIsPartial = s.Pass.Done.Bytes, max(s.Pass.Total.Bytes, s.Pass.Done.Bytes), s.Pass.Total.More
	}
	switch {
	case s.Promoting:
		out.State = api.ReplicaPromoting
	case err != nil:
		out.State, out.Error, out.OutOfSpace = api.ReplicaWaiting, problem.OneLine(err), errors.Is(err, replica.ErrFull)
	case out.LagSeconds == nil:
		out.State = api.ReplicaCopying
	}
	return out
}

func (r *Replicas) standbys(ctx context.Context, v *volumes.Volume) ([]api.Standby, error) {
	list, err := replica.Standbys(ctx, r.o.Meta, v.ID)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	o, err := r.origin(v.Name())
	if err != nil {
		return nil, err
	}
	snaps, err := v.Local.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	held := map[string]int64{}
	for _, s := range snaps {
		held[s.Name] = s.Held
	}
	frozen, err := replica.FrozenFor(ctx, r.o.Meta, v.ID)
	if err != nil {
		return nil, err
	}
	out := make([]api.Standby, len(list))
	for i, s := range list {
		out[i] = api.Standby{Volume: v.Name(), ReplicaName: s.Name, LastContact: o.LastContact(&s), Frozen: frozen == s.Name}
		for _, name := range s.SyncPoints {
			out[i].PinnedBytes += held[name]
		}
	}
	return out, nil
}

// confirmForget is forgetStandby for an operator (D25).
func (r *Replicas) confirmForget(ctx context.Context, req api.ReplicaForget) (api.Warned, error) {
	err := rest.Confirm(ctx, "Nothing is kept any more for the site replica "+req.ReplicaName+
		". Unless it follows again, changes from now on do not survive the loss of this site.")
	if err == nil {
		_, err = r.forgetStandby(ctx, req)
	}
	return api.Warned{}, err
}
