package backup

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// OpenPlace opens a backup place: a directory or bucket that holds only copies of the metadata. It gets the
// timeouts of a drive of its kind. A data drive is refused. With an owner, the place must belong to it, and is
// created if missing; without one it is only read.
func OpenPlace(ctx context.Context, n *datadir.Node, where string, owner *identity.Owner) (drive.Drive, error) {
	rec := meta.DriveRecord{Kind: drives.KindDir}
	open := openBackupDir
	if drives.IsURL(where) {
		rec.Kind = drives.KindBucket
		open = openBackupBucket
	} else if !filepath.IsAbs(where) {
		return nil, fsapi.Errorf(fsapi.Invalid, "backup place %q is neither an absolute path nor the URL of a bucket", where)
	}
	d, err := open(ctx, n, where, owner)
	if errors.Is(err, fsapi.CodeOtherStore) { // after a reinstall, these may be the only copy of the old store's metadata
		err = fsapi.Errorf(fsapi.KindOf(err), "%w. If you still need the other store's files, keep these backups: %s restores it, "+
			"with its password in --password-file and an empty directory as --data", err, shell.Inline("strake meta restore --from %s", where))
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "open %s for metadata backups: %w", where, err)
	}
	return At(watch.New(d, drives.WatchOptions(rec, nil)), where), nil
}

// refuseForeign returns the hook that keeps a store from claiming a place which has lost its owner record, but has the
// backups of another store (D32).
func refuseForeign(n *datadir.Node, where string, openReadOnly func(context.Context) (drive.Drive, error)) identity.ClaimHook {
	return func(ctx context.Context, _ identity.Owner) error {
		d, err := openReadOnly(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = d.Close() }() // nothing was written
		foreign, err := checkpoint.IsForeign(ctx, d, n.Keys.StoreKey())
		if err != nil || !foreign {
			return err
		}
		return fsapi.Codef(fsapi.Busy, fsapi.CodeOtherStore, "%s has backups that the keys of this store do not open: give another directory, bucket or prefix", where)
	}
}

func openBackupDir(ctx context.Context, n *datadir.Node, where string, owner *identity.Owner) (drive.Drive, error) {
	fs := n.FS
	if _, err := dir.ReadIdentity(fs, where); owner != nil && errors.Is(err, fsapi.NotExist) {
		if err := dir.InitProven(ctx, fs, where, identity.Identity{ID: drives.NewID(), Created: owner.Since, Role: identity.Backup}); err != nil {
			return nil, err
		}
	}
	claiming := refuseForeign(n, where, func(context.Context) (drive.Drive, error) {
		return dir.Open(dir.Options{FS: fs, Path: where, Name: where, Role: identity.Backup, ReadOnly: true})
	})
	d, err := dir.Open(dir.Options{FS: fs, Path: where, Name: where, Disk: device.Of(where).Disk, Role: identity.Backup, Owner: owner, Claiming: claiming})
	if err != nil {
		return nil, err
	}
	return d, nil
}

func openBackupBucket(ctx context.Context, n *datadir.Node, where string, owner *identity.Owner) (_ drive.Drive, err error) {
	store, err := n.Machine.OpenBucket(ctx, where, url.Secrets{}, provider.Options{Counts: n.Meter.Counts(where)})
	if err != nil {
		return nil, err
	}
	claiming := refuseForeign(n, where, func(ctx context.Context) (drive.Drive, error) { return openBackupBucket(ctx, n, where, nil) })
	d, err := openBackupStore(ctx, store, where, owner, claiming)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return d, nil
}

func openBackupStore(ctx context.Context, store object.Store, where string, owner *identity.Owner, claiming identity.ClaimHook) (*bucket.Drive, error) {
	if _, err := bucket.ReadIdentity(ctx, store); owner != nil && errors.Is(err, fsapi.NotExist) {
		if err := bucket.Init(ctx, store, identity.Identity{ID: drives.NewID(), Created: owner.Since, Role: identity.Backup}); err != nil {
			// A requested backup can make the place at the same moment as a starting server. Open checks whose it is.
			if _, absent := bucket.ReadIdentity(ctx, store); absent != nil {
				return nil, err
			}
		}
	}
	return bucket.Open(ctx, bucket.Options{
		Store: store, Name: where, Disk: drives.PlaceOf(&meta.DriveRecord{Kind: drives.KindBucket, Where: where}).Disk,
		Role: identity.Backup, Owner: owner, Claiming: claiming,
	})
}

// all returns the open places.
func (b *Manager) all() []drive.Drive {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Values(b.open))
}

// Bounds of the exponential backoff between attempts to open a place.
const (
	minBackoff = 5 * time.Second
	maxBackoff = 5 * time.Minute
)

// KeepOpen keeps a configured place open and claimed until ctx ends, and retries while it cannot. If opening hangs, its
// goroutine is abandoned, and closes the place should it open after ClosePlaces.
func (b *Manager) KeepOpen(ctx context.Context, where string) error {
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		var claim *drives.BackupClaim
		done := make(chan error, 1)
		go func() {
			var err error
			claim, err = b.start(ctx, where)
			done <- err
		}()
		select {
		case err := <-done:
			switch {
			case err == nil:
				if lost := claim.Hold(ctx, b.Find(where, 0)); !lost {
					return nil
				}
				b.drop(where)
			case errors.Is(err, fsapi.Closed) || ctx.Err() != nil:
				return nil
			case b.failed(where, err):
				b.o.Node.Log.Error("cannot open a metadata backup place", "place", where, "err", err)
			}
		case <-ctx.Done():
			return nil
		}
		if clock.Sleep(ctx, b.o.Node.Clock, pause) != nil {
			return nil
		}
	}
}

// drop closes a place that another copy of the store has taken.
func (b *Manager) drop(where string) {
	b.mu.Lock()
	d := b.open[where]
	delete(b.open, where)
	b.mu.Unlock()
	b.o.Node.Log.Warn("another copy of this store has taken a metadata backup place", "place", where)
	_ = d.Close() // nothing more may be written
}

// claim opens a place for writing, unless another copy of the store uses it. See drives.Guard.ClaimBackupPlace.
func (b *Manager) claim(ctx context.Context, where string, onRequest bool) (drive.Drive, *drives.BackupClaim, error) {
	claim, err := b.o.Drives.Guard.ClaimBackupPlace(ctx, where, onRequest)
	if err != nil {
		return nil, nil, fsapi.Errorf(fsapi.KindOf(err), "open %s for metadata backups: %w", where, err)
	}
	d, err := OpenPlace(ctx, b.o.Node, where, b.o.Node.Owner())
	return d, claim, err
}

// failed records why a place is not open, and reports whether the reason is new.
func (b *Manager) failed(where string, err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	was := b.errs[where]
	b.errs[where] = err
	return was == nil || was.Error() != err.Error()
}

func (b *Manager) start(ctx context.Context, where string) (*drives.BackupClaim, error) {
	d, claim, err := b.claim(ctx, where, false)
	if err != nil {
		return nil, err
	}
	if drives.IsURL(where) { // a bucket has no lock that keeps the shipper of Take apart from the running one
		select {
		case b.taking <- struct{}{}:
			defer func() { <-b.taking }()
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), d.Close())
		}
	}
	if err := claim.Begin(ctx, d); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return nil, errors.Join(fsapi.Errorf(fsapi.Closed, "%s: the store is closed", where), d.Close())
	}
	b.open[where] = d
	delete(b.errs, where)
	return claim, nil
}

// ClosePlaces closes the backup places, and keeps others from opening.
func (b *Manager) ClosePlaces() error {
	b.mu.Lock()
	b.ended = true
	b.mu.Unlock()
	return b.o.Drives.Closing.CloseAll(b.all())
}

// Find returns the open place with a location or an ID, or nil.
func (b *Manager) Find(where string, id fsapi.DriveID) drive.Drive {
	b.mu.Lock()
	defer b.mu.Unlock()
	for at, d := range b.open {
		if at == where || d.Info().ID == id {
			return d
		}
	}
	return nil
}

// Problems reports backup places that are not open, and places and drives that are behind.
func (b *Manager) Problems(st checkpoint.Status) (list []problem.Problem) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, where := range slices.Sorted(maps.Keys(b.errs)) {
		advice := "Check that the place exists and is writable. %s tries it now."
		if errors.Is(b.errs[where], fsapi.CodeTakenByClone) {
			advice = "Once the other copy is gone for good, run %s."
		}
		list = append(list, problem.New("backup_away", problem.Warning, where, "metadata backup: %v", b.errs[where]).
			WithText("The metadata is not backed up to %s: %v", where, b.errs[where]).
			WithAdvice(advice, shell.Inline("strake meta backup --to %s", where)))
	}
	for _, d := range st.Drives {
		_, ours := b.open[d.Name]
		switch {
		case d.Lag > 0 && (d.Err == nil || fsapi.KindOf(d.Err) == fsapi.TimedOut):
			list = append(list, slowCopy(d.Name, d.Lag, ours))
		case d.Err == nil:
		case ours:
			list = append(list, problem.New("backup_behind", problem.Warning, d.Name, "metadata backup to %s is behind: %v", d.Name, d.Err).
				WithAdvice("Check that the place exists and is writable. %s tries it now.", shell.Inline("strake meta backup --to %s", d.Name)))
		case wasAnswered(d.Err):
			list = append(list, driveBehind(d.Name, d.Err))
		}
	}
	return list
}

// slowCopy is the problem of a drive or backup place that takes the metadata more slowly than it changes.
func slowCopy(name string, lag time.Duration, place bool) problem.Problem {
	kind := "drive_metadata_behind"
	if place {
		kind = "backup_behind"
	}
	return problem.New(kind, problem.Warning, name, "the copy of the metadata on %s is %v behind: a recovery from it alone would lack the changes since", name, lag.Round(time.Second)).
		WithAdvice("Its connection may be down or slow. It catches up by itself; if this lasts, check the connection and its rate limit.")
}

// driveBehind is the problem of a reachable drive that does not accept the metadata.
func driveBehind(name string, err error) problem.Problem {
	why, todo := watch.Cause(err).Error(), "Strake tries again by itself. If this lasts, the drive may be failing: "+shell.Inline("strake drive show %s", name)+" says more."
	switch fsapi.KindOf(err) {
	case fsapi.NoSpace:
		why, todo = "it is full", "Make room on its disk. 'strake drive list' shows how much is left. "+
			"After a rollback or recovery, 'strake quarantine release' frees the earlier metadata."
	case fsapi.Unauthorized, fsapi.Access: // only buckets answer so, and waiting does not help
		todo = "The bucket refuses its key. Check the key and its permissions at the provider, or give Strake a new one with " +
			shell.Inline("strake drive set %s --access-key ID", name) + "."
	}
	return problem.New("drive_metadata_behind", problem.Warning, name, "drive %s lacks the newest copy of the metadata: %s", name, why).WithAdvice("%s", todo)
}

// EachBehind reports whether Problems already explains, for every place, why it lacks the metadata.
func EachBehind(st checkpoint.Status) bool {
	return len(st.Drives) > 0 && !slices.ContainsFunc(st.Drives, func(d checkpoint.DriveStatus) bool { return d.Err == nil || !wasAnswered(d.Err) })
}

// wasAnswered reports whether err is a drive's answer. A drive that gives none is reported as unreachable elsewhere. One
// that fails only the metadata's writes, even with "try later", stays online, so nothing else would report it.
func wasAnswered(err error) bool {
	return !slices.Contains([]fsapi.Kind{fsapi.NoDevice, fsapi.TimedOut, fsapi.Closed, fsapi.Interrupted}, fsapi.KindOf(err))
}

// At returns d reporting where as its location: the text that the user gave, and that its record will have.
func At(d drive.Drive, where string) drive.Drive { return &placed{d, where} }

type placed struct {
	drive.Drive
	where string
}

// Info implements drive.Drive.
func (p *placed) Info() drive.Info {
	i := p.Drive.Info()
	i.Where = p.where
	return i
}
