package remote

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"maps"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// GrantTTL is how long a grant without a blob name allows new blobs. Open writers may continue.
	GrantTTL = 10 * time.Minute
	// revokeTimeout bounds the leader's wait for a revocation. An unresponsive node loses its connection, which revokes
	// the grant too.
	revokeTimeout = 5 * time.Second
)

var _ drive.GrantIssuer = (*Drive)(nil)

// Grant implements drive.GrantIssuer.
func (d *Drive) Grant(ctx context.Context, a drive.BlobAccess) (drive.Grant, func(used bool), error) {
	c := driveCall{op: opGrantRead, verb: "issue a grant for", q: request{Name: a.Name}, idempotent: true}
	if a.Write {
		c.op = opGrantCreate
	}
	got, _, err := d.callOnBlob(ctx, c)
	if err != nil {
		return drive.Grant{}, nil, err
	}
	return drive.Grant{Drive: d.o.Info.ID, Token: got.Grant}, func(bool) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeTimeout)
		defer cancel()
		_, _, _ = d.callWithRetry(ctx, driveCall{op: opRevoke, verb: "revoke a grant", q: request{Grant: got.Grant}})
	}, nil
}

// GrantAnyName requests a grant to create blobs of any name, for GrantTTL, on a drive that the leader has open on node n.
func GrantAnyName(ctx context.Context, n Node, id fsapi.DriveID, t Term) (drive.Grant, error) {
	a, err := callNode(ctx, n, opGrantAnyName, &request{Drive: id, Term: t})
	return drive.Grant{Drive: id, Token: a.Token}, err
}

// grant is the server's record of a drive.Grant. Only revoked changes after it is issued.
type grant struct {
	drive   *servedDrive
	term    Term        // a newer one voids the grant (fencing, D7)
	name    string      // "": any blob, and only for a bearer that has the keys
	write   bool        // the right to create; else to read
	class   uint8       // with a name: the leader's I/O class, so that the bearer cannot choose how much reserved space it uses
	expires time.Time   // zero: never
	issuer  *leaderConn // its end revokes the grant; nil if the grant expires instead
	revoked atomic.Bool
}

func (g *grant) expired(now time.Time) bool { return !g.expires.IsZero() && now.After(g.expires) }

// newCapability returns an unguessable, nonzero number for a grant, writer or handle.
func newCapability() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:]) | 1
}

// issueGrant handles opGrantRead, opGrantCreate and opGrantAnyName.
func (lc *leaderConn) issueGrant(d *servedDrive, q *request, op uint16) (*response, error) {
	s, now, token := lc.server, lc.server.o.Clock.Now(), newCapability()
	g, a := &grant{drive: d, term: q.Term, write: op != opGrantRead}, &response{}
	if op == opGrantAnyName {
		g.expires, a.Token = now.Add(GrantTTL), token
	} else {
		if _, err := d.resolveHandle(q.Token); err != nil {
			return nil, err
		}
		g.name, g.class, g.issuer, a.Grant = q.Name, q.IOClass, lc, token
	}
	_, leave, err := g.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.grants, func(_ drive.Grant, old *grant) bool { return old.expired(now) })
	s.grants[drive.Grant{Drive: q.Drive, Token: token}] = g
	return a, nil
}

// revoke ends the grants that match. Their open writers can no longer commit.
func (s *Server) revoke(match func(drive.Grant, *grant) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, g := range s.grants {
		if match(id, g) {
			g.revoked.Store(true)
			delete(s.grants, id)
		}
	}
}

var errNoGrant = fsapi.Errorf(fsapi.Access, "the leader has issued no grant for this, or the grant has ended")

// enter returns the open drive, unless the grant was revoked or its term has ended. No newer leader can take the drive
// until leave is called.
func (g *grant) enter() (open drive.Drive, leave func(), err error) {
	if g.revoked.Load() {
		return nil, nil, errNoGrant
	}
	if leave, err = g.drive.fence.beginMutation(g.term); err != nil {
		return nil, nil, err
	}
	if open = g.drive.openDrive(); open == nil {
		leave()
		return nil, nil, errReopen
	}
	return open, leave, nil
}

// GrantedDrive returns a local drive for the bearer of a grant. It does no I/O. Calls fail with fsapi.Access unless the
// grant covers them, and with fsapi.Fenced once another leader has the drive.
func (s *Server) GrantedDrive(info drive.Info, g drive.Grant) drive.Drive {
	return grantedDrive{bearerDrive{info: info, grant: g, trusted: true}, s}
}

// bearerDrive is what the local and the remote view of a granted drive share. It refuses the calls that no grant covers.
type bearerDrive struct {
	readOnlyDrive // wraps no drive; it only rejects mutations
	info          drive.Info
	grant         drive.Grant
	trusted       bool // the bearer has the keys, or is the drive's own node
}

// Info implements drive.Drive.
func (d bearerDrive) Info() drive.Info { return d.info }

// List implements drive.Drive.
func (bearerDrive) List(context.Context, string, string, func(drive.Blob) error) error {
	return errNoGrant
}

// Capacity implements drive.Drive.
func (bearerDrive) Capacity(context.Context) (drive.Capacity, error) {
	return drive.Capacity{}, errNoGrant
}

type grantedDrive struct {
	bearerDrive
	server *Server
}

// authorize checks that the grant covers a call, and enters it.
func (d grantedDrive) authorize(name string, write bool) (g *grant, open drive.Drive, leave func(), err error) {
	d.server.mu.Lock()
	g = d.server.grants[d.grant]
	d.server.mu.Unlock()
	if g == nil || g.write != write || g.name == "" && !d.trusted || g.name != "" && g.name != name || g.expired(d.server.o.Clock.Now()) {
		return nil, nil, nil, errNoGrant
	}
	open, leave, err = g.enter()
	return g, open, leave, err
}

// ReadAt implements drive.Drive.
func (d grantedDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	g, open, leave, err := d.authorize(name, false)
	if err != nil {
		return 0, err
	}
	leave() // a read must not hold up the next leader
	return open.ReadAt(withClass(ctx, g.class), name, off, p)
}

// Stat implements drive.Drive.
func (d grantedDrive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	_, open, leave, err := d.authorize(name, false)
	if err != nil {
		return drive.Blob{}, err
	}
	leave()
	return open.Stat(ctx, name)
}

// Create implements drive.Drive.
func (d grantedDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if drive.IsRewrite(ctx, name) {
		return nil, errNoGrant
	}
	g, open, leave, err := d.authorize(name, true)
	if err != nil {
		return nil, err
	}
	defer leave()
	w, err := open.Create(withClass(ctx, g.class), name, size)
	if err != nil {
		return nil, err
	}
	return grantedWriter{w, g}, nil
}

// grantedWriter commits only if its grant was not revoked, and its term is current.
type grantedWriter struct {
	drive.Writer
	grant *grant
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w grantedWriter) WriteNoCopy(p []byte, done func()) error {
	return drive.WriteNoCopy(w.Writer, p, done)
}

// Commit implements drive.Writer.
func (w grantedWriter) Commit(ctx context.Context) error {
	_, leave, err := w.grant.enter()
	if err != nil {
		w.Abort()
		return err
	}
	defer leave()
	return w.Writer.Commit(withClass(ctx, w.grant.class))
}
