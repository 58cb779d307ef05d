package remote

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// ServerOptions are those of NewServer.
type ServerOptions struct {
	FS     osfs.FS
	Terms  string // directory for the highest terms of drives that do not take them
	Clock  clock.Clock
	Buffer int // as in dir.Options
}

// Server gives a leader the directories of this machine as drives. Safe for concurrent use.
type Server struct {
	o ServerOptions

	mu     sync.Mutex
	offers []Offer                   // guarded by mu; not changed in place
	drives map[fsapi.DriveID]*served // that were asked for; guarded by mu

	permits map[uint64]permit        // guarded by mu
	tickets map[drive.Ticket]*ticket // guarded by mu
}

// served is a drive that a leader has used.
type served struct {
	fence *fence

	opening sync.Mutex // held while the drive is opened or closed; before mu
	mu      sync.Mutex
	number  uint64     // by which calls name the opened drive; 0: it is closed; guarded by mu
	open    *dir.Drive // guarded by mu
	used    time.Time  // when it was opened or called last; guarded by mu
}

// NewServer makes a server that has no drives yet.
func NewServer(o ServerOptions) *Server {
	return &Server{o: o, drives: map[fsapi.DriveID]*served{}, permits: map[uint64]permit{}, tickets: map[drive.Ticket]*ticket{}}
}

// SetOffers says what there is to serve, from now on.
func (l *Server) SetOffers(offers []Offer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offers = offers
}

// Offers are what there is to serve.
func (l *Server) Offers() []Offer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.offers
}

// Used reports whether a leader has a drive open.
func (l *Server) Used(id fsapi.DriveID) bool {
	l.mu.Lock()
	d := l.drives[id]
	l.mu.Unlock()
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.open != nil
}

// Close closes all drives.
func (l *Server) Close() error {
	l.mu.Lock()
	all := slices.Collect(maps.Values(l.drives))
	l.mu.Unlock()
	errs := make([]error, len(all))
	for i, d := range all {
		errs[i] = d.close()
	}
	return errors.Join(errs...)
}

// Handler answers the leader on one connection.
func (l *Server) Handler() rpc.Handler { return &session{l: l} }

// find is a drive that is served, and where it is: fsapi.NoDevice.
func (l *Server) find(id fsapi.DriveID) (*served, Offer, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.offers, func(o Offer) bool { return o.ID == id && id != 0 })
	if i < 0 {
		return nil, Offer{}, fsapi.Errorf(fsapi.NoDevice, "drive %s is not on this machine now: its disk is not mounted, or the configuration has no [[drive]] for it", id)
	}
	o := l.offers[i]
	d := l.drives[id]
	if d == nil {
		f, err := openFence(l.o.FS, l.o.Terms, dir.Private(o.Path), id, o.Name)
		if err != nil {
			return nil, o, err
		}
		d = &served{fence: f}
		l.drives[id] = d
	}
	return d, o, nil
}

// owner is the text that says whose a drive is; "": nobody's.
func (l *Server) owner(o Offer) (string, error) {
	found, err := dir.ReadOwner(l.o.FS, o.Path)
	if errors.Is(err, fsapi.NotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return string(identity.AppendOwner(nil, found)), nil
}

// attach opens a drive for a leader, and closes it where it is open for an older one.
func (l *Server) attach(d *served, o Offer, q *request) (*answer, error) {
	a := q.Attach
	if a == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the request to open a drive has no parameters")
	}
	owner, err := identity.ParseOwner([]byte(a.Owner))
	if err != nil {
		return nil, err
	}
	leave, err := d.fence.enter(q.Term)
	if err != nil {
		return nil, err
	}
	defer leave()
	d.opening.Lock()
	defer d.opening.Unlock()
	if err := d.closeOpening(); err != nil {
		return nil, err
	}
	open, err := dir.Open(dir.Options{
		FS: l.o.FS, Path: o.Path, Expect: q.Drive, Owner: &owner, TakeOver: a.TakeOver, Clock: l.o.Clock,
		Name: a.Name, Tier: a.Tier, Reserve: a.Reserve, Quota: a.Quota, Buffer: l.o.Buffer,
		Claiming: func(_ context.Context, found identity.Owner) error {
			text := ""
			if found != (identity.Owner{}) {
				text = string(identity.AppendOwner(nil, found))
			}
			if text != a.Found {
				return fsapi.Errorf(fsapi.Busy, "drive %s was just claimed by another server", a.Name)
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	out := &answer{Open: rand.Uint64() | 1}
	if out.Owner, err = l.owner(o); err != nil {
		return nil, errors.Join(err, open.Close())
	}
	if since, risk := open.AtRisk(); risk {
		out.AtRisk = &since
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open, d.number, d.used = open, out.Open, time.Now()
	return out, nil
}

// release lets a drive belong to nobody.
func (l *Server) release(d *served, o Offer, q *request) error {
	leave, err := d.fence.enter(q.Term)
	if err != nil {
		return err
	}
	defer leave()
	d.opening.Lock()
	defer d.opening.Unlock()
	if err := d.closeOpening(); err != nil {
		return err
	}
	return dir.Release(l.o.FS, o.Path, o.ID)
}

func (d *served) close() error {
	d.opening.Lock()
	defer d.opening.Unlock()
	return d.closeOpening()
}

// closeOpening requires opening.
func (d *served) closeOpening() error {
	d.mu.Lock()
	open := d.open
	d.open, d.number = nil, 0
	d.mu.Unlock()
	if open == nil {
		return nil
	}
	return open.Close()
}

// opened is the drive that a call means: fsapi.BadHandle where it was closed or opened anew since.
func (d *served) opened(number uint64) (*dir.Drive, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil || number != d.number {
		return nil, errReopen
	}
	d.used = time.Now()
	return d.open, nil
}

// idle is how long ago the open drive was called; nil: it is closed.
func (d *served) idle() *time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil {
		return nil
	}
	idle := time.Since(d.used)
	return &idle
}

var errReopen = fsapi.Errorf(fsapi.BadHandle, "the drive was closed or reopened on its node")
