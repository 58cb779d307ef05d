package session

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The leader of group 0 holds the NLM and WebDAV locks in a further group through its session, and their clients reclaim
// them through its successor. This server keeps such locks meanwhile, but the next one would not know of them. So the
// session's record lists the locked files, and outlives the session by one grace period as a tombstone.

// lockKeeper is a Backend that gives relayed locks a grace period.
type lockKeeper interface {
	// KeepLocks begins it for those of the held locks that are lost, and KeepFiles for any that some files may have had.
	// Inode 0 stands for all.
	KeepLocks(lost func(fsapi.Ino, vfs.LockOwner) bool)
	KeepFiles(inos []fsapi.Ino)
	// KeepsLocks reports whether one is under way.
	KeepsLocks() bool
	LockGrace() time.Duration
}

// maxRelayedFiles bounds record.Relayed.
const maxRelayedFiles = 1024

// IsRelayedLock reports whether the clients of a lock owner's door reclaim through the next leader of group 0.
func IsRelayedLock(o vfs.LockOwner) bool {
	return strings.HasSuffix(o.Door, ":nfs:nlm") || strings.HasSuffix(o.Door, ":webdav")
}

// keepLocks is called before the session loses its locks of some files, or with nil of all.
func (s *session) keepLocks(inos []fsapi.Ino) {
	if k, ok := s.vol.Local.(lockKeeper); ok {
		k.KeepLocks(func(ino fsapi.Ino, o vfs.LockOwner) bool {
			return strings.HasPrefix(o.Door, s.doorPrefix) && (inos == nil || slices.Contains(inos, ino))
		})
	}
}

// recordRelayedLock stores the file of an OpSetLock in the record, if that takes a relayed lock. It must precede the call.
func (s *session) recordRelayedLock(head []byte) error {
	var q message.Lock
	if !strings.HasPrefix(s.rec.Host, RelayHostPrefix) || !isNode(s) || message.Unmarshal(head, &q) != nil { // the call reports that
		return nil
	}
	f, err := s.file(q.Handle)
	if err != nil || q.Lock.Type == vfs.LockNone || !IsRelayedLock(s.localOwner(q.Lock.Owner)) {
		return nil // the call reports it
	}
	s.relaying.Lock()
	defer s.relaying.Unlock()
	was, ino := *s.relayed.Load(), f.Ino()
	if len(was) >= maxRelayedFiles {
		ino = 0
	}
	if slices.Contains(was, ino) || slices.Contains(was, 0) {
		return nil
	}
	s.relayed.Store(new(append(slices.Clip(was), ino)))
	if err = s.save(); err != nil {
		s.relayed.Store(&was)
	}
	return err
}

// pruneRelayed removes the closed files from the record, unless their locks may be kept for the next leader.
func (s *session) pruneRelayed() {
	s.relaying.Lock()
	defer s.relaying.Unlock()
	was := *s.relayed.Load()
	if k, ok := s.vol.Local.(lockKeeper); len(was) == 0 || !ok || k.KeepsLocks() || !s.hasReclaimed() {
		return
	}
	s.mu.Lock()
	open := map[fsapi.Ino]bool{0: len(s.files) > 0}
	for f := range maps.Values(s.files) {
		open[f.Ino()] = true
	}
	s.mu.Unlock()
	if left := slices.DeleteFunc(slices.Clone(was), func(ino fsapi.Ino) bool { return !open[ino] }); len(left) < len(was) {
		s.relayed.Store(&left)
		_ = s.save() // a longer list does no harm
	}
}

// endRecord stores the end of a session. With unknown, this server may not have had all its locks.
func (srv *Server) endRecord(id fsapi.SessionID, r *record, unknown bool) error {
	if err := srv.bury(r, unknown); err != nil {
		return err
	}
	return srv.o.Records.EndSession(srv.ctx, id)
}

// bury stores a tombstone for the relayed locks of a session. With unknown it also keeps their whole files.
func (srv *Server) bury(r *record, unknown bool) error {
	if len(r.Relayed) == 0 {
		return nil
	}
	vol, err := srv.findVolume(r.Volume, r.VolumeID)
	k, ok := vol.Local.(lockKeeper)
	if err != nil || !ok || vol.Local.Migrating() {
		return nil // the volume is gone, or its locks have moved with it
	}
	id := newID()
	if err := srv.saveRecord(srv.ctx, id, &record{Volume: r.Volume, VolumeID: r.VolumeID, Host: r.Host, Relayed: r.Relayed, Tombstone: true}); err != nil {
		return err
	}
	if unknown {
		k.KeepFiles(r.Relayed)
	}
	srv.running.Go(func() {
		if clock.Sleep(srv.ctx, srv.o.Clock, k.LockGrace()) == nil {
			_ = srv.o.Records.EndSession(context.WithoutCancel(srv.ctx), id) // else the next server keeps the files once more
		}
	})
	return nil
}
