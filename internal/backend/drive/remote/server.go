package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// ServerOptions configures NewServer.
type ServerOptions struct {
	FS              osfs.FS
	FallbackTermDir string // fallback directory for the terms of drives that are not writable
	Clock           clock.Clock
	Buffer          int // as in dir.Options
	// CheckNode checks the small files of the node itself, whenever the leader has those of a drive checked. May be nil.
	CheckNode func(repair bool) []ditto.Finding
}

// Server exports this node's directories as drives. A drive has one valid handle at a time, and every mutation passes
// its fence (fencing, D7). Safe for concurrent use.
type Server struct {
	o ServerOptions

	mu     sync.Mutex
	offers []Offer                        // guarded by mu; not changed in place
	drives map[fsapi.DriveID]*servedDrive // created on first use; guarded by mu
	grants map[drive.Grant]*grant         // guarded by mu
}

// servedDrive is the server's state for one drive.
type servedDrive struct {
	fence *fence

	opening  sync.Mutex // held while the drive is opened or closed; before mu
	mu       sync.Mutex
	handle   uint64     // 0 if closed; guarded by mu
	open     *dir.Drive // guarded by mu
	lastUsed time.Time  // guarded by mu
}

// NewServer makes a server that has no drives yet.
func NewServer(o ServerOptions) *Server {
	return &Server{o: o, drives: map[fsapi.DriveID]*servedDrive{}, grants: map[drive.Grant]*grant{}}
}

// SetOffers replaces the list of drives to serve.
func (s *Server) SetOffers(offers []Offer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.offers = offers
}

// Offers returns the list of drives to serve.
func (s *Server) Offers() []Offer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.offers
}

// IsOpen reports whether a leader has a drive open.
func (s *Server) IsOpen(id fsapi.DriveID) bool {
	s.mu.Lock()
	d := s.drives[id]
	s.mu.Unlock()
	if d == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.open != nil
}

// Close closes all drives.
func (s *Server) Close() error {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.drives))
	s.mu.Unlock()
	errs := make([]error, len(all))
	for i, d := range all {
		errs[i] = d.close()
	}
	return errors.Join(errs...)
}

// Handler returns the handler for one connection from the leader.
func (s *Server) Handler() rpc.Handler { return &leaderConn{server: s} }

// findDrive returns a served drive and its offer, or fsapi.NoDevice.
func (s *Server) findDrive(id fsapi.DriveID) (*servedDrive, Offer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.offers, func(o Offer) bool { return o.ID == id && id != 0 })
	if i < 0 {
		return nil, Offer{}, fsapi.Errorf(fsapi.NoDevice, "drive %s is not on this machine now: its disk is not mounted, or the configuration has no [[drive]] for it", id)
	}
	o := s.offers[i]
	d := s.drives[id]
	if d == nil {
		f, err := openFence(s.o.FS, s.o.FallbackTermDir, dir.Private(o.Path), id, o.Name)
		if err != nil {
			return nil, o, err
		}
		d = &servedDrive{fence: f}
		s.drives[id] = d
	}
	return d, o, nil
}

// ownerRecord returns the text of a drive's owner record, or "" if it has none.
func (s *Server) ownerRecord(o Offer) (string, error) {
	found, err := dir.ReadOwner(s.o.FS, o.Path)
	if errors.Is(err, fsapi.NotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return string(identity.AppendOwner(nil, found)), nil
}

// attach opens a drive for a leader, and invalidates any earlier handle.
func (s *Server) attach(d *servedDrive, o Offer, q *request) (*response, error) {
	a := q.Attach
	if a == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the request to open a drive has no parameters")
	}
	owner, err := identity.ParseOwner([]byte(a.Owner))
	if err != nil {
		return nil, err
	}
	leave, err := d.fence.beginMutation(q.Term)
	if err != nil {
		return nil, err
	}
	defer leave()
	d.opening.Lock()
	defer d.opening.Unlock()
	if err := d.closeLocked(); err != nil {
		return nil, err
	}
	open, err := dir.Open(dir.Options{
		FS: s.o.FS, Path: o.Path, Expect: q.Drive, Owner: &owner, TakeOver: a.TakeOver, Clock: s.o.Clock,
		Name: a.Name, Tier: a.Tier, Reserve: a.Reserve, Quota: a.Quota, Buffer: s.o.Buffer, OnReopen: d.expireHandle,
		Claiming: func(_ context.Context, found identity.Owner) error {
			text := ""
			if found != (identity.Owner{}) {
				text = string(identity.AppendOwner(nil, found))
			}
			if text != a.ExpectedOwner {
				return fsapi.Errorf(fsapi.Busy, "drive %s was just claimed by another server", a.Name)
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	d.fence.damage.Note(d.fence.check(true))
	out := &response{Token: newCapability()}
	if out.Owner, err = s.ownerRecord(o); err != nil {
		return nil, errors.Join(err, open.Close())
	}
	if since, risk := open.UncleanSince(); risk {
		out.UncleanSince = &since
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.open, d.handle, d.lastUsed = open, out.Token, time.Now()
	return out, nil
}

// release closes a drive and removes its owner record.
func (s *Server) release(d *servedDrive, o Offer, q *request) error {
	leave, err := d.fence.beginMutation(q.Term)
	if err != nil {
		return err
	}
	defer leave()
	d.opening.Lock()
	defer d.opening.Unlock()
	if err := d.closeLocked(); err != nil {
		return err
	}
	return dir.Release(s.o.FS, o.Path, o.ID)
}

func (d *servedDrive) close() error {
	d.opening.Lock()
	defer d.opening.Unlock()
	return d.closeLocked()
}

// closeLocked closes the drive. REQUIRES d.opening.
func (d *servedDrive) closeLocked() error {
	d.mu.Lock()
	open := d.open
	d.open, d.handle = nil, 0
	d.mu.Unlock()
	if open == nil {
		return nil
	}
	return open.Close()
}

// expireHandle makes the leader attach the drive again, which is how it learns of the outage and of the writes to verify.
func (d *servedDrive) expireHandle(of *dir.Drive) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == of {
		d.handle = newCapability()
	}
}

// resolveHandle returns the open drive, or fsapi.BadHandle if it has been closed or reopened.
func (d *servedDrive) resolveHandle(handle uint64) (*dir.Drive, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil || handle != d.handle {
		return nil, errReopen
	}
	d.lastUsed = time.Now()
	return d.open, nil
}

// idleTime returns the time since the last call, or nil if the drive is closed.
func (d *servedDrive) idleTime() *time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil {
		return nil
	}
	idle := time.Since(d.lastUsed)
	return &idle
}

var errReopen = fsapi.Errorf(fsapi.BadHandle, "the drive was closed or reopened on its node")
