package offline

import (
	"reflect"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const (
	// mirrorAge is how long a connected mount keeps a change only in memory (D33). A healthy server has made it durable by
	// then, so that the local disk is not written.
	mirrorAge = 2 * time.Second
	// savePoll is the pause between saves while anything is unsaved.
	savePoll = 250 * time.Millisecond
	// storeInterval is the pause after the local disk has failed.
	storeInterval = 3 * time.Second
	// minFree is the free space in bytes below which the disk is not relied on: two replay buffers, and maxGarbage.
	minFree = 320 << 20
)

var errNoDisk = fsapi.Errorf(fsapi.Lost, "this mount has no directory for unsent files")

// save brings the journal up to date, unless the disk has failed within pause. complete reports that the session has no
// younger changes. The error is of kind fsapi.Lost.
func (s *spool) save(pause time.Duration) (complete bool, err error) {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.closed {
		return false, nil
	}
	state := s.snapshot()
	switch {
	case s.dir == "" && !state.empty:
		err = errNoDisk
	case s.dir == "" || state.version == s.saved:
	case time.Since(s.failedAt) < pause && !state.empty:
		return state.complete, fsapi.Errorf(fsapi.Lost, "this computer's disk has just failed")
	default:
		if err = s.journal.save(state.batches); err != nil {
			s.failedAt = time.Now()
			err = fsapi.Wrap(fsapi.Lost, err, "keep unsent files on this computer's disk")
		}
	}
	s.checkDisk()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.diskErr == nil && s.dir != "" {
		s.log.Error("unsent files are only in memory", "err", err)
	}
	s.diskErr = err
	if err == nil && s.saved != state.version {
		s.saved = state.version
		clear(s.journaled)
		s.noteJournaledLocked(state.batches)
	}
	return state.complete, err
}

func (s *spool) closeJournal() {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.closed = true
}

// spoolState is the content of the spool at one instant.
type spoolState struct {
	version         uint64
	batches         []*batch // copies; nil if the journal has this version
	empty, complete bool
}

// snapshot updates the mirror. REQUIRES s.saving.
func (s *spool) snapshot() spoolState {
	for {
		age := mirrorAge
		if !s.session.Presence.Connected() {
			age = 0
		}
		adoptions := s.adoptions.Load()
		unsaved, complete := s.session.Unsaved.List(age)
		mirrored := s.describe(unsaved)
		s.mu.Lock()
		if s.adoptions.Load() == adoptions { // else some changes would be stored twice
			defer s.mu.Unlock()
			return s.snapshotLocked(mirrored, complete)
		}
		s.mu.Unlock()
	}
}

func (s *spool) snapshotLocked(mirrored []*entry, complete bool) spoolState {
	if !reflect.DeepEqual(mirrored, s.mirror.Entries) { // it does not read the bytes of identical slices
		s.mirror = batch{At: time.Now(), Entries: mirrored}
		s.version++
	}
	state := spoolState{version: s.version, empty: len(s.batches)+len(mirrored) == 0, complete: complete}
	if s.version == s.saved {
		return state
	}
	for _, b := range append(slices.Clone(s.batches), &s.mirror) {
		copied := &batch{At: b.At}
		for _, e := range b.Entries {
			copied.Entries = append(copied.Entries, new(*e))
		}
		if len(copied.Entries) > 0 {
			state.batches = append(state.batches, copied)
		}
	}
	s.noteJournaledLocked(state.batches)
	return state
}

// checkDisk decides whether closed files may rely on the disk. REQUIRES s.saving.
func (s *spool) checkDisk() {
	if s.dir == "" {
		return
	}
	if !s.failedAt.IsZero() && time.Since(s.failedAt) >= storeInterval {
		s.failedAt = time.Time{}
		if s.journal.probe() != nil {
			s.failedAt = time.Now()
		}
	}
	space, err := osfs.OS{}.StatFS(string(s.dir))
	usable := s.failedAt.IsZero() && err == nil && space.Avail >= minFree
	if s.diskUsable.Swap(usable) && !usable {
		s.log.Warn("the disk for unsent files is nearly full or has failed: closing a file now waits for the server", "dir", string(s.dir))
	}
}

// journals reports whether the journal may have changes of ino, or of any inode if it is 0.
func (s *spool) journals(ino fsapi.Ino) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.journaled[ino] || ino == 0 && len(s.journaled) > 0
}

// noteJournaledLocked adds to spool.journaled.
func (s *spool) noteJournaledLocked(batches []*batch) {
	for _, b := range batches {
		for _, e := range b.Entries {
			s.journaled[e.Ino] = true
		}
	}
}

// load takes over what earlier mounts have left. It is called before the spool is shared.
func (s *spool) load() error {
	batches, err := s.journal.load(true)
	if err != nil {
		return err
	}
	for _, b := range batches {
		if len(b.Entries) > 0 {
			s.add(b)
		}
	}
	s.noteJournaledLocked(batches)
	s.version++ // the first save removes what a crash has left
	if err := s.journal.prepare(); err != nil {
		s.log.Warn("unsent files cannot be kept on this computer's disk", "err", err)
		s.failedAt = time.Now()
	}
	s.diskUsable.Store(true) // so that checkDisk logs if it is not
	s.checkDisk()
	return nil
}
