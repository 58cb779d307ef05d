package offline

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// spool implements remote.Spool. It holds the changes that a session has handed over, or an earlier mount has left. It
// lets go of an entry only when that is durable on the server, or was refused and set aside or reported. deliver.go sends
// the entries, and save.go keeps them on the local disk. It is safe for concurrent use.
type spool struct {
	dir      Dir  // "": there is no disk
	volatile bool // Disk.Volatile
	host     string
	soft     bool
	log      *slog.Logger
	session  *remote.FS
	describe func([]remote.UnsavedInode) []*entry
	// onDelivered is called when the outcome of an entry is final, while calls still wait for it.
	onDelivered func(*delivery)

	sendSoon, saveSoon chan struct{} // capacity 1
	entries            atomic.Int64  // in batches
	bytes              atomic.Int64  // of their writes
	adoptions          atomic.Uint64 // counts added batches
	diskUsable         atomic.Bool

	saving   sync.Mutex // guards the four below; taken before mu
	journal  journal
	closed   bool      // another mount may have the directory
	saved    uint64    // the version that the journal has
	failedAt time.Time // of the last failure of the disk; zero: it has worked since

	mu        sync.Mutex         // guards all below
	batches   []*batch           // oldest first
	mirror    batch              // changes that the session still has, but has not made durable in time
	version   uint64             // of batches and mirror
	journaled map[fsapi.Ino]bool // the inodes that the journal has, or is about to
	progress  chans.Broadcast    // notified when an entry has ended or failed
	delaying  bool               // all calls wait for the delivery, until deadline
	deadline  time.Time          // zero: no call has waited yet
	diskErr   error              // why some changes are only in memory
	conflicts []string
	lost      []string // paths of the files that have lost changes in this mount
}

var _ remote.Spool = (*spool)(nil)

const (
	// softDelay is how long calls on unrelated files of a soft mount wait for a delivery. Those of a hard mount wait
	// until it has made no progress for hardDelay.
	softDelay = 5 * time.Second
	hardDelay = 30 * time.Second
	// maxAdopted is the number of undelivered bytes at which writes fail. A session adds its replay buffer at most.
	maxAdopted = 256 << 20
)

// Adopt implements remote.Spool.
func (s *spool) Adopt(changes []remote.UnsavedInode, cause error) {
	b := &batch{At: time.Now(), Entries: s.describe(changes)}
	for _, e := range b.Entries {
		e.adopted = true
	}
	s.log.Warn("changes have not reached the server, and are kept to be sent again", "files", len(b.Entries), "first", b.Entries[0].path(), "cause", cause)
	s.add(b)
}

func (s *spool) add(b *batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = append(s.batches, b)
	s.adoptions.Add(1)
	for _, e := range b.Entries {
		s.entries.Add(1)
		s.bytes.Add(e.memory())
	}
	s.delaying, s.deadline = true, time.Time{}
	s.changedLocked()
	chans.Wake(s.sendSoon)
}

func (s *spool) removeLocked(b *batch, e *entry) {
	b.Entries = slices.DeleteFunc(b.Entries, func(o *entry) bool { return o == e })
	s.batches = slices.DeleteFunc(s.batches, func(o *batch) bool { return len(o.Entries) == 0 })
	s.entries.Add(-1)
	s.bytes.Add(-e.memory())
	s.changedLocked()
}

func (s *spool) changedLocked() {
	s.version++
	s.progress.Notify()
	chans.Wake(s.saveSoon)
}

// Pending implements remote.Spool.
func (s *spool) Pending() bool { return s.entries.Load() > 0 }

// Covers implements remote.Spool. While the server refuses earlier changes, it would probably refuse new ones too.
func (s *spool) Covers() bool { return !s.volatile && s.diskUsable.Load() && !s.Pending() }

// Delays implements remote.Spool. Without the delay, programs would miss the files that they have created.
func (s *spool) Delays() <-chan struct{} {
	if !s.Pending() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.delaying || len(s.batches) == 0 {
		return nil
	}
	if s.deadline.IsZero() {
		s.deadline = time.Now().Add(hardDelay)
		if s.soft {
			s.deadline = time.Now().Add(softDelay)
		}
		chans.Wake(s.sendSoon) // the caller has a connection
	}
	if time.Now().After(s.deadline) {
		return nil
	}
	return s.progress.Next()
}

// Deliver implements remote.Spool. It has a failed delivery tried again, and fails if that does.
// Every use of a file's content calls it first: a read would miss the writes, and the replay would follow a newer one.
func (s *spool) Deliver(ctx context.Context, ino fsapi.Ino) error {
	for retry := true; s.Pending(); retry = false {
		progress, err := s.outstanding(ino, retry)
		if progress == nil {
			return err
		}
		if err := s.session.Presence.Wait(ctx, progress); err != nil {
			return err
		}
	}
	return nil
}

// outstanding returns a channel while an entry that concerns ino awaits an attempt, and then the error of one that failed.
func (s *spool) outstanding(ino fsapi.Ino, retry bool) (progress <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var failed error
	for _, b := range s.batches {
		for _, e := range b.Entries {
			switch {
			case !e.concerns(ino):
			case retry:
				e.tried, progress = false, s.progress.Next()
				chans.Wake(s.sendSoon)
			case !e.tried:
				return s.progress.Next(), nil
			default:
				failed = e.err
			}
		}
	}
	if failed != nil {
		kind := fsapi.KindOf(failed)
		if kind != fsapi.Quota && kind != fsapi.NoSpace { // others would seem to be about the present call
			kind = fsapi.TimedOut
		}
		return nil, fsapi.Errorf(kind, "earlier changes are only on this computer so far: %s", failed.Error())
	}
	return progress, nil
}

// noteUnlinked follows a program's removal of a file's last name. Its undelivered writes must not bring it back.
func (s *spool) noteUnlinked(a *fsapi.Attr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		for _, e := range b.Entries {
			if e.Ino == a.Ino && e.Btime.Equal(a.Btime) && !e.renames() {
				e.unlinked = true
				chans.Wake(s.sendSoon)
			}
		}
	}
}

// checkLimit fails if the spool is full and cannot be delivered.
func (s *spool) checkLimit(ctx context.Context) error {
	if s.bytes.Load() < maxAdopted {
		return nil
	}
	return s.Deliver(ctx, 0)
}

// status returns the spool's part of a Status.
func (s *spool) status() (st api.OfflineStatus) {
	if s.dir != "" {
		st = s.dir.lossStatus()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dir == "" {
		st.LostFiles = slices.Clone(s.lost)
	}
	countUnsent(&st, append(slices.Clone(s.batches), &s.mirror))
	st.Conflicts = slices.Clone(s.conflicts)
	if s.diskErr != nil && st.UnsentFiles > 0 {
		st.DiskError = s.diskErr.Error()
	}
	return st
}

func countUnsent(st *api.OfflineStatus, batches []*batch) {
	for _, b := range batches {
		for _, e := range b.Entries {
			st.UnsentFiles++
			st.UnsentBytes += e.bytes()
			st.UnsentPaths = addNamed(st.UnsentPaths, e.path())
			if e.err != nil {
				st.UnsentError = e.err.Error()
			}
		}
	}
}

// lossError returns fsapi.Lost if this mount has lost changes, unless the user has deleted the reports since.
func (s *spool) lossError() error {
	st := s.status()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lost) == 0 || len(st.Lost)+len(st.LostFiles)+len(st.Refused) == 0 {
		return nil
	}
	where := "the log"
	if s.dir != "" {
		where = string(s.dir)
	}
	return fsapi.Errorf(fsapi.Lost, "changes of %s could not be applied: see %s", someOf(s.lost), where)
}

// someOf names files in a message.
func someOf(paths []string) string {
	const most = 10
	if len(paths) > most {
		return fmt.Sprintf("%q and more files", paths[:most])
	}
	return fmt.Sprintf("%q", paths)
}
