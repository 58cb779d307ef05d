package remote

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// leaderConn serves the drive calls on one connection from a leader. Mutations run inside the drive's fence, so a
// deposed leader cannot change it (fencing, D7). Safe for concurrent use.
type leaderConn struct {
	writerTable
	server *Server
}

var _ rpc.Handler = (*leaderConn)(nil)

// Notice implements rpc.Handler.
func (lc *leaderConn) Notice(uint16, []byte) {}

// Close aborts the connection's writers and revokes its grants.
func (lc *leaderConn) Close() error {
	lc.server.revoke(func(_ drive.Grant, g *grant) bool { return g.issuer == lc })
	return lc.writerTable.Close()
}

// operation is a call on an open drive. A fenced operation requires the current term.
type operation struct {
	fenced bool
	run    func(s *leaderConn, ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error)
}

// operations are the calls of open drives.
var operations = map[uint16]operation{
	opCreate:             {true, (*leaderConn).write},
	opWrite:              {false, (*leaderConn).write}, // invisible until the commit, which is fenced
	opCommit:             {true, (*leaderConn).write},
	opPut:                {true, (*leaderConn).write},
	opAbort:              {false, (*leaderConn).write},
	opRead:               {false, (*leaderConn).read},
	opStat:               {false, (*leaderConn).stat},
	opListBlobs:          {false, (*leaderConn).listBlobs},
	opDelete:             {true, (*leaderConn).delete},
	opCapacity:           {false, (*leaderConn).capacity},
	opReplace:            {true, (*leaderConn).replace},
	opCheckOwner:         {true, (*leaderConn).checkOwner},
	opCheckRecords:       {true, (*leaderConn).checkRecords},
	opAcknowledgeUnclean: {true, (*leaderConn).acknowledgeUnclean},
}

// Call implements rpc.Handler.
func (lc *leaderConn) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	a, data, err := lc.dispatch(withClass(ctx, q.IOClass), &q, c)
	if err != nil || a == nil {
		return rpc.Reply{Data: data}, err
	}
	head, err := encode(a)
	return rpc.Reply{Head: head, Data: data}, err
}

func (lc *leaderConn) dispatch(ctx context.Context, q *request, c *rpc.Call) (*response, []byte, error) {
	if c.Op == opListDrives {
		return &response{Offers: lc.server.Offers()}, nil, nil
	}
	d, offer, err := lc.server.findDrive(q.Drive)
	if err != nil {
		return nil, nil, err
	}
	if q.Inspect {
		return lc.inspect(ctx, offer, q, c)
	}
	switch c.Op {
	case opReadOwner:
		owner, err := lc.server.ownerRecord(offer)
		return &response{Owner: owner, Idle: d.idleTime()}, nil, err
	case opHighestTerm:
		return &response{Term: d.fence.highestTerm()}, nil, nil
	case opGrantRead, opGrantCreate, opGrantAnyName:
		a, err := lc.issueGrant(d, q, c.Op)
		return a, nil, err
	case opRevoke:
		lc.server.revoke(func(id drive.Grant, _ *grant) bool { return id == drive.Grant{Drive: q.Drive, Token: q.Grant} })
		return nil, nil, nil
	case opAttach:
		a, err := lc.server.attach(d, offer, q)
		return a, nil, err
	case opRelease:
		return nil, nil, lc.server.release(d, offer, q)
	}
	open, err := d.resolveHandle(q.Token)
	if err != nil {
		return nil, nil, err
	}
	if c.Op == opDetach {
		return nil, nil, d.close()
	}
	op, ok := operations[c.Op]
	if !ok {
		return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node has an older version of strake, which does not know call %d: install the same on all nodes", c.Op)
	}
	if op.fenced {
		leave, err := d.fence.beginMutation(q.Term)
		if err != nil {
			return nil, nil, err
		}
		defer leave()
	}
	a, data, err := op.run(lc, ctx, open, q, c)
	if errors.Is(err, fsapi.Closed) { // the drive was reopened during the call
		err = errReopen
	}
	return a, data, err
}

// inspect serves a read-only call without a handle, whoever has the drive open.
func (lc *leaderConn) inspect(ctx context.Context, o Offer, q *request, c *rpc.Call) (*response, []byte, error) {
	if c.Op != opRead && c.Op != opStat && c.Op != opListBlobs && c.Op != opCapacity {
		return nil, nil, fsapi.Errorf(fsapi.ReadOnly, "drive %s is open read-only here", o.Name)
	}
	d, err := dir.Open(dir.Options{FS: lc.server.o.FS, Path: o.Path, Expect: o.ID, Name: o.Name, ReadOnly: true, Clock: lc.server.o.Clock})
	if errors.Is(err, fsapi.NotExist) {
		err = fsapi.Errorf(fsapi.NoDevice, "%v", err) // not wrapped: no blob is missing
	}
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = d.Close() }() // nothing was written
	return operations[c.Op].run(lc, ctx, d, q, c)
}

func (lc *leaderConn) write(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error) {
	if c.Op == opCreate && q.Rewrite { // not in serveWrite, which also serves the bearers of grants
		w, err := drive.Rewrite(context.WithoutCancel(ctx), d, q.Name, q.Size)
		if err != nil {
			return nil, nil, err
		}
		a, err := lc.add(w)
		return a, nil, err
	}
	a, err := lc.serveWrite(ctx, d, q, c)
	return a, nil, err
}

func (lc *leaderConn) read(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error) {
	reply, err := serveRead(ctx, d, q, c, rpc.MaxData)
	return nil, reply.Data, err
}

func (lc *leaderConn) stat(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*response, []byte, error) {
	b, err := d.Stat(ctx, q.Name)
	return &response{Blobs: []drive.Blob{b}}, nil, err
}

// listBlobs returns one page of the blobs with prefix q.Name.
func (lc *leaderConn) listBlobs(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*response, []byte, error) {
	out := &response{}
	err := d.List(ctx, q.Name, q.After, func(b drive.Blob) error {
		if len(out.Blobs) == listPageSize {
			out.More = true
			return io.EOF
		}
		out.Blobs = append(out.Blobs, b)
		return nil
	})
	return out, nil, err
}

func (lc *leaderConn) delete(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*response, []byte, error) {
	if q.Name != "" {
		return nil, nil, d.Delete(ctx, q.Name)
	}
	return nil, nil, d.DeleteMany(ctx, q.Names)
}

func (lc *leaderConn) capacity(ctx context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*response, []byte, error) {
	c, err := d.Capacity(ctx)
	return &response{Capacity: &c}, nil, err
}

func (lc *leaderConn) replace(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error) {
	return nil, nil, d.Replace(ctx, q.Name, c.Data)
}

func (lc *leaderConn) checkOwner(ctx context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*response, []byte, error) {
	return nil, nil, d.CheckOwner(ctx)
}

func (lc *leaderConn) checkRecords(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*response, []byte, error) {
	served, _, err := lc.server.findDrive(q.Drive)
	if err != nil {
		return nil, nil, err
	}
	found, err := d.CheckRecords(ctx, q.Repair)
	if err != nil {
		return nil, nil, err
	}
	found = append(found, served.fence.damage.Report(served.fence.check(q.Repair))...)
	if check := lc.server.o.CheckNode; check != nil {
		found = append(found, check(q.Repair)...)
	}
	return &response{Findings: found}, nil, nil
}

func (lc *leaderConn) acknowledgeUnclean(_ context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*response, []byte, error) {
	d.AcknowledgeUnclean()
	return nil, nil, nil
}
