package samba

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
)

// Intervals of Follow.
const (
	pollInterval = time.Second
	// checkEvery is how often the accounts are reconciled even if the user list has not changed.
	checkEvery = time.Minute
	retryAfter = 10 * time.Second
	// saveTimeout is how long the mount of a user who has lost access may try to save.
	saveTimeout = 5 * time.Second
)

// Mount describes one mount for Options.Mount to serve.
type Mount struct {
	User     api.SambaUser
	Backups  bool // mount the user's Time Machine volume
	Dir      string
	Uid, Gid uint32 // of the only account that may enter it
	// Ready must be called once the volume is mounted.
	Ready func()
	// Revoked must be called if the server revokes the mount. Polling alone would miss a user who is disabled and
	// enabled again between two polls.
	Revoked func()
	// GiveUp receives a value when the unmount should stop waiting for the server, and drop unsaved writes.
	GiveUp <-chan struct{}
}

// Options of Follow. All but TimeMachine are required.
type Options struct {
	// TimeMachine gives each user a second mount, for backups.
	TimeMachine bool

	Users func(context.Context) ([]api.SambaUser, error)
	// Mount serves a mount until ctx ends, and returns when everything is saved.
	Mount func(ctx context.Context, m Mount) error
	// Events passes fn the changes that a user can see, with their paths, until ctx ends or it fails.
	Events func(ctx context.Context, u api.SambaUser, fn func(*api.Event)) error
	// Ready is called once, after the first attempt to reconcile the accounts.
	Ready func()
	// GiveUp receives a value when a stopping Follow should return without waiting for unsaved writes.
	GiveUp <-chan struct{}
	Log    *slog.Logger
}

// follower is the state of Follow. One goroutine uses it.
type follower struct {
	Samba
	o      Options
	mounts map[mountPoint]*activeMount
	people []Person // as last logged
}

// activeMount tracks a running call of Options.Mount.
type activeMount struct {
	uid     uint32
	revoked atomic.Bool
	cancel  context.CancelFunc
	giveUp  chan struct{}
	done    chan struct{}
	err     error // valid once done is closed
}

// abandon makes the unmount drop unsaved writes instead of waiting for the server.
func (m *activeMount) abandon() { chans.Wake(m.giveUp) }

// unmount stops a mount. It waits up to saveTimeout for unsaved writes, and not at all if the mount was revoked.
func (f *follower) unmount(p mountPoint) {
	if m := f.mounts[p]; m != nil {
		m.cancel()
		timer := time.AfterFunc(saveTimeout, m.abandon)
		defer timer.Stop()
		if m.revoked.Load() {
			m.abandon()
		}
		<-m.done
		delete(f.mounts, p)
	}
}

// Follow polls the server's users and reconciles Samba's accounts and mounts with them until ctx ends. It changes
// nothing while the server is unreachable. It returns fsapi.Busy if another process is already running Follow.
func (s Samba) Follow(ctx context.Context, o Options) error {
	lock, err := lockMounts()
	if err != nil {
		return err
	}
	defer lock.Close()
	f := &follower{Samba: s, o: o, mounts: map[mountPoint]*activeMount{}}
	var known []api.SambaUser
	var due time.Time
	ready, lastWarning := sync.OnceFunc(o.Ready), ""
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, clock.Real, pollInterval) {
		users, err := o.Users(ctx)
		if err == nil && !f.reap(ctx) && slices.Equal(users, known) && time.Now().Before(due) {
			continue
		}
		if err == nil {
			err = f.reconcile(ctx, users)
			known, due = users, time.Now().Add(checkEvery)
		}
		if err == nil {
			lastWarning = ""
		} else if due = time.Now().Add(retryAfter); err.Error() != lastWarning && ctx.Err() == nil {
			lastWarning = err.Error()
			o.Log.Warn("cannot bring Samba in step with the users; retrying", "err", err)
		}
		ready()
	}
	return f.close(context.WithoutCancel(ctx))
}

// reap removes the mounts that have ended or were revoked, and reports whether there were any.
func (f *follower) reap(ctx context.Context) (some bool) {
	for p, m := range f.mounts {
		select {
		case <-m.done:
			f.o.Log.Warn("a user's mount has ended; mounting it again", "dir", p.dir(), "err", m.err)
		default:
			if !m.revoked.Load() {
				continue
			}
			_ = f.disconnect(ctx, m.uid) // connections only delay the unmount, and reconcile retries
		}
		f.unmount(p)
		some = true
	}
	return some
}

// reconcile makes the accounts and mounts match users. It revokes access before it grants any, and a failure for
// one user does not hold up the others.
func (f *follower) reconcile(ctx context.Context, users []api.SambaUser) error {
	own, err := ownAccounts()
	if err != nil {
		return err
	}
	hashes, err := f.hashes(ctx)
	if err != nil {
		return err
	}
	list, wanted := people(users, hashes), map[account]*api.SambaUser{}
	var names strings.Builder
	for i, p := range list {
		if a := accountOf(&users[i]); p.Obstacle == "" {
			wanted[a] = &users[i]
			fmt.Fprintf(&names, "!%s = %s\n", a, p.Name)
		}
	}
	var errs []error
	for a, id := range own {
		errs = append(errs, f.withdraw(ctx, a, id, wanted[a], hashes))
	}
	errs = append(errs, f.setNames(ctx, names.String()))
	for i := range users {
		if a := accountOf(&users[i]); wanted[a] != nil {
			errs = append(errs, f.provision(ctx, a, &users[i], own, hashes))
		}
	}
	if err = errors.Join(errs...); err == nil {
		f.report(list)
	}
	return err
}

// withdraw removes an account's outdated password and closes its connections. If u is nil, it also removes the
// mounts and the account itself.
func (f *follower) withdraw(ctx context.Context, a account, id ids, u *api.SambaUser, hashes map[string]string) error {
	hash, known := hashes[string(a)]
	if u != nil && strings.EqualFold(hash, u.NTHash) {
		return nil
	}
	if known {
		if err := f.dropHash(ctx, a); err != nil {
			return err
		}
		delete(hashes, string(a))
	}
	if err := f.disconnect(ctx, id.uid); err != nil || u != nil {
		return err
	}
	for _, p := range a.mountPoints() {
		f.unmount(p)
	}
	var err error
	for range 10 { // userdel fails while a process of the account is still exiting
		if err = removeAccount(ctx, a); err == nil || clock.Sleep(ctx, clock.Real, 200*time.Millisecond) != nil {
			break
		}
	}
	return err
}

// provision creates a user's account, mounts and Samba password, as far as they are missing.
func (f *follower) provision(ctx context.Context, a account, u *api.SambaUser, own map[account]ids, hashes map[string]string) (err error) {
	id, ok := own[a]
	if !ok {
		id, err = addAccount(ctx, a, u.Name)
	}
	if err == nil {
		err = f.mount(ctx, mountPoint{a, false}, u, id)
	}
	var backupsErr error // a failed backup mount must not block access to the files
	if err == nil && f.o.TimeMachine {
		backupsErr = f.mount(ctx, mountPoint{a, true}, u, id)
	}
	hash, known := hashes[string(a)]
	if err == nil && known && !strings.EqualFold(hash, u.NTHash) { // left over from a Unix account that was deleted by hand
		err, known = f.dropHash(ctx, a), false
	}
	if err == nil && !known {
		err = f.addHash(ctx, a, id.uid, u.NTHash)
	}
	if err = errors.Join(err, backupsErr); err != nil {
		return fmt.Errorf("user %s: %w", u.Name, err)
	}
	return nil
}

// mount starts a mount unless it is running. Only root can enter the bare mount point, so clients cannot write to
// the local disk while the volume is not mounted.
func (f *follower) mount(ctx context.Context, p mountPoint, u *api.SambaUser, id ids) error {
	if f.mounts[p] != nil {
		return nil
	}
	if err := os.Mkdir(p.dir(), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	mountCtx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // close cancels it after disconnecting the clients
	m, ready := &activeMount{uid: id.uid, cancel: cancel, giveUp: make(chan struct{}, 1), done: make(chan struct{})}, make(chan struct{})
	go func() {
		defer close(m.done)
		var announcing sync.WaitGroup
		defer announcing.Wait()
		defer cancel()
		if user := *u; !p.backups {
			announcing.Go(func() { f.announceChanges(mountCtx, user, p.dir()) })
		}
		m.err = f.o.Mount(mountCtx, Mount{
			User: *u, Backups: p.backups, Dir: p.dir(), Uid: id.uid, Gid: id.gid,
			Ready: func() { close(ready) }, Revoked: func() { m.revoked.Store(true) }, GiveUp: m.giveUp,
		})
	}()
	select {
	case <-m.done:
		cancel()
		return m.err
	case <-ready:
	case <-ctx.Done():
	}
	f.mounts[p] = m
	return f.disconnect(ctx, id.uid) // existing connections would keep using the previous mount
}

// report logs the users whose ability to connect has changed.
func (f *follower) report(list []Person) {
	for _, p := range list {
		switch {
		case slices.Contains(f.people, p):
		case p.Obstacle == "":
			f.o.Log.Info("a user can connect by SMB", "user", p.Name)
		default:
			f.o.Log.Info("a user cannot connect by SMB", "user", p.Name, "why", p.Obstacle)
		}
	}
	f.people = list
}

// close disconnects the clients, and returns when all mounts have saved what was written.
func (f *follower) close(ctx context.Context) error {
	var errs []error
	for _, m := range f.mounts {
		errs = append(errs, f.disconnect(ctx, m.uid))
		m.cancel()
	}
	giveUp := f.o.GiveUp
	for _, m := range f.mounts {
		select {
		case <-m.done:
		case <-giveUp:
			giveUp = nil
			for _, each := range f.mounts {
				each.abandon()
			}
			<-m.done
		}
		errs = append(errs, m.err)
	}
	return errors.Join(errs...)
}
