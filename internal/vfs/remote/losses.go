package remote

import (
	"cmp"
	"context"
	"maps"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Losses is the record of acknowledged changes that have not reached their files and never will. It decides which
// calls fail for that (D6, D33). Safe for concurrent use; mu is a leaf.
type Losses struct {
	fs *FS

	mu         sync.Mutex
	unsynced   map[fsapi.Ino]error // fails the next fsync of a file or directory; guarded by mu
	damaged    map[fsapi.Ino]Loss  // files that lack writes; guarded by mu
	awaited    map[fsapi.Ino]error // see Await; guarded by mu
	gaps       map[fsapi.Ino]*gap  // see SetGap; guarded by mu
	unreported error               // fails the next Syncfs or Close; guarded by mu
}

// Loss is what one file or directory has lost.
type Loss struct {
	Ino     fsapi.Ino
	Err     error // of kind fsapi.Lost
	Content bool  // the file lacks writes, so it must not take the place of another (D2)
	// Lasting keeps such a file from getting a new name until it is rewritten, and not just once. It is not for the
	// session of a door, whose NFS clients repair the file by sending their writes again.
	Lasting bool
	// Kept says that the changes are elsewhere, in a conflict copy or at the client of a door. Syncfs and Close then succeed.
	Kept bool
}

// maxLosses bounds the inodes on record. Beyond it older losses are reported by open handles, Syncfs and Close only.
const maxLosses = 1 << 16

// Record adds a loss. Each open handle of the file reports it once, and so does the next fsync by any handle.
func (r *Losses) Record(l Loss) {
	hasWriter := false
	for _, f := range r.fs.handlesOf(l.Ino) {
		f.unreported.Store(&l.Err)
		hasWriter = hasWriter || f.flags&vfs.OpenWrite != 0
	}
	if hasWriter && l.Kept && !r.fs.Unsaved.spooled() { // the door tells that client, which may write again at another node
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unsynced == nil || max(len(r.unsynced), len(r.damaged)) >= maxLosses {
		r.unsynced, r.damaged = map[fsapi.Ino]error{}, map[fsapi.Ino]Loss{}
	}
	r.unsynced[l.Ino] = l.Err
	if l.Content {
		r.damaged[l.Ino] = l
	}
	if !l.Kept {
		r.unreported = l.Err
	}
}

// Await makes each fsync and new name of a file fail with err, because the spool of an earlier mount has writes that
// the file lacks. A nil err ends that, and so does emptying the file.
func (r *Losses) Await(ino fsapi.Ino, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.awaited, ino)
		return
	}
	if r.awaited == nil {
		r.awaited = map[fsapi.Ino]error{}
	}
	r.awaited[ino] = err
}

// gap is a loss that writing again can repair.
type gap struct {
	err      error
	reported bool // by an fsync
}

// SetGap makes the next fsync of a file, and each new name, fail with err. A nil err ends that, and leaves the file's other
// losses on record.
func (r *Losses) SetGap(ino fsapi.Ino, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		delete(r.gaps, ino)
		return
	}
	if r.gaps == nil {
		r.gaps = map[fsapi.Ino]*gap{}
	}
	r.gaps[ino] = &gap{err: err}
}

// Adopt records the damaged files of another session of the volume, which has reported them to its own caller.
func (r *Losses) Adopt(other *Losses) {
	other.mu.Lock()
	damaged := maps.Clone(other.damaged)
	other.mu.Unlock()
	for _, l := range damaged {
		l.Kept = true
		r.Record(l)
	}
}

// FailHandles makes every later use of the open handles of a file fail with err.
func (r *Losses) FailHandles(ino fsapi.Ino, err error) {
	for _, f := range r.fs.handlesOf(ino) {
		f.fatalErr.CompareAndSwap(nil, &err)
	}
}

// takeForSync returns and clears the loss that an fsync of ino must report.
func (r *Losses) takeForSync(ino fsapi.Ino) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := cmp.Or(r.unsynced[ino], r.awaited[ino])
	delete(r.unsynced, ino)
	if g := r.gaps[ino]; g != nil && !g.reported {
		err, g.reported = cmp.Or(err, g.err), true
	}
	if !r.fs.Unsaved.spooled() { // see Loss.Lasting
		delete(r.damaged, ino)
	}
	return err
}

func (r *Losses) takeForSyncfs() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.unreported
	r.unreported = nil
	return err
}

// takeForNewName returns the loss for which a file must not get a new name.
func (r *Losses) takeForNewName(ino fsapi.Ino) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := r.gaps[ino]; g != nil {
		return g.err
	}
	d := r.damaged[ino]
	if !d.Lasting {
		delete(r.damaged, ino)
	}
	return cmp.Or(d.Err, r.awaited[ino])
}

func (r *Losses) anyDamaged() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.damaged)+len(r.awaited)+len(r.gaps) > 0
}

// emptied follows a truncation to 0 bytes, after which the lost writes would be gone anyway.
func (r *Losses) emptied(ino fsapi.Ino) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unsynced, ino)
	delete(r.damaged, ino)
	delete(r.awaited, ino)
}

// checkWhole fails if a file that is about to get a new name lacks acknowledged writes (D2).
func (fs *FS) checkWhole(ctx context.Context, ino fsapi.Ino) error {
	if err := fs.Unsaved.deliver(ctx, ino); err != nil {
		return err
	}
	err := fs.Losses.takeForNewName(ino)
	if err != nil && fs.Unsaved.spooled() {
		return finalError{err}
	}
	return err
}

// finalError is a loss that the program must hear of. Other errors of kind fsapi.Lost make an NFS door have the call
// repeated, which would hide a loss that is reported once, and never end for a lasting one.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Final marks the error for the door.
func (finalError) Final() {}
