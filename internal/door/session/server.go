package session

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Timeouts.
const (
	// LockLease is for how long a client may be silent before others get locks that they wait for.
	LockLease = 10 * time.Second
	// ReclaimTimeout is how long a grace period waits for the next client to reconnect.
	ReclaimTimeout = 3 * time.Second
	// handshakeGrace is how long a new session may be without a connection before its client has completed the handshake.
	handshakeGrace = time.Second
	// sessionTimeout is the silence after which a session ends even if it blocks nobody.
	sessionTimeout = 24 * time.Hour
)

// poolBytes is the default memory for the in-flight data of all clients.
const poolBytes = 256 << 20

const maxSessions = 4096

// maxSessionsPerCredential limits the sessions of one confined credential.
const maxSessionsPerCredential = 256

// Volume is a volume as sessions need it.
type Volume struct {
	ID    fsapi.VolumeID
	Name  string
	FS    vfs.FS
	Local Backend
	// ResumeNFSClient restores an NFSv4 client of an earlier server or, if migrated, of another store. nil: not supported.
	ResumeNFSClient func(ctx context.Context, e vfs.Enrollment, migrated bool) (vfs.NFSClient, error)
}

// Backend is what sessions need of a volume besides vfs.FS. local.FS implements and documents it.
type Backend interface {
	access.Snapshots
	AppliedWrites(ctx context.Context, s fsapi.SessionID, ino fsapi.Ino) (fsapi.AppliedWrites, error)
	ForgetWrites(s fsapi.SessionID, ino fsapi.Ino, below uint64)
	NeedsReplay(ctx context.Context, ino fsapi.Ino) bool
	Commit(ctx context.Context, ino fsapi.Ino) error
	AwaitDurable(ctx context.Context, inos ...fsapi.Ino) error
	AwaitLookup(ctx context.Context, dir, found fsapi.Ino) error
	IsDurable(ino fsapi.Ino) bool
	Reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error)
	RevokeLocks(ino fsapi.Ino, doors string)
	YieldLocks(isDoor func(string) bool, grace time.Duration) (release func())
	HasLockWaiters(ino fsapi.Ino) bool
	TouchAtime(ino fsapi.Ino)
	SyncSessionWrites(ctx context.Context) error
	ReportLoss(ctx context.Context, ino fsapi.Ino, last fsapi.ContentVersion, since time.Time, ranges []vfs.StagedRange) error
	Migrating() bool
	InHistory(ctx context.Context, dir fsapi.Ino) bool
	Locate(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, q vfs.LocateRequest) (l vfs.Layout, ok bool, err error)
	StageWrite(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, appends bool, p vfs.StagedWrite) (off int64, ok bool, err error)

	GrantLease(ctx context.Context, h *vfs.LeaseHolder, dir fsapi.Ino, n int) (first fsapi.Ino)
	EndLease(h *vfs.LeaseHolder, from, to fsapi.Ino)
	MakeAll(ctx context.Context, call fsapi.Call, list []vfs.NewEntry) bool
	HoldsLease(h *vfs.LeaseHolder) bool
	LeaseDir(ctx context.Context, h *vfs.LeaseHolder, c *fsapi.Cred, dir fsapi.Ino) (vfs.LeasedDir, bool)
	ReserveForLease(ctx context.Context, h *vfs.LeaseHolder, c *fsapi.Cred, dir *fsapi.Attr) (vfs.LeaseTerms, bool)
	HasReservation(ctx context.Context, h *vfs.LeaseHolder) bool
	MayLease(ctx context.Context, dir fsapi.Ino) bool
	SuspendLeases(ctx context.Context) (resume func(), err error)
}

// Records stores sessions. A change is durable when its method returns nil.
type Records interface {
	SaveSession(ctx context.Context, id fsapi.SessionID, value []byte) error
	Sessions(ctx context.Context) (map[fsapi.SessionID][]byte, error)
	EndSession(ctx context.Context, id fsapi.SessionID) error
	// TrimSession deletes the records of a session's writes with sequence numbers less than below. That need not be durable.
	TrimSession(ctx context.Context, id fsapi.SessionID, below uint64) error
	// WasExecuted reports whether a call was executed, and the inode that it created.
	WasExecuted(ctx context.Context, c fsapi.Call) (made fsapi.Ino, ok bool, err error)
	// LastCall returns the number of the last executed call of a slot, or 0.
	LastCall(ctx context.Context, id fsapi.SessionID, slot uint32) (uint64, error)
}

// Options configures New. Volume, Records, Key and OnGraceEnd are required.
type Options struct {
	// Volume finds a volume; "" is the default one. It must not call AwaitGrace.
	Volume func(name string) (Volume, error)
	// VolumeByID finds the volume of a client that reconnects, since it may have been renamed. nil: use the name.
	VolumeByID func(id fsapi.VolumeID) (Volume, error)
	// VolumeName returns the current name of a volume; "" or nil: Volume.Name.
	VolumeName func(id fsapi.VolumeID) string
	// Access decides for clients that have a Principal; nil: none has.
	Access  *access.Checker
	Records Records
	// ConfirmLeadership, if set, is called at the start of each call. The function that it returns is called before the reply,
	// and blocks until this server is known to still lead and all state that the call saw is committed (D9). nil: the
	// Backend is asked per inode.
	ConfirmLeadership func() func(ctx context.Context) error
	// ConfirmRead, if set, takes the place of ConfirmLeadership for the calls that ask the Backend per inode. Its function
	// blocks only until this server is known to still lead.
	ConfirmRead func() func(ctx context.Context) error
	// Unreachable reports whether a node is unreachable; nil: none is known to be. It must not block.
	Unreachable func(node string) bool
	// Staging reaches the nodes' staging buffers; nil: clients send all data.
	Staging StagingBuffers
	// MemoryScale applies to the memory for data in flight; 0: 1.
	MemoryScale memory.Scale
	// ReclaimTimeout replaces the constant of that name, unless it is 0.
	ReclaimTimeout time.Duration
	Key            []byte // signs reopen tokens; the same after a restart
	Version        string // of the program, for people
	// Yield is roam.Table.Yield of this server's own doors; nil: it has none.
	Yield func(ctx context.Context, a vfs.Arrival) (shared bool, err error)
	// OnGraceEnd is called once, at the end of the grace period after the restart.
	OnGraceEnd func() error

	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

// Client describes the peer of a connection, as the transport has authenticated it.
type Client struct {
	Address  string // without port; empty: on this machine
	ReadOnly bool   // it may change nothing
	// Principal is the token or user that it has shown; nil: it came by the local socket, and may do everything.
	Principal *access.Principal
}

// Server serves the sessions of a store. A session's locks and files are released only after its end is stored (D13).
// Safe for concurrent use.
type Server struct {
	o             Options
	pool          *rpc.Pool
	ctx           context.Context
	cancel        context.CancelFunc
	running       sync.WaitGroup // connections, and goroutines of sessions
	restartGrace  *gracePeriod
	invalidations invalidations
	trackedRuns   atomic.Int64 // of all sessions: see subscribers.go

	mu       sync.Mutex
	sessions map[fsapi.SessionID]*session
	missing  map[fsapi.SessionID]missingSession // stored, and not reconnected yet
	volumes  map[fsapi.VolumeID]*volumeSessions // of the volumes that have sessions, or had
	closed   bool
}

// New loads the stored sessions and returns a server that expects their clients. Call Begin next.
func New(ctx context.Context, o Options) (*Server, error) {
	if o.Clock == nil {
		o.Clock = clock.Real
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.ReclaimTimeout == 0 {
		o.ReclaimTimeout = ReclaimTimeout
	}
	srv := &Server{
		o: o, pool: rpc.NewPool(int(cmp.Or(o.MemoryScale, 1).Buffer(poolBytes, 16<<20))), restartGrace: newGrace(),
		sessions: map[fsapi.SessionID]*session{}, missing: map[fsapi.SessionID]missingSession{}, volumes: map[fsapi.VolumeID]*volumeSessions{},
	}
	list, err := o.Records.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	for id, v := range list {
		var r record
		if err := json.Unmarshal(v, &r); err != nil {
			return nil, fsapi.Errorf(fsapi.Corrupt, "the record of session %v is damaged: %w", id, err)
		}
		srv.expectLocked(id, r)
	}
	srv.ctx, srv.cancel = context.WithCancel(context.Background())
	return srv, nil
}

// Begin starts the clock of the grace period. Call it when clients can connect.
func (srv *Server) Begin() {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.restartGrace.since = srv.o.Clock.Now()
	srv.running.Go(srv.expireSessions)
}

// expireSessions runs the grace period, and then takes locks and sessions from silent clients until Close.
func (srv *Server) expireSessions() {
	if !srv.runGrace(srv.restartGrace) {
		return
	}
	if err := srv.o.OnGraceEnd(); err != nil {
		srv.o.Log.Warn("files that were removed while clients had them open stay until the next start", "err", err)
	}
	close(srv.restartGrace.done)
	for clock.Sleep(srv.ctx, clock.Aligned(srv.o.Clock), LockLease/10) == nil {
		for _, s := range srv.allSessions() {
			silent := s.silentFor()
			switch {
			case s.vol.Local.Migrating():
				s.resetSilence()
			case silent >= s.rec.silenceTimeout(), silent >= LockLease && s.notices.anyPending(), silent >= LockLease && !s.canLoseLocks() && len(s.contendedFiles()) > 0:
				srv.endSession(s, silent)
			case s.isSuccessionOverdue():
				srv.endSession(s, 0)
			case silent > 0 && !s.established.Load() && srv.o.Clock.Now().Sub(s.began) >= handshakeGrace:
				srv.endSession(s, 0) // its client will not resume it, and the next grace period would wait in vain
			case silent >= LockLease && s.superseded.Load() && s.rights.Load().isDevice():
				srv.endSession(s, 0)
			default:
				s.revokeContendedLocks(silent)
				s.revokeUnreachableLocks() // a file may have been moved out of the client's reach
				s.updateAbsence()
				s.pruneRelayed()
			}
		}
	}
}

func (srv *Server) allSessions() []*session {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return slices.Collect(maps.Values(srv.sessions))
}

// NoteLockContention records that another client wants a lock that holder has on ino.
func (srv *Server) NoteLockContention(holder vfs.LockOwner, ino fsapi.Ino) {
	id, ok := sessionOf(holder.Door)
	if !ok {
		return
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if s := srv.sessions[id]; s != nil {
		s.locks.noteContention(ino, srv.o.Clock.Now())
	}
}

// endSession stops a session's calls, stores its end, and only then releases its state (D13). It is idempotent. A
// silent above 0 is logged as a timeout.
func (srv *Server) endSession(s *session, silent time.Duration) {
	s.ending.Lock()
	defer s.ending.Unlock()
	srv.mu.Lock()
	live := srv.sessions[s.id] == s
	srv.mu.Unlock()
	if !live {
		return
	}
	s.stopCalls()
	if err := srv.endRecord(s.id, new(s.currentRecord()), !s.hasReclaimed()); err != nil {
		srv.o.Log.Warn("cannot store the end of a client's session: its locks stay until that succeeds", "host", s.rec.Host, "err", err)
		return
	}
	close(s.endDurable)
	srv.mu.Lock()
	delete(srv.sessions, s.id)
	srv.mu.Unlock()
	s.volState.sessions.Add(-1)
	s.releaseState()
	if silent > 0 {
		srv.o.Log.Warn("a client timed out, and lost its session and locks; changes that it had not saved are missing until it sends them again", "host", s.rec.Host, "dir", s.rec.Dir, "address", s.address(), "silent", silent.Round(time.Second))
	}
}

// Close disconnects all clients and waits for their calls. Sessions stay stored, to be resumed at the next server.
// Their files stay open in the volumes.
func (srv *Server) Close() {
	srv.mu.Lock()
	srv.closed = true
	srv.mu.Unlock()
	all := srv.allSessions()
	for _, s := range all {
		s.fence() // first, so that no client gets a cancellation error
	}
	srv.cancel()
	for _, s := range all {
		s.stopCalls()
		s.stopNotices()
	}
	srv.running.Wait()
}

// Info describes a session for display.
type Info struct {
	ID            fsapi.SessionID
	Host          string // as the client calls itself
	Dir           string // where it has the volume mounted
	Address       string // empty: on this machine
	AccessKeyID   string // id of the access key that it has shown; empty: none
	Release       string // of its program, as it says; empty until it has connected to this server
	Volume        string
	ReadOnly      bool
	Since         time.Time
	SilentFor     time.Duration // 0: it is connected
	Files         int           // and directories that are open
	CanFollowMove bool          // it finds its volume again in another store
	IsNode        bool          // it is that of a node's doors: see NodeHostPrefix

	superseded bool // and not connected
}

// List returns all sessions, sorted by host and directory.
func (srv *Server) List() []Info {
	var list []Info
	for _, s := range srv.allSessions() {
		list = append(list, s.info())
	}
	slices.SortFunc(list, func(a, b Info) int {
		return strings.Compare(a.Host+"\x00"+a.Dir+a.ID.String(), b.Host+"\x00"+b.Dir+b.ID.String())
	})
	return list
}

// HasSession reports whether a session is live, or stored and still expected.
func (srv *Server) HasSession(id fsapi.SessionID) bool {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	_, missing := srv.missing[id]
	return missing || srv.sessions[id] != nil
}

// LockHolder returns "host:dir" of the client that owns a lock, or "" if no session owns it.
func (srv *Server) LockHolder(o vfs.LockOwner) string {
	id, ok := sessionOf(o.Door)
	if !ok {
		return ""
	}
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if s := srv.sessions[id]; s != nil {
		return s.rec.Host + ":" + s.rec.Dir
	}
	return ""
}

// IsAway reports whether the session that owns a lock has no connection.
func (srv *Server) IsAway(o vfs.LockOwner) bool {
	id, _ := sessionOf(o.Door)
	srv.mu.Lock()
	s := srv.sessions[id]
	srv.mu.Unlock()
	return s != nil && s.silentFor() > 0
}

// Disconnect ends the sessions of a host, or the one of an id, whatever it has open. It returns how many there
// were.
func (srv *Server) Disconnect(name string) (n int) {
	for _, s := range srv.allSessions() {
		if s.rec.Host == name || s.id.String() == name {
			srv.endSession(s, 0)
			n++
		}
	}
	return n
}

// AnnounceServers notifies the connected clients that the set of failover servers has changed, so that they fetch the
// addresses while a known server still runs. It does not block.
func (srv *Server) AnnounceServers() {
	for _, s := range srv.allSessions() {
		if c := s.controlConn(); c != nil {
			// A client that does not read holds this up until its connection ends, and asks anyway when it connects again.
			go func() { _ = c.Notify(message.NoticeServers, nil) }()
		}
	}
}
