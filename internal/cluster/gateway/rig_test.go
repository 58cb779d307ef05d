package gateway

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/follower"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/s3"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/relay"
	"github.com/strakefs/strake/internal/vfs/relay/relaytest"
	"github.com/strakefs/strake/test/harness"
)

// rig is a leader with one volume, and one node with an S3 door. It is that node's Proxy.
type rig struct {
	*testing.T
	cfg      config.Config
	meta     *meta.Store
	fs       *local.FS
	drives   relay.Reader
	driveSet *blob.DriveSet
	volume   fsapi.VolumeID
	users    *iam.Table
	tokens   *tokens.Table
	sessions *session.Server
	leases   *Leases
	staging  *relaytest.Node
	stages   bool                   // the node keeps large writes in staging
	calls    atomic.Int64           // of sessions
	opening  atomic.Pointer[func()] // called once, before a session next opens a file

	clock   clocktest.Skewed // of the node
	nodeCfg atomic.Pointer[config.Config]
	opened  chan *Node // each time that the doors open
	url     string     // of the S3 door; valid once opened has given a node

	mu      sync.Mutex
	gate    *forward.Gate // of the leader; guarded by mu
	refusal error         // of the next connections to it; guarded by mu
	conns   []net.Conn    // guarded by mu

	frozen    atomic.Pointer[chan struct{}] // nothing gets from the node to the leader until it is closed
	portless  bool                          // the door takes no clients
	sinceBoot func() time.Duration          // of the node; nil: the machine's
}

// noReplica is a node without a copy of the metadata.
type noReplica struct{ follower.Replica }

func (noReplica) Following() bool { return false }

// hookedFS calls rig.opening.
type hookedFS struct {
	vfs.FS
	r *rig
}

func (fs hookedFS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if hook := fs.r.opening.Swap(nil); hook != nil {
		(*hook)()
	}
	return fs.FS.Open(ctx, c, ino, flags)
}

var storeKey = bytes.Repeat([]byte{7}, 32)

func newRig(t *testing.T) *rig {
	r := &rig{T: t, cfg: config.Default(), opened: make(chan *Node, 8), staging: relaytest.NewNode()}
	r.cfg.Volume.Name, r.cfg.S3.Listen = "main", "127.0.0.1:0"
	r.nodeCfg.Store(&r.cfg)
	engine, err := mem.Open(mem.Options{})
	r.ok(err)
	r.meta, err = meta.Open(t.Context(), engine, meta.Options{})
	r.ok(err)
	r.driveSet = blob.NewDriveSet(blobtest.NewDrive(1))
	blobs, err := blob.New(blob.Options{Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: r.driveSet})
	r.ok(err)
	v, err := r.meta.CreateVolume(t.Context(), meta.Volume{Name: "main", Encrypted: true, Policy: policy.Default()})
	r.ok(err)
	r.volume = v.ID
	r.fs, err = local.New(local.Options{Meta: r.meta, Blob: local.AdaptBlobStore(blobs), Volume: v.ID, Locate: relaytest.Locate(blobs), StoreStaged: r.staging.Store(blobs)})
	r.drives = blobs
	r.ok(err)
	r.users, err = iam.Open(t.Context(), r.meta, storeKey, clock.Real)
	r.ok(err)
	r.tokens, err = tokens.Open(t.Context(), tokens.Options{Meta: r.meta, Users: r.users, Clock: clock.Real})
	r.ok(err)
	r.sessions, err = session.New(t.Context(), session.Options{
		Volume: func(string) (session.Volume, error) {
			return session.Volume{ID: v.ID, Name: "main", FS: hookedFS{r.fs, r}, Local: r.fs}, nil
		},
		Records: r.meta, Key: storeKey, OnGraceEnd: r.fs.EndGrace, Staging: r.staging,
		ConfirmLeadership: func() func(context.Context) error {
			r.calls.Add(1)
			return func(context.Context) error { return nil }
		},
	})
	r.ok(err)
	r.sessions.Begin()
	t.Cleanup(func() {
		r.sessions.Close()
		r.ok(errors.Join(r.fs.Close(context.Background()), blobs.Close(), engine.Close()))
	})
	r.lead()
	return r
}

// simulate runs a test of timeouts in simulated time. Its rig has no port, since a goroutine in Accept would stop that time.
func simulate(t *testing.T, test func(*testing.T, *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		booted := time.Now().Add(-time.Hour)
		r.portless, r.sinceBoot = true, func() time.Duration { return time.Since(booted) }
		test(t, r)
	})
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// lead begins a leader's term. The node's connections stay with the last leader.
func (r *rig) lead() {
	r.leases = NewLeases(LeaderOptions{
		Config: func() *config.Config { return &r.cfg }, Settings: r.meta, Users: r.users, Tokens: r.tokens,
		Volumes: func() []volumes.Entry { return []volumes.Entry{{Name: "main", Numbers: []fsapi.VolumeID{r.volume}}} },
		Members: func() []member.Member { return []member.Member{{NodeID: 2, Name: "two", Role: member.RoleGateway}} },
		Confirm: func(context.Context) error { return nil }, Started: r.sessions.NodeStarted, Clock: clock.Real,
	})
	gate := forward.NewForwardedGate(&net.TCPAddr{})
	server := r.leases.Serve(gate, slog.New(slog.DiscardHandler))
	r.Cleanup(func() { r.ok(server.Shutdown(context.Background())) })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gate = gate
}

// start runs the node.
func (r *rig) start() {
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	r.Cleanup(running.Wait)
	r.Cleanup(stop)
	running.Go(func() {
		Run(ctx, Options{
			Number: 2, Name: "two", Config: r.nodeCfg.Load, Proxy: r, Trusted: func() bool { return true }, Open: r.open,
			NoTimeout:   func(context.Context) bool { return false },
			StoreKey:    func(context.Context) ([]byte, error) { return storeKey, nil },
			Ready:       func() error { return nil },
			DialSession: r.dialSession, Reads: follower.NewReads(noReplica{}, func(uint32) *follower.Reads { return nil }, slog.New(slog.DiscardHandler)),
			Clock: &r.clock, Log: slog.New(slog.DiscardHandler), sinceBoot: r.sinceBoot,
		})
	})
}

// dialSession connects to the leader by way of a relay that reads from the drives.
func (r *rig) dialSession(context.Context, bool) (net.Conn, error) {
	o := relay.Options{
		Pool: rpc.NewPool(16 << 20), IdleTimeout: time.Minute,
		Open: func(context.Context, *vfs.Layout) (relay.Reader, error) { return r.drives, nil },
		Dial: func(context.Context) (net.Conn, error) {
			near, far := net.Pipe()
			go func() { _ = r.sessions.Serve(far, session.Client{}) }()
			return near, nil
		},
	}
	if r.stages {
		o.Staging, o.MinStagedWrite = r.staging.StagingBuffer, relay.MinStagedWrite
	}
	near, far := net.Pipe()
	go func() { _ = relay.Serve(context.Background(), far, o) }()
	return near, nil
}

func (r *rig) open(_ context.Context, n *Node) Doors {
	doors := Doors{Shut: func() error { return nil }, States: func() []api.Door { return nil }}
	if r.portless {
		doors.Shut = n.gates.Add("s3", forward.NewForwardedGate(&net.TCPAddr{})).Close
	} else if l, err := n.Listen("s3", &r.cfg); err != nil {
		panic(err)
	} else if l != nil {
		server := s3.New(s3.Options{Volumes: n.Volumes, Access: n.Access, Users: n.Users, Clock: clock.Real, Log: n.o.Log, RemoteVolumes: true}).Serve(l, nil)
		r.url = "http://" + l.Addr().String()
		doors.Shut = func() error { return server.Shutdown(context.Background()) }
	}
	r.opened <- n
	return doors
}

// serving starts the node, and returns when it takes clients.
func (r *rig) serving() *Node {
	r.start()
	n := <-r.opened
	r.until("the node serves", func() bool { return n.Serves("s3") && len(r.leases.Serving()) == 1 })
	return n
}

func (r *rig) until(what string, holds func() bool) {
	r.Helper()
	harness.Until(r, what, holds)
}

// reconnect closes the node's connections to the leader, and has the next ones fail with refusal, if it is set.
func (r *rig) reconnect(refusal error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusal = refusal
	for _, c := range r.conns {
		_ = c.Close()
	}
}

// Dial implements Proxy.
func (r *rig) Dial(context.Context, string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusal != nil {
		return nil, r.refusal
	}
	near, far := net.Pipe()
	if !r.gate.Pass(far) {
		return nil, fsapi.NoDevice
	}
	r.conns = append(r.conns, near)
	return freezable{near, &r.frozen}, nil
}

// Host implements Proxy.
func (r *rig) Host(forward.Host) (*forward.Gates, func()) { return new(forward.Gates), func() {} }

// Leads implements Proxy.
func (r *rig) Leads() bool { return false }

// freeze keeps the node from sending to the leader until thaw is called.
func (r *rig) freeze() (thaw func()) {
	thawed := make(chan struct{})
	r.frozen.Store(&thawed)
	return func() { close(thawed) }
}

// freezable is a connection that obeys rig.freeze.
type freezable struct {
	net.Conn
	frozen *atomic.Pointer[chan struct{}]
}

func (f freezable) Write(p []byte) (int, error) {
	if thawed := f.frozen.Load(); thawed != nil {
		<-*thawed
	}
	return f.Conn.Write(p)
}

// key makes a user with an access key, which holds on the node at the return.
func (r *rig) key() iam.AccessKey {
	r.ok(r.users.CreateUser(r.Context(), iam.User{Name: "ann"}))
	k, err := r.users.CreateKey(r.Context(), iam.AccessKey{User: "ann"})
	r.ok(err)
	r.ok(r.leases.Publish(r.Context()))
	return k
}

// defaultConfig is Options.Config for a node without a rig.
func defaultConfig() *config.Config {
	c := config.Default()
	return &c
}
