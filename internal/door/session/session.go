package session

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// session is the server's state for one client: its handles, locks, leases and cached replies. It outlives the client's
// connections.
type session struct {
	srv        *Server
	id         fsapi.SessionID
	rec        record
	vol        Volume
	volState   *volumeSessions
	rights     atomic.Pointer[rights] // replaced under mu
	doorPrefix string                 // prefix of the names of the client's doors
	ctx        context.Context
	cancel     context.CancelFunc
	changes    changeQueue
	locks      lockState
	leases     cacheLeases
	staged     stagedWrites
	dirLease   dirLease
	notices    nodeNotices
	writeBacks writeBacks
	nfsClients nfsClients
	tokens     reopenTokens
	began      time.Time // on this server
	restored   bool      // from an earlier server's record

	canResend     atomic.Bool            // the client resends staged writes on request
	canFollowMove atomic.Bool            // message.Hello.CanFollowMove
	release       atomic.Pointer[string] // message.Hello.Version
	superseded    atomic.Bool            // see supersedeLocked
	established   atomic.Bool            // the client has named the session, or its predecessor, in a Hello

	succession    atomic.Pointer[succession]  // nil unless the session reclaims the state of a predecessor
	relayed       atomic.Pointer[[]fsapi.Ino] // record.Relayed; replaced under relaying
	relaying      sync.Mutex                  // taken before ending
	storedAbsence atomic.Pointer[absence]     // as in the stored record

	ending        sync.Mutex    // held while the session is ended or saved
	endDurable    chan struct{} // closed when the session's end is durable
	locksReleased chan struct{} // closed after that, when its locks are free
	gate          sync.RWMutex  // shared by calls; exclusive to end the session
	changing      sync.RWMutex  // held shared by calls that change something

	subscriber subscriber

	mu         sync.Mutex
	ended      bool
	reclaimed  bool            // the client has nothing left to reclaim
	conns      [2]*rpc.Server  // control and bulk; nil: lost
	lastSeen   time.Time       // valid while both connections are lost
	lastHello  time.Time       // of the newest handshake
	lastUsed   time.Time       // when a file was last open, if the record has a Node; zero: never
	requests   map[string]bool // the slots of the duplicate request cache that a mount has used
	slots      map[uint32]*slot
	files      map[uint64]*file
	dirs       map[uint64]dir
	lockOwners map[inodeLockOwner]bool // may have POSIX locks
}

type inodeLockOwner struct {
	ino   fsapi.Ino
	owner vfs.LockOwner
}

const doorPrefix = "remote:"

func newSession(srv *Server, id fsapi.SessionID, vol Volume, r record, rights *rights, hello *message.Hello, isNew bool) *session {
	s := &session{
		srv: srv, id: id, rec: r, vol: vol, doorPrefix: doorPrefix + id.String() + ":", reclaimed: isNew, restored: !isNew, lastSeen: srv.o.Clock.Now(),
		began: srv.o.Clock.Now(), endDurable: make(chan struct{}), locksReleased: make(chan struct{}),
		slots: map[uint32]*slot{}, files: map[uint64]*file{}, dirs: map[uint64]dir{}, lockOwners: map[inodeLockOwner]bool{},
	}
	s.requests = map[string]bool{}
	s.storedAbsence.Store(&r.absence)
	s.relayed.Store(&r.Relayed)
	s.dirLease.init(s)
	s.writeBacks.notices.maxSilence = LockLease
	s.ctx, s.cancel = context.WithCancel(vfs.WithLeaseHolder(srv.ctx, &s.dirLease.holder))
	s.volState, s.tokens = srv.volumeState(vol.ID), newReopenTokens(srv, vol.ID, &r)
	s.rights.Store(rights)
	s.changes.init(s, hello.QuietDoor)
	s.subscriber.subscribe(s, hello.SelectiveNotices, hello.Session != 0)
	s.locks.init(r.Losses)
	return s
}

// sessionOf extracts the session id from a door's name.
func sessionOf(door string) (fsapi.SessionID, bool) {
	rest, ok := strings.CutPrefix(door, doorPrefix)
	if !ok || len(rest) < 16 {
		return 0, false
	}
	id, err := fsapi.ParseSessionID(rest[:16])
	return id, err == nil
}

// InnerDoor removes the session prefix from a vfs.LockOwner.Door of another node's NFSv4, 9P or NBD door. It returns
// others unchanged.
func InnerDoor(owner string) string {
	if id, ok := sessionOf(owner); ok {
		if inner := strings.TrimPrefix(owner, doorPrefix+id.String()+":"); inner == "nfs4" || inner == "nbd" || strings.HasPrefix(inner, "9p:") {
			return inner
		}
	}
	return owner
}

// address is Client.Address of the newest connection.
func (s *session) address() string { return s.rights.Load().client.Address }

func (s *session) hasReclaimed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reclaimed
}

func (s *session) setReclaimed() {
	s.endSuccession()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reclaimed = true
}

// attach replaces one of the session's connections. It returns false if the session has ended, its volume is moving, or
// the client has lost a lock since the handshake.
func (s *session) attach(h *handler) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended || s.vol.Local.Migrating() || !s.locks.upToDate(h.ackedLoss) {
		return false
	}
	i := connIndex(h.bulk)
	if old := s.conns[i]; old != nil {
		old.Close()
	}
	s.conns[i] = h.conn
	s.changes.wake()
	return true
}

// controlConn returns the connection for notices, or nil while it is lost.
func (s *session) controlConn() *rpc.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conns[0]
}

func connIndex(bulk bool) int {
	if bulk {
		return 1
	}
	return 0
}

// Disconnected implements rpc.DisconnectHandler.
func (h *handler) Disconnected(err error) {
	s := h.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns[connIndex(h.bulk)] != h.conn {
		return
	}
	s.conns[connIndex(h.bulk)] = nil
	if s.conns[0] == nil && s.conns[1] == nil {
		s.lastSeen = s.srv.o.Clock.Now()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			s.lastSeen = s.lastSeen.Add(-rpc.IdleTimeout)
		}
	}
}

// silentFor returns the time since the last contact with the client, or 0 while it is connected.
func (s *session) silentFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns[0] != nil || s.conns[1] != nil {
		return 0
	}
	return max(s.srv.o.Clock.Now().Sub(s.lastSeen), 1)
}

// resetSilence restarts the timeouts of a client that is not allowed to connect.
func (s *session) resetSilence() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSeen = s.srv.o.Clock.Now()
}

// fence closes the connections and refuses new ones.
func (s *session) fence() {
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	s.disconnect()
}

func (s *session) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if c != nil {
			c.Close()
		}
	}
}

// stopCalls fences the session, cancels its calls and waits for them.
func (s *session) stopCalls() {
	s.fence()
	s.cancel()
	s.gate.Lock()
	defer s.gate.Unlock()
}

func (s *session) stopNotices() {
	s.cancel()
	s.subscriber.unsubscribe()
}

// releaseState releases the session's leases, locks and handles. Call stopCalls first.
func (s *session) releaseState() {
	defer close(s.locksReleased)
	s.nfsClients.abandonAll() // first: their grace period must begin before their locks are released
	s.keepLocks(nil)
	s.endSuccession()
	s.stopNotices()
	s.dirLease.end()
	ctx := context.Background()
	s.mu.Lock()
	locks, files, dirs := s.lockOwners, s.files, s.dirs
	s.lockOwners, s.files, s.dirs = nil, nil, nil
	s.mu.Unlock()
	for o := range locks {
		f, err := s.vol.Local.Reopen(ctx, fsapi.Root, o.ino, vfs.OpenRead|vfs.OpenScan)
		if err != nil { // it has gone, with its locks
			continue
		}
		_ = f.Flush(ctx, o.owner) // it releases the locks, whatever it says of the data
		_ = f.Close()
	}
	for _, f := range files {
		f.close()
	}
	for _, d := range dirs {
		_ = d.Close()
	}
}

// localCred turns a credential from the wire into one for the volume: it removes privileges that the session lacks, and
// marks it as the session's.
func (s *session) localCred(c fsapi.Cred, call fsapi.Call) *fsapi.Cred {
	r := s.rights.Load()
	trusted := !r.unprivileged && !r.confined // it may run doors for other clients
	if !trusted || c.Door.Role == fsapi.RoleServer {
		c.Door.Role = fsapi.RoleMount
	}
	c.Unprivileged = c.Unprivileged || r.unprivileged
	c.FSetID = trusted && (c.Door.Name == "nfs" || c.Door.Name == "9p") // as export.Rule.As has set it on the client's side
	if !trusted {                                                       // an access.View sets that of its user
		c.Account = 0
	}
	if c.Client != 0 && !isNode(s) {
		c.Client = 0
	}
	c.NoWait = true // see handler.Call
	c.Door.Name = s.doorPrefix + c.Door.Name
	call.Session = s.id
	c.Call = call
	return &c
}

func (s *session) localOwner(o vfs.LockOwner) vfs.LockOwner {
	o.Door = s.doorPrefix + o.Door
	return o
}

func (s *session) info() Info {
	silent := s.silentFor()
	s.mu.Lock()
	defer s.mu.Unlock()
	return Info{
		ID: s.id, Host: s.rec.Host, Dir: s.rec.Dir, Address: s.address(), Volume: s.vol.Name, ReadOnly: s.rec.ReadOnly,
		Since: s.rec.Since, SilentFor: silent, Files: len(s.files) + len(s.dirs), CanFollowMove: s.canFollowMove.Load(),
		superseded: s.superseded.Load() && silent > 0, IsNode: s.rec.nodeName() != "", AccessKeyID: s.rights.Load().accessKeyID(),
		Release: *cmp.Or(s.release.Load(), new("")),
	}
}

// file is an open file of the client.
type file struct {
	vfs.File
	flags vfs.OpenFlags
	cred  *fsapi.Cred
	*positionalHandle
	wasLocked *atomic.Bool // a lock was taken through it
}

// positionalHandle is a second handle without OpenAppend, for replaying appends at their original offsets.
type positionalHandle struct {
	mu    sync.Mutex
	plain vfs.File // nil: not needed yet
}

func (f *file) withView(v *access.View) *file {
	return &file{access.Adopt(v, f.File), f.flags, f.cred, f.positionalHandle, f.wasLocked}
}

// dir is an open directory of the client.
type dir struct {
	vfs.Dir
	ino fsapi.Ino
}

func (f *file) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = f.Close()
	if f.plain != nil {
		_ = f.plain.Close()
	}
}

// withoutAppend returns a handle whose writes honour their offset.
func (f *file) withoutAppend(ctx context.Context, s *session) (vfs.File, error) {
	if f.flags&vfs.OpenAppend == 0 {
		return f.File, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.plain == nil {
		p, err := s.reopen(ctx, f.cred, f.Ino(), f.flags&^vfs.OpenAppend, access.LastPath(f.File))
		if err != nil {
			return nil, err
		}
		f.plain = p
	}
	return access.Adopt(s.rights.Load().view, f.plain), nil
}

func (s *session) file(handle uint64) (*file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.files[handle]; f != nil {
		return f, nil
	}
	return nil, fsapi.Errorf(fsapi.BadHandle, "the session has no open file %d", handle)
}

// findOpen returns one of the session's handles of an inode, or nil. It searches all open files.
func (s *session) findOpen(ino fsapi.Ino) vfs.File {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if f.Ino() == ino {
			return f.File
		}
	}
	return nil
}

func (s *session) dir(handle uint64) (vfs.Dir, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d, ok := s.dirs[handle]; ok {
		return d.Dir, nil
	}
	return nil, fsapi.Errorf(fsapi.BadHandle, "the session has no open directory %d", handle)
}

// addFile registers an open file under the handle that the client chose.
func (s *session) addFile(handle uint64, f vfs.File, flags vfs.OpenFlags, c *fsapi.Cred) {
	own := *c
	own.Call = fsapi.Call{Session: s.id}
	s.mu.Lock()
	s.noteOpenLocked()
	old := s.files[handle]
	s.files[handle] = &file{access.Adopt(s.rights.Load().view, f), flags, &own, &positionalHandle{}, new(atomic.Bool)} // the rights may be newer than f
	s.mu.Unlock()
	s.subscriber.track(f.Ino()) // after it is in s.files, so that a concurrent reset keeps it
	if old != nil {             // two connections opened it at once
		old.close()
	}
}

func (s *session) addDir(handle uint64, d vfs.Dir, ino fsapi.Ino) {
	defer s.subscriber.track(ino)
	s.mu.Lock()
	defer s.mu.Unlock()
	if old, ok := s.dirs[handle]; ok {
		_ = old.Close()
	}
	s.dirs[handle] = dir{access.AdoptDir(s.rights.Load().view, d, ino), ino}
}
