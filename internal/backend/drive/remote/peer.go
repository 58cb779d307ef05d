package remote

import (
	"context"
	"io"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// peerDrive is another node's drive as a node uses it without the leader. It never deletes or replaces a blob.
type peerDrive struct {
	bearerDrive
	node Node
}

// Redeem returns a drive of another node that allows only what a grant for one blob covers, through Server.GrantHandler.
func Redeem(n Node, info drive.Info, g drive.Grant) drive.Drive {
	return &peerDrive{bearerDrive{info: info, grant: g}, n}
}

// Direct is Redeem for a node that has the keys, through Server.DirectHandler. It reads without a grant, so g may be
// zero. Its Create sends nothing yet, so a later call of the writer reports a rejection.
func Direct(n Node, info drive.Info, g drive.Grant) drive.Drive {
	return &peerDrive{bearerDrive{info: info, grant: g, trusted: true}, n}
}

func (d *peerDrive) request(ctx context.Context, name string, off, size int64) *request {
	return &request{Drive: d.info.ID, Token: d.grant.Token, IOClass: classOf(ctx), Name: name, Off: off, Size: size}
}

// ReadAt implements drive.Drive. Reads for clients use the control connection, so that they do not queue behind this
// node's uploads. Their pieces are small, since they share it with other calls.
func (d *peerDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	op, connect, size, parallelism := uint16(opRead), d.node.Bulk, maxTransferBytes, 1
	if d.trusted {
		op, connect, size, parallelism = opDirectRead, d.node.Control, 256<<10, 8
	}
	return readInPieces(ctx, name, off, p, size, parallelism, func(ctx context.Context, name string, off int64, p []byte) (int, error) {
		c, err := connect(ctx)
		if err != nil {
			return 0, err
		}
		_, n, err := roundTrip(ctx, c, op, d.request(ctx, name, off, int64(len(p))), nil, p)
		if err == nil && n < len(p) {
			err = io.EOF
		}
		return n, mapUnreachable(err)
	})
}

// Stat implements drive.Drive.
func (d *peerDrive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	c, err := d.node.Bulk(ctx)
	if err != nil {
		return drive.Blob{}, err
	}
	a, _, err := roundTrip(ctx, c, opStat, d.request(ctx, name, 0, 0), nil, nil)
	if err != nil {
		return drive.Blob{}, mapUnreachable(err)
	}
	return a.singleBlob(name)
}

// Create implements drive.Drive.
func (d *peerDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	c, err := d.node.Bulk(ctx)
	if err != nil {
		return nil, err
	}
	w := &writer{ctx: ctx, d: d, client: c, q: *d.request(ctx, name, 0, size)}
	create := func() (drive.Writer, error) {
		if err := w.create(ctx); err != nil {
			return nil, mapUnreachable(err)
		}
		return w, nil
	}
	if !d.trusted { // the GrantHandler of releases up to 0.22.0 refuses opPut
		return create()
	}
	return &putWriter{open: create, put: func(ctx context.Context, data []byte) (bool, error) {
		_, err := w.call(ctx, opPut, data)
		return false, mapUnreachable(err)
	}}, nil
}

// These implement writerDrive. The grant stands for the handle, and the server knows its term.
func (d *peerDrive) currentHandle(ctx context.Context) (uint64, error) {
	return d.grant.Token, ctx.Err()
}
func (d *peerDrive) term() Term { return Term{} }
func (d *peerDrive) callError(err error, verb, name string) error {
	return fsapi.Wrap(fsapi.KindOf(err), err, drive.DescribeCall(verb, name))
}

// peerConn serves one connection from a peerDrive.
type peerConn struct {
	writerTable
	server    *Server
	authorize func() error // nil: the node is not trusted
}

// GrantHandler returns the handler for one connection from any node. It accepts only grants that name their blob.
func (s *Server) GrantHandler() rpc.Handler { return &peerConn{server: s} }

// DirectHandler returns the handler for one connection from a node that has the keys. That node may read the drives
// that a leader has open, and use any grant. authorize is called before each call and may reject the node.
func (s *Server) DirectHandler(authorize func() error) rpc.Handler {
	return &peerConn{server: s, authorize: authorize}
}

// Notice implements rpc.Handler.
func (pc *peerConn) Notice(uint16, []byte) {}

// Call implements rpc.Handler.
func (pc *peerConn) Call(ctx context.Context, c *rpc.Call) (reply rpc.Reply, err error) {
	var q request
	if err := decode(c.Head, &q); err != nil {
		return reply, err
	}
	trusted := pc.authorize != nil
	if trusted && c.Op != opAbort {
		if err := pc.authorize(); err != nil {
			return reply, err
		}
	} else {
		q.IOClass &= classUncached // the grant decides the rest
	}
	ctx = withClass(ctx, q.IOClass)
	if trusted && c.Op == opDirectRead {
		d, err := pc.server.ReadOnlyDrive(q.Drive)
		if err != nil {
			return reply, err
		}
		return serveRead(ctx, d, &q, c, rpc.MaxData)
	}
	d := grantedDrive{bearerDrive{grant: drive.Grant{Drive: q.Drive, Token: q.Token}, trusted: trusted}, pc.server}
	var a *response
	switch c.Op {
	case opRead:
		return serveRead(ctx, d, &q, c, maxTransferBytes)
	case opStat:
		a = &response{Blobs: make([]drive.Blob, 1)}
		a.Blobs[0], err = d.Stat(ctx, q.Name)
	case opCreate, opWrite, opCommit, opAbort, opPut:
		a, err = pc.serveWrite(ctx, d, &q, c)
	default:
		err = fsapi.Errorf(fsapi.Unauthorized, "only the leader may ask for this")
	}
	if err == nil && a != nil {
		reply.Head, err = encode(a)
	}
	return reply, err
}
