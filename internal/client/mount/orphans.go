package mount

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

const (
	// orphanWait is how long a new mount waits for the delivery of orphans, so that programs find their files. It is less
	// than systemd and the container engines allow a mount.
	orphanWait = 45 * time.Second
	// orphanScan is the time between searches for the spools of mounts that have ended meanwhile.
	orphanScan = 5 * time.Second
	// orphanRetry is the pause after a delivery has failed, for example because the server is full.
	orphanRetry = time.Minute
)

// orphanSender delivers the spools of ended mounts, each through a session of its own. Safe for concurrent use.
type orphanSender struct {
	places  Places
	session remote.Options // of a hard session, without the callbacks of a mount
	losses  *remote.Losses // of the mount's own session
	log     *slog.Logger

	// Only deliverAll uses these.
	retryAt map[spool]time.Time
	logged  map[spool]string // the last message about each

	mu        sync.Mutex
	adopted   map[spool]adoption // guarded by mu
	conflicts []string           // guarded by mu
}

// adoption is an orphan that this mount answers for, until it is delivered and the user has dealt with any loss.
type adoption struct {
	id      identity
	awaited []fsapi.Ino // the files that lack its writes
}

func newOrphanSender(places Places, session remote.Options) *orphanSender {
	return &orphanSender{
		places: places, session: session, log: session.Log,
		retryAt: map[spool]time.Time{}, logged: map[spool]string{}, adopted: map[spool]adoption{},
	}
}

// adopt makes the mount answer for an orphan of id that has unsent changes.
func (o *orphanSender) adopt(s spool, id identity) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.adopted[s]; known {
		return
	}
	if rec, err := s.record(); err != nil || rec.Identity != id || !hasUnsent(new(s.status())) {
		return
	}
	a := adoption{id: id, awaited: s.dir().UnsentInodes()}
	o.adopted[s] = a
	for _, ino := range a.awaited {
		o.losses.Await(ino, fsapi.Errorf(fsapi.Lost, "earlier writes to this file are still in %s", s))
	}
}

// review updates the adoptions from the disk, since another process may deliver an orphan too. It returns fsapi.Lost
// if any remains.
func (o *orphanSender) review() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	var errs []error
	var before []fsapi.Ino
	unsent := map[fsapi.Ino]bool{}
	for s, a := range o.adopted {
		before = append(before, a.awaited...)
		a.awaited = s.dir().UnsentInodes()
		for _, ino := range a.awaited {
			unsent[ino] = true
		}
		st := s.status()
		if !hasUnsent(&st) && len(st.Refused)+len(st.LostFiles) == 0 {
			delete(o.adopted, s)
			continue
		}
		o.adopted[s] = a
		errs = append(errs, fsapi.Errorf(fsapi.Lost, "an earlier mount of the volume has not saved everything: %s", describe(s, &st)))
	}
	for _, ino := range before {
		if !unsent[ino] {
			o.losses.Await(ino, nil)
		}
	}
	return errors.Join(errs...)
}

// flush tries once to deliver the adopted orphans. It returns fsapi.Lost if the server still lacks any of their changes.
func (o *orphanSender) flush(ctx context.Context) error {
	o.mu.Lock()
	adopted := maps.Clone(o.adopted)
	o.mu.Unlock()
	for _, s := range slices.SortedFunc(maps.Keys(adopted), compareAge) {
		if ctx.Err() == nil {
			_ = o.handle(ctx, s, adopted[s].id) // the disk shows the outcome
		}
	}
	return o.review()
}

// deliverAll delivers the orphans that belong to id, removes empty ones of any identity, and logs the others. Calls must
// not overlap.
func (o *orphanSender) deliverAll(ctx context.Context, id identity) {
	defer func() { _ = o.review() }() // the loop logs what remains
	due := slices.DeleteFunc(o.places.spools(), func(s spool) bool {
		// Another user's files must not be written with this mount's rights.
		return time.Now().Before(o.retryAt[s]) || !s.isOrphan() || isForeign(s.file(recordSuffix))
	})
	for _, s := range due { // all of them first, since ctx may end during a delivery
		o.adopt(s, id)
	}
	for _, s := range due {
		err := o.handle(ctx, s, id)
		if ctx.Err() != nil {
			return
		}
		st := s.status()
		left := describe(s, &st)
		if left == "" {
			delete(o.retryAt, s)
			delete(o.logged, s)
			continue
		}
		o.retryAt[s] = time.Now().Add(orphanRetry)
		if err != nil {
			left += " (" + err.Error() + ")"
		}
		if left != o.logged[s] {
			o.logged[s] = left
			o.log.Warn("an earlier mount has not saved everything: 'strake spool' says what to do", "left", left)
		}
	}
}

// errOtherIdentity is the reason for which a mount leaves an orphan alone.
var errOtherIdentity = errors.New("they are for another store, volume or user")

// handle delivers one orphan if it belongs to id, and removes it if it is then empty.
func (o *orphanSender) handle(ctx context.Context, s spool, id identity) error {
	rec, err := s.record()
	if err != nil {
		return err
	}
	if st := s.status(); hasUnsent(&st) && rec.Identity != id {
		return errOtherIdentity
	}
	claim, err := s.claim(ctx)
	if err != nil {
		return err
	}
	defer claim.Close()
	if !osfs.MayExist(osfs.OS{}, string(s)) {
		rec.KeyFile = "" // the user may have moved the directory, which is useless without its key
	}
	if st := s.status(); hasUnsent(&st) && rec.Identity == id { // another mount may have sent it meanwhile
		o.log.Info("sending the files that an earlier mount has left", "mount", rec.Dir, "files", st.UnsentPaths)
		if err := o.deliver(ctx, &rec); err != nil {
			return err
		}
	}
	s.removeIfEmpty(&rec)
	return nil
}

func (o *orphanSender) deliver(ctx context.Context, rec *record) error {
	session := o.session
	session.Dir, session.LocalUser = string(rec.Spool), rec.LocalUser
	session.Dial = func(ctx context.Context) (net.Conn, error) {
		conn, err := o.session.Dial(ctx)
		if store := client.StoreOf(conn); store != "" && store != rec.Identity.Store {
			_ = conn.Close()
			return nil, fsapi.Errorf(fsapi.NoDevice, "the server now has another store")
		}
		return conn, err
	}
	if err := checkVolume(ctx, session, rec.Identity.Volume); err != nil {
		return err
	}
	fs, err := openFS(ctx, rec, session)
	if err != nil {
		return err
	}
	commitErr := fs.Commit(ctx)
	closing, cancel := context.WithTimeout(ctx, forceWait) // the spool keeps what Commit could not send
	defer cancel()
	closeErr := fs.Close(closing)
	o.noteConflicts(fs)
	o.losses.Adopt(&fs.Session().Losses)
	if commitErr != nil {
		return commitErr
	}
	return closeErr
}

// checkVolume fails unless a new session gets the volume want. Its name may have passed to another volume since the
// mount began.
func checkVolume(ctx context.Context, o remote.Options, want int64) error {
	session, err := remote.Open(ctx, o)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // it has changed nothing
	got, err := volumeIdentity(ctx, session)
	if err == nil && got != want {
		return errOtherIdentity
	}
	return err
}

func (o *orphanSender) noteConflicts(fs *offline.FS) {
	made := fs.Status().Conflicts
	o.mu.Lock()
	defer o.mu.Unlock()
	o.conflicts = append(o.conflicts, made...)
}

// conflictCopies returns the paths of the conflict copies that the deliveries have made.
func (o *orphanSender) conflictCopies() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.conflicts)
}
