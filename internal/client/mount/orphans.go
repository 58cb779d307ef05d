package mount

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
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

// orphanSender delivers the spools of ended mounts, each through a session of its own. Only one goroutine may call
// deliverAll at a time.
type orphanSender struct {
	places  Places
	session remote.Options // of a hard session, without the callbacks of a mount
	log     *slog.Logger
	retryAt map[spool]time.Time
	logged  map[spool]string // the last message about each

	mu        sync.Mutex
	conflicts []string // guarded by mu
}

// deliverAll delivers the orphans that belong to id, removes empty ones of any identity, and logs the others.
func (o *orphanSender) deliverAll(ctx context.Context, id identity) {
	for _, s := range o.places.spools() {
		// Another user's files must not be written with this mount's rights.
		if time.Now().Before(o.retryAt[s]) || !s.isOrphan() || isForeign(s.file(recordSuffix)) {
			continue
		}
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
