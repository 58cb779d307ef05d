package site

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Routes reaches the volumes of further metadata groups.
type Routes interface {
	// Replicas lists the replicas and standbys of those volumes.
	Replicas(ctx context.Context) api.VolumeReplicas
	// CreateReplica forwards req to the group of its volume. routed is false, and nothing is done, if no further group has it.
	CreateReplica(ctx context.Context, req api.ReplicaCreate) (out api.VolumeReplica, routed bool, err error)
}

// Options are the dependencies of Replicas. All are required.
type Options struct {
	Meta    *meta.Store
	Blob    *blob.Store
	Keys    *keyring.Keyring
	Upkeep  *upkeep.Upkeep
	Drives  *drives.Table
	Volumes *volumes.Table
	Routes  Routes
	Dir     datadir.Layout
	Clock   clock.Clock
	Log     *slog.Logger

	StoreID  string
	Instance string    // differs each time that the store is opened
	Started  time.Time // when this server started; downtime does not make a standby overdue
	ReadOnly bool      // this server follows the writer of a shared store, and cannot be a source

	// Sessions returns the server of mounts, or nil while there is none.
	Sessions func() *session.Server

	// These read and apply the settings of a volume that moves, as the administrator's commands do.
	SetVolume     func(context.Context, api.VolumeSet) (api.Volume, error)
	ReplaceQuotas func(context.Context, *local.FS, []api.OwnerQuota) error
	DescribeQuota func(q local.OwnerQuota, counting bool) api.OwnerQuota
}

// Replicas manages both ends of site replication: local volumes that follow a source, and local volumes that are one.
// Safe for concurrent use.
type Replicas struct {
	o Options

	changing sync.Mutex // held while a volume starts or stops following; taken before mu

	mu        sync.Mutex
	running   bool                                 // guarded by mu
	followers map[fsapi.VolumeID]*replica.Follower // guarded by mu
	origins   map[*volumes.Volume]*replica.Origin  // guarded by mu
}

// New returns Replicas that follow nothing until Load and Run are called.
func New(o Options) *Replicas {
	return &Replicas{o: o, followers: map[fsapi.VolumeID]*replica.Follower{}, origins: map[*volumes.Volume]*replica.Origin{}}
}

// ConfigureVolume freezes a volume that is about to be opened if it is a replica, or was handed over to one.
func ConfigureVolume(ctx context.Context, m *meta.Store, o *local.Options) error {
	if o.ReadOnly {
		return nil
	}
	as, err := replica.FrozenFor(ctx, m, o.Volume)
	if err != nil {
		return err
	}
	o.Frozen, o.FrozenErr = as != "", frozenWith(as)
	s, follows, err := replica.StateOf(ctx, m, o.Volume)
	if follows {
		o.Frozen, o.ServedSnapshot = true, s.ShownSnapshot()
	}
	return err
}

// Load reads the replicas of the store. Call it before serving requests, which would otherwise treat a replica as
// an ordinary volume.
func (r *Replicas) Load(ctx context.Context) error {
	all, err := replica.States(ctx, r.o.Meta)
	if err != nil {
		return err
	}
	for _, s := range all {
		v := r.o.Volumes.ByID(s.Volume)
		if v == nil {
			continue
		}
		src, err := r.dialSource(&s)
		if err != nil {
			r.o.Log.Error("a replica cannot reach its source", "volume", v.Name(), "err", err)
			src = &source{c: client.Refused(err)}
		}
		r.add(s.Volume, replica.New(r.options(v, &s), s, src))
	}
	return nil
}

// Run makes all replicas follow their sources until ctx ends.
func (r *Replicas) Run(ctx context.Context) error {
	var promoting []replica.State
	r.changing.Lock()
	r.mu.Lock()
	r.running = true
	for _, f := range r.followers {
		if s, _ := f.State(); s.Promoting {
			promoting = append(promoting, s)
		} else {
			f.Start()
		}
	}
	r.mu.Unlock()
	r.changing.Unlock()
	for _, s := range promoting {
		if err := r.resumePromotion(ctx, &s); err != nil && ctx.Err() == nil {
			r.o.Log.Error("the promotion of a replica was interrupted and cannot be resumed: 'strake replica promote' tries again",
				"from", s.SourceLabel, "err", err)
		}
	}
	<-ctx.Done()
	r.Stop()
	return nil
}

// Stop ends all following, so that the volumes can be closed.
func (r *Replicas) Stop() {
	r.mu.Lock()
	r.running = false
	all := maps.Clone(r.followers)
	r.mu.Unlock()
	for _, f := range all {
		f.Close()
	}
}

// resumePromotion completes a promotion that an earlier process began.
func (r *Replicas) resumePromotion(ctx context.Context, s *replica.State) error {
	r.changing.Lock()
	defer r.changing.Unlock()
	f := r.follower(s.Volume)
	if f == nil {
		return nil
	}
	_, err := f.Promote(ctx)
	if err == nil {
		r.promoted(ctx, s.Volume)
	}
	return err
}

// promoted turns a replica into an ordinary volume. All replicated data was stored by the root's policy, so files with
// another policy get their copies now.
func (r *Replicas) promoted(ctx context.Context, id fsapi.VolumeID) {
	r.drop(id)
	ctx = context.WithoutCancel(ctx)
	all, err := r.o.Meta.Policies(ctx, id)
	for ino, p := range all {
		if ino != fsapi.RootIno && len(p.Copies) > 0 {
			_, err = r.o.Upkeep.Relayout(ctx, id, fsapi.RootIno)
			break
		}
	}
	if err != nil {
		r.o.Log.Warn("files that came from the other site may lack copies that their directories ask for", "volume", r.o.Volumes.NameOf(id), "err", err)
	}
}

func (r *Replicas) options(v *volumes.Volume, s *replica.State) replica.Options {
	return replica.Options{
		Meta: r.o.Meta, Blob: r.o.Blob, FS: v.Local, StoreID: r.o.StoreID, Clock: r.o.Clock, Log: r.o.Log.With("volume", v.Name()),
		Migration: strings.HasPrefix(s.Name, MovingAs),
	}
}

func (r *Replicas) add(id fsapi.VolumeID, f *replica.Follower) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.followers[id] = f
	if r.running {
		f.Start()
	}
}

func (r *Replicas) drop(id fsapi.VolumeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.followers, id)
}

// follower returns the follower of a volume; nil if it is no replica.
func (r *Replicas) follower(id fsapi.VolumeID) *replica.Follower {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.followers[id]
}

// origin returns a local volume as a source for replicas.
func (r *Replicas) origin(name string) (*replica.Origin, error) {
	v, err := r.o.Volumes.Get(name)
	if err != nil {
		return nil, err
	}
	if r.o.ReadOnly {
		return nil, fsapi.Errorf(fsapi.ReadOnly, "this server follows another one read-only: name that one as the source")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.origins[v]; o != nil {
		return o, nil
	}
	o := replica.NewOrigin(replica.OriginOptions{
		Meta: r.o.Meta, Blob: r.o.Blob, Keys: r.o.Keys, FS: v.Local, Volume: v.ID,
		StoreID: r.o.StoreID, Instance: r.o.Instance, Clock: r.o.Clock,
	})
	r.origins[v] = o
	return o, nil
}

// Forget ends the replication of a volume that is being deleted, in both directions.
func (r *Replicas) Forget(ctx context.Context, v *volumes.Volume) error {
	r.changing.Lock()
	defer r.changing.Unlock()
	var err error
	if f := r.follower(v.ID); f != nil {
		err = f.Forget(ctx)
		r.drop(v.ID)
		s, _ := f.State()
		r.releaseSource(ctx, v, &s)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o := r.origins[v]; o != nil {
		o.Close()
		delete(r.origins, v)
	}
	return errors.Join(err, replica.ForgetAll(ctx, r.o.Meta, v.ID))
}

// releaseSource tells the source to drop the snapshots that it keeps for a deleted replica.
func (r *Replicas) releaseSource(ctx context.Context, v *volumes.Volume, s *replica.State) {
	src, err := r.dialSource(s)
	if err == nil {
		asking, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		if len(src.addresses()) > 1 {
			_ = src.findServing(asking, (*source).Describe) // Forget reports the failure
		}
		err = src.Forget(asking, s.Name)
	}
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		r.o.Log.Warn("the source of a deleted replica keeps a snapshot for it: 'strake replica forget' there gives it up",
			"volume", v.Name(), "from", s.SourceLabel, "as", s.Name, "err", err)
	}
}

// sourceAccess says how a replica reaches its source. It is stored in replica.State.SourceAccess.
type sourceAccess struct {
	Server string `json:"server"`
	// Voters has the URLs that a source in a cluster has reported, by node name.
	Voters map[string]string `json:"voters,omitempty"`
	// Group is set for a source in the same cluster, which needs no server and no token.
	Group  *uint32 `json:"group,omitempty"`
	Volume string  `json:"volume"`
	CA     string  `json:"ca,omitempty"`
	// Token is sealed: 16 bytes of salt, then the AEAD's box, with Server as the associated data.
	Token []byte `json:"token"`
	// MaxLag is how many seconds the replica may be behind before status reports it.
	MaxLag int64 `json:"max_lag"`
}

const (
	tokenSaltSize = 16
	tokenKeyInfo  = "strake replica token v1"
)

func (r *Replicas) sealToken(server, token string) []byte {
	salt := make([]byte, tokenSaltSize)
	rand.Read(salt)
	return sealed.Cipher(r.o.Keys.StoreKey(), salt, tokenKeyInfo).Seal(salt, sealed.Nonce(0, true), []byte(token), []byte(server))
}

func accessOf(s *replica.State) (a sourceAccess, err error) {
	err = json.Unmarshal(s.SourceAccess, &a)
	return a, fsapi.Wrap(fsapi.Corrupt, err, "read how the source of volume "+strconv.Itoa(int(s.Volume))+" is reached")
}

// dialSource returns a client of a replica's source.
func (r *Replicas) dialSource(s *replica.State) (*source, error) {
	a, err := accessOf(s)
	if err != nil {
		return nil, err
	}
	if a.Group != nil {
		return r.groupSource(&a), nil
	}
	if len(a.Token) < tokenSaltSize {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the token for %s is damaged: make the volume follow again", a.Server)
	}
	salt, box := a.Token[:tokenSaltSize], a.Token[tokenSaltSize:]
	token, err := sealed.Cipher(r.o.Keys.StoreKey(), salt, tokenKeyInfo).Open(nil, sealed.Nonce(0, true), box, []byte(a.Server))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the token for %s does not open: make the volume follow again", a.Server)
	}
	src := a.dial(string(token))
	src.id = s.SourceID
	return src, nil
}

// groupSource reaches a source in another group of this cluster, through this node's part in that group.
func (r *Replicas) groupSource(a *sourceAccess) *source {
	dir := r.o.Dir.First()
	if *a.Group != 0 {
		dir = dir.Group(*a.Group)
	}
	return &source{c: client.Dial("", "", dir.Path), volume: a.Volume}
}

func (a *sourceAccess) dial(token string) *source {
	return &source{c: a.client(a.Server, token), volume: a.Volume, access: *a, token: token}
}

func (a *sourceAccess) client(address, token string) *client.Client {
	c := client.Dial(address, token, "")
	if a.CA != "" {
		c.TrustPEM([]byte(a.CA), "the authority's certificate")
	}
	return c
}
