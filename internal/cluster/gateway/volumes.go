package gateway

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/follower"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/ondemand"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Volumes are the volumes of all metadata groups, each a session that is open while doors use it. Safe for
// concurrent use.
type Volumes struct {
	n           *Node
	defaultName string               // name of the default volume
	memory      *remote.ReplayBudget // for unsynced writes to all of them
	trace       *trace.Log
	closing     sync.WaitGroup // sessions of deleted volumes; run waits for them

	mu       sync.RWMutex
	byName   map[string]*nodeVolume         // guarded by mu
	byNumber map[fsapi.VolumeID]*nodeVolume // by all numbers that each has had; guarded by mu
}

// nodeVolume is one volume as this node serves it. It keeps its identity through renames and moves.
type nodeVolume struct {
	vs     *Volumes
	now    atomic.Pointer[volume]
	fs     *ondemand.FS
	served vfs.FS
	named  atomic.Pointer[nameCheck] // see Volumes.OwnsName
}

// dirtyLimit bounds the bytes that doors have written and the leader has not yet had stored.
const dirtyLimit = 128 << 20

func newVolumes(n *Node, defaultName string) *Volumes {
	return &Volumes{n: n, defaultName: defaultName, memory: remote.NewReplayBudget(n.o.Config().Buffer(dirtyLimit, 8<<20)), trace: trace.NewLog()}
}

// update replaces the list of volumes, and closes those that were deleted.
func (vs *Volumes) update(list []volume) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	was := vs.byNumber
	vs.byName, vs.byNumber = make(map[string]*nodeVolume, len(list)), make(map[fsapi.VolumeID]*nodeVolume, len(list))
	for i := range list {
		now := &list[i]
		if len(now.Numbers) == 0 {
			continue
		}
		v := was[now.original()]
		if v == nil {
			v = &nodeVolume{vs: vs}
			v.fs = ondemand.New(ondemand.Options{Open: v.open, Timeout: forward.LeaderWait, NoTimeout: vs.n.o.NoTimeout})
			// A download must not go on from caches while the node misses revocations.
			v.served = trace.Wrap(&follower.FS{FS: v.fs, Location: v.location}, vs.trace).WithConfirm(vs.confirm)
		}
		v.now.Store(now)
		vs.byName[string(now.Name)] = v
		for _, id := range now.Numbers {
			vs.byNumber[id] = v
		}
	}
	for id, v := range was {
		if vs.byNumber[id] != v && id == v.now.Load().original() {
			vs.closing.Go(func() { v.close(fsapi.Errorf(fsapi.NotExist, "volume %s was deleted", v.name())) })
		}
	}
}

// confirm returns nil when the node may answer a call.
func (vs *Volumes) confirm(ctx context.Context) error {
	if l := vs.n.lease; l.valid() || !vs.n.o.NoTimeout(ctx) {
		return l.await(ctx)
	}
	err := vs.n.lease.awaitUntil(ctx, nil)
	if errors.Is(err, errStopping) { // not an I/O error: a client that can connects again
		return fsapi.Errorf(fsapi.Closed, "%s", err.Error())
	}
	return err
}

func (vs *Volumes) named(name string) (*nodeVolume, error) {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	if v := vs.byName[cmp.Or(name, vs.defaultName)]; v != nil {
		return v, nil
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "there is no volume %q (strake volume list shows them)", name)
}

// numbered returns the volume that has or had this ID, or nil if it was deleted.
func (vs *Volumes) numbered(id fsapi.VolumeID) *nodeVolume {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return vs.byNumber[id]
}

func (vs *Volumes) all() []*nodeVolume {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return slices.Collect(maps.Values(vs.byName))
}

// Volume implements access.Volumes.
func (vs *Volumes) Volume(name string) (vfs.FS, string, error) {
	v, err := vs.named(name)
	if err != nil {
		return nil, "", err
	}
	return v.served, cmp.Or(name, vs.defaultName), nil
}

// Number returns the present number of a volume: fsapi.NotExist.
func (vs *Volumes) Number(name string) (fsapi.VolumeID, error) {
	v, err := vs.named(name)
	if err != nil {
		return 0, err
	}
	return v.now.Load().Numbers[0], nil
}

// Numbered finds a volume by any number that it has had: fsapi.NotExist.
func (vs *Volumes) Numbered(id fsapi.VolumeID) (vfs.FS, error) {
	if v := vs.numbered(id); v != nil {
		return v.served, nil
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "there is no volume %d", id)
}

// NameOf returns the name of a volume; "" if it was deleted.
func (vs *Volumes) NameOf(id fsapi.VolumeID) string {
	if v := vs.numbered(id); v != nil {
		return v.name()
	}
	return ""
}

// Original returns the number that a volume was created with.
func (vs *Volumes) Original(id fsapi.VolumeID) fsapi.VolumeID {
	if v := vs.numbered(id); v != nil {
		return v.now.Load().original()
	}
	return id
}

// Names returns the default volume, then the others by name.
func (vs *Volumes) Names() []string {
	return append([]string{vs.defaultName}, slices.DeleteFunc(vs.AllNames(), func(name string) bool { return name == vs.defaultName })...)
}

// AllNames returns the volumes of all metadata groups, sorted.
func (vs *Volumes) AllNames() []string {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return slices.Sorted(maps.Keys(vs.byName))
}

// Encrypted implements s3.Options.IsEncrypted.
func (vs *Volumes) Encrypted(name string) bool {
	v, err := vs.named(name)
	return err == nil && v.now.Load().Encrypted
}

// Retain implements s3.Options.SetRetention. Only the leader overrides a retention: fsapi.NotPermitted.
func (vs *Volumes) Retain(ctx context.Context, name string, ino fsapi.Ino, r policy.Retained, override policy.Override) error {
	if override != (policy.Override{}) {
		return fsapi.Errorf(fsapi.NotPermitted, "only the leader ends a retention early")
	}
	v, err := vs.named(name)
	if err != nil {
		return err
	}
	// Another write may have made the file an old version meanwhile, which only fsapi.RoleVersionOwner may change.
	// An unprivileged caller cannot release a legal hold.
	return v.served.Setxattr(ctx, &fsapi.Cred{Door: fsapi.ParseDoor("s3"), Unprivileged: true}, ino, vfs.RetentionXattr, []byte(r.String()), 0)
}

// How long an unused session stays open. The leader's own node closes its sessions sooner, because after its
// death the next leader would wait for them.
const (
	idleTimeout       = 30 * time.Second
	leaderIdleTimeout = time.Second
)

// closeIdle periodically closes unused sessions, until ctx ends.
func (vs *Volumes) closeIdle(ctx context.Context) {
	for clock.Sleep(ctx, clock.Aligned(clock.Real), leaderIdleTimeout) == nil {
		unused := idleTimeout
		if vs.n.o.Proxy.Leads() {
			unused = leaderIdleTimeout
		}
		for _, v := range vs.all() {
			if vs.n.lease.valid() { // without a lease the close would not reach the leader
				_, _ = v.fs.CloseIfIdle(ctx, unused) // it has nothing to save
			}
		}
	}
}

// close saves what was written, and ends all sessions.
func (vs *Volumes) close() {
	var all sync.WaitGroup
	for _, v := range vs.all() {
		all.Go(func() { v.close(errStopping) })
	}
	all.Wait()
}

func (v *nodeVolume) name() string { return string(v.now.Load().Name) }

// location is follower.FS.Location.
func (v *nodeVolume) location() follower.Location {
	now := v.now.Load()
	return follower.Location{Group: now.Group, Volume: now.Numbers[0], Name: now.There}
}

func (v *nodeVolume) close(why error) {
	ctx, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
	defer cancel()
	if err := v.fs.Close(ctx, why); err != nil && !errors.Is(why, fsapi.NotExist) {
		v.vs.n.o.Log.Error("cannot save what clients wrote and did not sync", "volume", v.name(), "err", err)
	}
}

// open implements ondemand.Options.Open.
func (v *nodeVolume) open(ctx context.Context) (ondemand.Volume, error) {
	n := v.vs.n
	fs, err := remote.Open(ctx, remote.Options{
		Dial:        func(ctx context.Context) (net.Conn, error) { return v.dial(ctx, false) },
		IdleTimeout: func() time.Duration { return mount.FailoverTimeout },
		Volume:      v.name(), Host: session.NodeHostPrefix + n.o.Name, Dir: n.process, Version: api.Version(), ClosedWithVolume: true,
		Yield: n.Writers.Yield, ReplayBudget: v.vs.memory, MemoryScale: n.o.Config().Scale(), Timeout: forward.LeaderWait, NoTimeout: n.o.NoTimeout,
		SinceBoot: n.o.sinceBoot, Clock: n.o.Clock, Log: n.o.Log.With("volume", v.name()),
	})
	if err != nil {
		return nil, err
	}
	return nodeSession{fs}, nil
}

// dial connects to the leader of the group that has the volume now. Where this node has no part in that group,
// the first group's leader forwards the session.
func (v *nodeVolume) dial(ctx context.Context, readOnly bool) (remote.RoutedConn, error) {
	now, o := v.now.Load(), &v.vs.n.o
	if now.Group != 0 {
		if c, err := forward.DialGroup(ctx, o.Dir.Group(now.Group), readOnly); !errors.Is(err, forward.ErrNoPart) {
			return remote.RoutedConn{Conn: c, Volume: now.There, MayBeStale: true}, err
		}
	}
	c, err := o.DialSession(ctx, readOnly)
	return remote.RoutedConn{Conn: c, Volume: string(now.Name), VolumeID: now.Numbers[0]}, err
}

// nodeSession is a session that tries to reach the leader before it closes, since an abandoned session delays the
// next failover.
type nodeSession struct{ *remote.FS }

// byeTimeout is how long a session without unsaved data waits for a leader before it ends.
const byeTimeout = 2 * time.Second

// Close implements ondemand.Volume.
func (s nodeSession) Close(ctx context.Context) error {
	brief, cancel := context.WithTimeout(ctx, byeTimeout)
	defer cancel()
	if _, err := s.Statfs(brief, fsapi.RootIno); err != nil && s.Idle() {
		// A leader in its grace period has not answered, but accepts the end of a session. Without a leader, nothing waits.
		ctx, cancel = context.WithTimeout(ctx, byeTimeout)
		defer cancel()
	}
	return s.FS.Close(ctx)
}
