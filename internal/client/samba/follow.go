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
	askEvery = time.Second
	// checkEvery is how often Samba's accounts are compared although the users are unchanged.
	checkEvery = time.Minute
	retryAfter = 10 * time.Second
	// saveTimeout is how long the mount of a user who has lost access may try to save.
	saveTimeout = 5 * time.Second
)

// Mount is a mount that Options.Mount is to serve.
type Mount struct {
	User     api.SambaUser
	Backups  bool // it is of the user's volume for Time Machine
	Dir      string
	Uid, Gid uint32 // of the only account that may enter it
	// Ready is to be called when it is mounted.
	Ready func()
	// Revoked is to be called when the server has ended the mount. The user may be enabled again before Follow asks.
	Revoked func()
	// GiveUp has a value when the end is not to wait for the server any longer.
	GiveUp <-chan struct{}
}

// Options of Follow. All but TimeMachine are required.
type Options struct {
	// TimeMachine gives each user a second mount, for backups.
	TimeMachine bool

	Users func(context.Context) ([]api.SambaUser, error)
	// Mount serves a mount until ctx ends, and returns when everything is saved.
	Mount func(ctx context.Context, m Mount) error
	// Ready is called once, after the first attempt to bring Samba in step.
	Ready func()
	// GiveUp has a value when Follow is to return without saving.
	GiveUp <-chan struct{}
	Log    *slog.Logger
}

// follower is the state of Follow. One goroutine uses it.
type follower struct {
	Samba
	o      Options
	mounts map[mountPoint]*mounted
	people []Person // as last logged
}

// mounted is a running Options.Mount.
type mounted struct {
	uid     uint32
	revoked atomic.Bool
	cancel  context.CancelFunc
	giveUp  chan struct{}
	done    chan struct{}
	err     error // valid once done is closed
}

// abandon keeps the mount's end from waiting for the server.
func (m *mounted) abandon() { chans.Wake(m.giveUp) }

// unmount ends a mount, without waiting long for it to save.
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

// Follow keeps Samba's accounts and their mounts in step with the users, until ctx ends. While the server
// does not answer, they stay as they are. fsapi.Busy if another process follows.
func (s Samba) Follow(ctx context.Context, o Options) error {
	lock, err := lockMounts()
	if err != nil {
		return err
	}
	defer lock.Close()
	f := &follower{Samba: s, o: o, mounts: map[mountPoint]*mounted{}}
	var known []api.SambaUser
	var due time.Time
	ready, said := sync.OnceFunc(o.Ready), ""
	for ; ctx.Err() == nil; _ = clock.Sleep(ctx, clock.Real, askEvery) {
		users, err := o.Users(ctx)
		if err == nil && !f.reap(ctx) && slices.Equal(users, known) && time.Now().Before(due) {
			continue
		}
		if err == nil {
			err = f.reconcile(ctx, users)
			known, due = users, time.Now().Add(checkEvery)
		}
		if err == nil {
			said = ""
		} else if due = time.Now().Add(retryAfter); err.Error() != said && ctx.Err() == nil {
			said = err.Error()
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
			_ = f.disconnect(ctx, m.uid) // they only delay the unmount, and reconcile tries again
		}
		f.unmount(p)
		some = true
	}
	return some
}

// reconcile makes the accounts those of users. It takes access away before it gives any, and one user's
// failure does not hold up the others.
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
			errs = append(errs, f.serve(ctx, a, &users[i], own, hashes))
		}
	}
	if err = errors.Join(errs...); err == nil {
		f.report(list)
	}
	return err
}

// withdraw ends what an account has and should not: an earlier password, or with a nil user everything.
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
	for range 10 { // userdel refuses while a process of the account still ends
		if err = removeAccount(ctx, a); err == nil || clock.Sleep(ctx, clock.Real, 200*time.Millisecond) != nil {
			break
		}
	}
	return err
}

// serve gives a user what is missing of an account, mounts and a password.
func (f *follower) serve(ctx context.Context, a account, u *api.SambaUser, own map[account]ids, hashes map[string]string) (err error) {
	id, ok := own[a]
	if !ok {
		id, err = addAccount(ctx, a, u.Name)
	}
	if err == nil {
		err = f.mount(ctx, mountPoint{a, false}, u, id)
	}
	var noBackups error // must not keep the user from the files
	if err == nil && f.o.TimeMachine {
		noBackups = f.mount(ctx, mountPoint{a, true}, u, id)
	}
	hash, known := hashes[string(a)]
	if err == nil && known && !strings.EqualFold(hash, u.NTHash) { // left from an account that somebody removed
		err, known = f.dropHash(ctx, a), false
	}
	if err == nil && !known {
		err = f.addHash(ctx, a, id.uid, u.NTHash)
	}
	if err = errors.Join(err, noBackups); err != nil {
		return fmt.Errorf("user %s: %w", u.Name, err)
	}
	return nil
}

// mount starts a mount, unless it runs. Without it the directory is root's alone, so no file lands below it.
func (f *follower) mount(ctx context.Context, p mountPoint, u *api.SambaUser, id ids) error {
	if f.mounts[p] != nil {
		return nil
	}
	if err := os.Mkdir(p.dir(), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx)) // close ends it, after its clients
	m, ready := &mounted{uid: id.uid, cancel: cancel, giveUp: make(chan struct{}, 1), done: make(chan struct{})}, make(chan struct{})
	go func() {
		defer close(m.done)
		m.err = f.o.Mount(life, Mount{
			User: *u, Backups: p.backups, Dir: p.dir(), Uid: id.uid, Gid: id.gid, Ready: func() { close(ready) }, Revoked: func() { m.revoked.Store(true) }, GiveUp: m.giveUp,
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
	return f.disconnect(ctx, id.uid) // they would stay with an earlier mount
}

// report logs what has changed for whom.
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
