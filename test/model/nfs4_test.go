//go:build linux

package model

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/test/netfs"
)

// nfs4Door is one client of NFSv4 for the whole story. Other doors recall its delegations, and it reclaims them after a restart.
type nfs4Door struct {
	netDoor
	client *netfs.NFS4
}

func newNFS4Door(w *world, prefix string) nfs4Door {
	c := netfs.NewNFS4(netfs.Export{Root: "/", Prefix: prefix, Dial: w.floating.dial}, "model"+prefix)
	return nfs4Door{netDoor{c: c}, c}
}

// floating is a virtual address of the NFS door: it stays at a machine until that does not answer. Safe for concurrent use.
type floating struct {
	mu       sync.Mutex
	machines []*machine // that were started; the first has the address
}

// add gives the address to a machine that is new.
func (f *floating) add(m *machine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Contains(f.machines, m) {
		f.machines = slices.Insert(f.machines, 0, m)
	}
}

// remove keeps the address from a machine that has left the cluster.
func (f *floating) remove(m *machine) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.machines = except(f.machines, m)
}

func (f *floating) dial(ctx context.Context) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := f.machines[0].dial(ctx, "2049")
	if err != nil {
		f.machines = append(f.machines[1:], f.machines[0])
	}
	return c, err
}

func (d nfs4Door) copy(from, to string) error { return d.client.Copy(from, to) }

func (d nfs4Door) open(p string) (handle, error) {
	f, err := d.client.Open(p, nfs4.ShareBoth)
	return netFile{f}, err
}

func (d nfs4Door) attributes(p string) (attributes, error) {
	a, err := d.netDoor.attributes(p)
	for _, name := range xattrNames {
		value, getErr := d.client.Getxattr(p, name)
		if a = a.withXattr(name, string(value)); !errors.Is(getErr, nfs4.ErrNoXattr) {
			err = errors.Join(err, getErr)
		}
	}
	return a, err
}

func (d nfs4Door) setXattr(p, name, value string) error {
	if value == "" {
		return d.client.Removexattr(p, name)
	}
	return d.client.Setxattr(p, name, []byte(value))
}

// punch makes a hole in a file.
func punch(w *world, s step) error {
	f := w.files[s.path]
	if !w.ordinary(s.path) || s.off >= len(f.data) {
		return errSkip
	}
	return w.change(s, change{
		do: func() error {
			return w.doors[s.door].(nfs4Door).client.With(s.path, nfs4.ShareWrite, func(f *netfs.File4) error { return f.Punch(s.off, s.size) })
		},
		apply:     func() { w.rewrite(s, patched(f.data, s.off, make([]byte, min(s.size, len(f.data)-s.off))), false) },
		protected: []string{s.path}, target: s.path, partial: true,
	})
}

// splice has the file s.path share all of s.to from an offset on.
func splice(w *world, s step) error {
	f, source, c := w.files[s.path], w.files[s.to], w.doors[s.door].(nfs4Door).client
	if !w.ordinary(s.path) || source == nil || source == f || len(source.data) == 0 {
		return errSkip
	}
	return w.change(s, change{
		do: func() error {
			return c.With(s.to, nfs4.ShareRead, func(source *netfs.File4) error {
				return c.With(s.path, nfs4.ShareWrite, func(f *netfs.File4) error { return f.Clone(source, s.off) })
			})
		},
		apply:     func() { w.rewrite(s, patched(f.data, s.off, source.data), false) },
		protected: []string{s.path}, target: s.path, adds: len(source.data), partial: true,
	})
}

// lockThroughRestart restarts a node while a client of NFSv4 has a lock. The lock must hold until the client releases it.
func lockThroughRestart(w *world, s step) error {
	if s.via == "" || s.via == s.door || !w.ordinary(s.path) || w.retained(s.path) {
		return errSkip
	}
	mine, err := w.doors[s.door].(opener).open(s.path)
	if err != nil {
		return err
	}
	defer mine.Close()
	if err := errors.Join(awaitLock(w, s.door, mine), restart(w, s)); err != nil {
		return err
	}
	other, err := w.doors[s.via].(opener).open(s.path)
	if err != nil {
		return err
	}
	defer other.Close()
	for range 2 { // perhaps before the client has reclaimed, and afterwards
		if got, err := other.tryLock(); got || err != nil {
			return violated("lock", "%s had the lock before the restart, and %s gets it: %v (%v)", s.door, s.via, got, err)
		}
		if err := seesAll(mine, w.files[s.path].data, false); err != nil {
			return violated("lock", "after the restart, %s has the lock and %v", s.door, err)
		}
	}
	if err := mine.unlock(); err != nil {
		return err
	}
	if err := awaitLock(w, s.via, other); err != nil {
		return err
	}
	return other.unlock()
}

// recall is a patch that must recall a delegation of s.via. With s.n, that must have been reclaimed before.
func recall(w *world, s step) error {
	c := w.doors[s.via].(nfs4Door).client
	before := c.Delegations()
	if err := patch(w, s); err != nil {
		return err
	}
	if now := c.Delegations(); now.Recalled == before.Recalled || s.n > 0 && now.Reclaimed == 0 {
		return violated("delegation", "none was recalled, or none reclaimed: %+v", now)
	}
	return nil
}
