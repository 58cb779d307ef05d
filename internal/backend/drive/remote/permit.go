package remote

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Permit is a capability to create blobs on a drive. The leader obtains it from the drive's server and passes it to a
// node for an offloaded flush.
type Permit struct {
	Drive fsapi.DriveID `json:"drive,string"`
	Token uint64        `json:"number,string"` // random and unguessable
}

// newCapability returns an unguessable, nonzero number for a permit, ticket or handle.
func newCapability() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:]) | 1
}

// permitTTL is how long a permit allows new blobs. Open writers may continue.
const permitTTL = 10 * time.Minute

// permitState is the server's record of a Permit.
type permitState struct {
	d       *servedDrive
	term    Term // of the requesting leader; a newer term voids the permit
	expires time.Time
}

// NewPermit requests a permit for a drive that the leader has open on node n.
func NewPermit(ctx context.Context, n Node, id fsapi.DriveID, t Term) (Permit, error) {
	a, err := callNode(ctx, n, opIssuePermit, &request{Drive: id, Term: t})
	return Permit{id, a.Token}, err
}

func (s *Server) issuePermit(d *servedDrive, q *request) (*response, error) {
	leave, err := d.fence.beginMutation(q.Term)
	if err != nil {
		return nil, err
	}
	defer leave()
	if d.openDrive() == nil {
		return nil, errReopen
	}
	now := s.o.Clock.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, p := range s.permits {
		if now.After(p.expires) {
			delete(s.permits, n)
		}
	}
	a := &response{Token: newCapability()}
	s.permits[a.Token] = permitState{d, q.Term, now.Add(permitTTL)}
	return a, nil
}

// DriveForPermit returns a view of a drive that can read and create blobs, but not delete or replace them. It returns
// fsapi.Access if the permit is unknown or expired.
func (s *Server) DriveForPermit(p Permit) (drive.Drive, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found, ok := s.permits[p.Token]
	if !ok || s.drives[p.Drive] != found.d || s.o.Clock.Now().After(found.expires) {
		return nil, fsapi.Errorf(fsapi.Access, "the leader has not permitted this, or the permit has expired")
	}
	open := found.d.openDrive()
	if open == nil {
		return nil, errReopen
	}
	return permittedDrive{readOnlyDrive{open}, found}, nil
}

// permittedDrive adds a fenced Create to a read-only drive.
type permittedDrive struct {
	readOnlyDrive
	permitState
}

// Create implements drive.Drive.
func (p permittedDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	leave, err := p.d.fence.beginMutation(p.term)
	if err != nil {
		return nil, err
	}
	defer leave()
	w, err := p.Drive.Create(ctx, name, size)
	if err != nil {
		return nil, err
	}
	return permittedWriter{w, p.permitState}, nil
}

// permittedWriter commits only while the permit's term is current (fencing, D7).
type permittedWriter struct {
	drive.Writer
	permitState
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w permittedWriter) WriteNoCopy(p []byte, done func()) error {
	return drive.WriteNoCopy(w.Writer, p, done)
}

// Commit implements drive.Writer.
func (w permittedWriter) Commit(ctx context.Context) error {
	leave, err := w.d.fence.beginMutation(w.term)
	if err != nil {
		w.Abort()
		return err
	}
	defer leave()
	return w.Writer.Commit(ctx)
}
