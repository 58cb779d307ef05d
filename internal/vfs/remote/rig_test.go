package remote_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/relay/relaytest"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/trace"
	"github.com/strakefs/strake/test/harness"
)

// rig is a volume with a server of sessions, which can be ended and started anew.
type rig struct {
	testing.TB
	engine kv.Engine
	drive  *blobtest.Drive
	meta   *meta.Store
	blob   *blob.Store
	vol    meta.Volume
	access *access.Checker

	records records
	key     string // of the next server
	// confirm is session.Options.ConfirmLeadership of the next server.
	confirm  func() func(context.Context) error
	outages  *local.Outages
	log      *slog.Logger  // of the next server; nil: none
	flushAge time.Duration // of the next server; 0: the default
	// segmentBytes is local.Options.SegmentBytes of the next server.
	segmentBytes int64
	// freeSpace is local.Options.FreeSpace of the next server.
	freeSpace func(context.Context, []policy.Copy) (local.FreeSpace, error)
	// through, if set, changes the volume as the sessions of the next server get it.
	through func(*session.Volume)
	renamed bool            // the volume has another name since the last start
	node    *relaytest.Node // has what clients write; nil: they send it
	// unreachable is what the next server knows of all nodes.
	unreachable bool

	mu     sync.Mutex
	local  *local.FS       // nil: the server is unreachable; guarded by mu
	server *session.Server // guarded by mu
	conns  map[net.Conn]bool
	// crashed stops the timers of local, whose flusher would otherwise write into the next server's metadata.
	crashed *atomic.Bool
}

// records are those of sessions, on a disk that may be slow or fail.
type records struct {
	*meta.Store
	saving   atomic.Pointer[func() error] // called before one is saved; nil: nothing is
	endDelay atomic.Int64                 // nanoseconds that the next end of a session takes
}

func (r *records) EndSession(ctx context.Context, id fsapi.SessionID) error {
	time.Sleep(time.Duration(r.endDelay.Swap(0)))
	return r.Store.EndSession(ctx, id)
}

func (r *records) SaveSession(ctx context.Context, id fsapi.SessionID, value []byte) error {
	if fn := r.saving.Load(); fn != nil {
		if err := (*fn)(); err != nil {
			return err
		}
	}
	return r.Store.SaveSession(ctx, id, value)
}

func newRig(t testing.TB) *rig { return newRigWith(t, nil) }

// newRigWith is newRig where clients leave with a node what they write.
func newRigWith(t testing.TB, n *relaytest.Node) *rig {
	t.Helper()
	r := &rig{TB: t, node: n, drive: blobtest.NewDrive(1), conns: map[net.Conn]bool{}}
	var err error
	r.engine, err = mem.Open(mem.Options{})
	r.ok(err)
	r.meta, err = meta.Open(t.Context(), r.engine, meta.Options{})
	r.ok(err)
	r.records.Store, r.access = r.meta, access.New(r, "v")
	r.blob, err = blob.New(blob.Options{Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(r.drive)})
	r.ok(err)
	p := policy.Default()
	p.Trash = policy.TrashOff
	r.vol, err = r.meta.CreateVolume(t.Context(), meta.Volume{Name: "v", Encrypted: true, Policy: p})
	r.ok(err)
	r.start()
	t.Cleanup(func() {
		r.stop()
		r.ok(r.blob.Close())
		r.ok(r.engine.Close())
	})
	return r
}

func (r *rig) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatalf("%v (%v)", err, fsapi.KindOf(err))
	}
}

// start starts the server.
func (r *rig) start() {
	r.Helper()
	there, err := r.meta.Sessions(context.Background())
	r.ok(err)
	var srv *session.Server
	crashed := new(atomic.Bool)
	local, err := local.New(local.Options{
		Clock:   clockUntil(crashed),
		Outages: r.outages, FreeSpace: r.freeSpace, FlushAge: r.flushAge, SegmentBytes: r.segmentBytes,
		Meta: r.meta, Blob: local.AdaptBlobStore(r.blob), Volume: r.vol.ID, StartInGrace: len(there) > 0,
		OnLockConflict: func(o vfs.LockOwner, ino fsapi.Ino) { srv.NoteLockContention(o, ino) },
		StoreStaged:    r.node.Store(r.blob), Locate: relaytest.Locate(r.blob),
	})
	r.ok(err)
	served := session.Volume{FS: local, Local: local, ResumeNFSClient: local.NFSClients().Resume}
	if r.through != nil {
		r.through(&served)
	}
	var shelves session.StagingBuffers
	if r.node != nil {
		shelves = r.node
	}
	srv, err = session.New(context.Background(), session.Options{
		Unreachable: func(string) bool { return r.unreachable },
		Staging:     shelves, Access: r.access, VolumeName: func(fsapi.VolumeID) string { return "v" },
		Volume: func(string) (session.Volume, error) {
			if r.renamed {
				return session.Volume{}, fsapi.Errorf(fsapi.NotExist, "no volume has this name")
			}
			return session.Volume{ID: r.vol.ID, Name: "v", FS: served.FS, Local: served.Local, ResumeNFSClient: served.ResumeNFSClient}, nil
		},
		VolumeByID: func(id fsapi.VolumeID) (session.Volume, error) {
			return session.Volume{ID: id, Name: "renamed", FS: served.FS, Local: served.Local, ResumeNFSClient: served.ResumeNFSClient}, nil
		},
		Records: &r.records, Key: []byte("key" + r.key), OnGraceEnd: local.EndGrace, ConfirmLeadership: r.confirm, Log: r.log,
	})
	r.ok(err)
	srv.Begin()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.local, r.server, r.crashed = local, srv, crashed
}

// clockUntil returns a clock whose timers do not fire once stopped is set.
func clockUntil(stopped *atomic.Bool) clock.Clock {
	return clocktest.WithTimers(clock.Real, func(d time.Duration) <-chan time.Time {
		fired := make(chan time.Time, 1)
		time.AfterFunc(d, func() {
			if !stopped.Load() {
				fired <- time.Now()
			}
		})
		return fired
	})
}

// settled is the volume as a door of the server's machine has it.
func (r *rig) settled() vfs.FS {
	return trace.Wrap(r.local, trace.NewLog()).WithInvalidationWait(r.server.AwaitInvalidations)
}

// stop ends the server as SIGTERM does.
func (r *rig) stop() {
	r.Helper()
	r.mu.Lock()
	local, srv := r.local, r.server
	r.local, r.server = nil, nil
	r.mu.Unlock()
	if srv != nil {
		srv.Close()
		r.ok(local.Close(context.Background()))
	}
}

// crash ends the server without storing what it has in memory.
func (r *rig) crash() {
	r.mu.Lock()
	local, srv := r.local, r.server
	r.local, r.server = nil, nil
	r.crashed.Store(true)
	r.mu.Unlock()
	srv.Close()
	r.Cleanup(func() { _ = local.Close(context.Background()) })
}

// dial connects to the server, if it is there.
func (r *rig) dial(context.Context) (net.Conn, error) { return r.dialAs(session.Client{}) }

func (r *rig) dialAs(c session.Client) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.server == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the server is away")
	}
	a, b := net.Pipe()
	srv := r.server
	go func() { _ = srv.Serve(b, c) }()
	r.conns[a] = true
	return a, nil
}

// away breaks all connections, and lets nobody in for a time.
func (r *rig) away(d time.Duration) {
	r.mu.Lock()
	srv := r.server
	r.server = nil
	r.mu.Unlock()
	r.cut()
	time.Sleep(d)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.server = srv
}

// cut breaks all connections.
func (r *rig) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		_ = c.Close()
	}
	clear(r.conns)
}

// client connects a client.
func (r *rig) client(change func(*remote.Options)) *remote.FS {
	r.Helper()
	start := time.Now()
	o := remote.Options{Dial: r.dial, Host: "here", Dir: "/mnt", SelectiveNotices: true, SinceBoot: func() time.Duration { return time.Hour + time.Since(start) }}
	if change != nil {
		change(&o)
	}
	fs, err := remote.Open(r.Context(), o)
	r.ok(err)
	r.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
		defer cancel()
		if err := fs.Close(ctx); err != nil && !r.Failed() {
			r.Errorf("close: %v", err)
		}
	})
	return fs
}
