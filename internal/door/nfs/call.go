package nfs

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/compound"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// call is the state of one NFSv3 call. A procedure decodes r.Args and appends its status and results to
// r.Results. Most procedures append attributes even if they fail.
type call struct {
	context.Context // points to the fsal field
	fsal            fsal.Call
	d               *Door
	r               *oncrpc.Request

	key callKey // set for non-idempotent procedures
	// retryLater means that the status is NFS3ERR_JUKEBOX, which must not be served from the reply cache.
	retryLater bool
}

// procedure is an entry of the dispatch table.
type procedure struct {
	run func(c *call)
	// nonIdempotent procedures go through the duplicate request cache.
	nonIdempotent bool
}

// procedures returns the dispatch table, indexed by procedure number.
func procedures() [nfs3.ProcCommit + 1]procedure {
	return [...]procedure{
		nfs3.ProcGetattr:     {run: (*call).getattr},
		nfs3.ProcSetattr:     {run: (*call).setattr, nonIdempotent: true},
		nfs3.ProcLookup:      {run: (*call).lookup},
		nfs3.ProcAccess:      {run: (*call).access},
		nfs3.ProcReadlink:    {run: (*call).readlink},
		nfs3.ProcRead:        {run: (*call).read},
		nfs3.ProcWrite:       {run: (*call).write},
		nfs3.ProcCreate:      {run: (*call).create, nonIdempotent: true},
		nfs3.ProcMkdir:       {run: (*call).mkdir, nonIdempotent: true},
		nfs3.ProcSymlink:     {run: (*call).symlink, nonIdempotent: true},
		nfs3.ProcMknod:       {run: (*call).mknod, nonIdempotent: true},
		nfs3.ProcRemove:      {run: (*call).remove, nonIdempotent: true},
		nfs3.ProcRmdir:       {run: (*call).rmdir, nonIdempotent: true},
		nfs3.ProcRename:      {run: (*call).rename, nonIdempotent: true},
		nfs3.ProcLink:        {run: (*call).link, nonIdempotent: true},
		nfs3.ProcReaddir:     {run: (*call).readdir},
		nfs3.ProcReaddirplus: {run: (*call).readdirplus},
		nfs3.ProcFsstat:      {run: (*call).fsstat},
		nfs3.ProcFsinfo:      {run: (*call).fsinfo},
		nfs3.ProcPathconf:    {run: (*call).pathconf},
		nfs3.ProcCommit:      {run: (*call).commit},
	}
}

var table = procedures()

// maxResultSize implements oncrpc.Program.MaxResultSize: it estimates the size of the results in bytes.
func maxResultSize(r *oncrpc.Request) int {
	if r.Version == nfs4.Version {
		return compound.MaxResultSize(r)
	}
	args := r.Args // decode a copy, to leave the arguments for the procedure
	switch r.Procedure {
	case nfs3.ProcRead:
		return readHeader + int(min(nfs3.ReadRead(&args).Count, MaxTransfer))
	case nfs3.ProcReaddir, nfs3.ProcReaddirplus:
		return int(min(nfs3.ReadReaddir(&args, r.Procedure == nfs3.ProcReaddirplus).MaxCount, MaxTransfer))
	}
	return 1 << 10
}

// serve dispatches a call of the NFS program.
func (d *Door) serve(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	if r.Version == nfs4.Version {
		return d.v4.Serve(ctx, r)
	}
	if int(r.Procedure) >= len(table) {
		return rpcmsg.ProcUnavail
	}
	p := &table[r.Procedure]
	c := &call{d: d, r: r}
	c.Context = &c.fsal
	var ok bool
	if c.fsal, ok = d.layer.Begin(ctx, r); !ok {
		return r.Refuse(rpcmsg.AuthBadCred)
	}
	run := func() rpcmsg.AcceptStat {
		p.run(c)
		c.fsal.End()
		if r.Args.End() != nil {
			return rpcmsg.GarbageArgs
		}
		return rpcmsg.Success
	}
	if p.nonIdempotent {
		c.key = keyOf(r)
		return d.replies.execOnce(c.key, r, run, func() bool { return !c.retryLater })
	}
	return run()
}

// find resolves a filehandle and checks that the user may use its mount. An unlinked file is stale.
func (c *call) find(filehandle []byte) (*fsal.Target, error) {
	return c.usable(c.findAttrs(filehandle))
}

// findAttrs is like find without the check of the user. It serves the calls that a client makes while
// mounting, which reveal only attributes.
func (c *call) findAttrs(filehandle []byte) (*fsal.Target, error) {
	return c.findIf(filehandle, (*fsal.Target).CheckLinked)
}

// findReadable is like find, but also accepts a file that a rename has recently replaced (N3).
func (c *call) findReadable(filehandle []byte) (*fsal.Target, error) {
	return c.usable(c.findIf(filehandle, c.fsal.CheckReadable))
}

func (c *call) usable(t *fsal.Target, err error) (*fsal.Target, error) {
	if err == nil {
		err = c.fsal.MayUse(t)
	}
	return t, err
}

func (c *call) findIf(filehandle []byte, check func(*fsal.Target) error) (*fsal.Target, error) {
	if c.r.Args.End() != nil { // serve replies with GARBAGE_ARGS
		return nil, fsal.ErrBadHandle
	}
	t, err := c.fsal.Find(filehandle)
	if err == nil {
		err = check(t)
	}
	if err != nil {
		return nil, err
	}
	return t, nil
}

// findForChange is like findWritable, and also admits the connection as a writer (fsal.Call.Admit).
func (c *call) findForChange(filehandle []byte) (*fsal.Target, error) {
	t, err := c.findWritable(filehandle)
	if err == nil {
		err = c.fsal.Admit(t.Volume)
	}
	return t, err
}

// findWritable is like find, but fails in a read-only export.
func (c *call) findWritable(filehandle []byte) (*fsal.Target, error) {
	t, err := c.find(filehandle)
	if err == nil {
		err = t.Writable()
	}
	return t, err
}

// filehandle returns the filehandle of ino in the same mount as t.
func (c *call) filehandle(t *fsal.Target, ino fsapi.Ino) []byte {
	h := t.Handle
	h.Ino = ino
	return c.d.layer.EncodeHandle(h)
}

// appendStatus appends the nfsstat3 for err, and logs I/O errors and delays.
func (c *call) appendStatus(err error) {
	s := fsal.StatusOf(err)
	away := errors.Is(err, vfs.ErrAway) // the session has logged that once
	switch {
	case away && c.r.Procedure != nfs3.ProcWrite && c.r.Procedure != nfs3.ProcCommit: // see "Soft mounts" in doc.go
		s = nfs3.IO
	case errors.Is(err, fsal.ErrBadHandle):
		s = nfs3.BadHandle
	case c.fsal.OutcomeUnknown(err):
		s = nfs3.Jukebox
	}
	c.retryLater = s == nfs3.Jukebox
	if !away && (s == nfs3.IO || s == nfs3.Jukebox && fsapi.KindOf(err) != fsapi.Interrupted) {
		c.d.o.Log.Warn("nfs: a call failed", "client", c.r.Client, "procedure", c.r.Procedure, "err", err)
	}
	c.r.Results = xdr.AppendUint32(c.r.Results, uint32(s))
}

// appendPostOp appends a post_op_attr. a is nil if the attributes are unavailable.
func (c *call) appendPostOp(t *fsal.Target, a *fsapi.Attr) {
	if a == nil {
		c.r.Results = nfs3.AppendPost(c.r.Results, nil)
		return
	}
	n := attrOf(t, a)
	c.r.Results = nfs3.AppendPost(c.r.Results, &n)
}

// appendWcc appends the weak cache consistency data of t, which this call has changed 0 or 1 times. A client
// keeps its cache if the pre-operation attributes match its own, so they are omitted if any other change came
// in between.
func (c *call) appendWcc(t *fsal.Target, changes uint64) {
	after := t.CurrentAttrs(c)
	if after == nil {
		c.r.Results = nfs3.AppendWcc(c.r.Results, nil, nil)
		return
	}
	n := attrOf(t, after)
	var b *nfs3.WccAttr
	if changes == 0 && after.Change == t.Attrs.Change || changes == 1 && fsal.ChangedOnce(t.Attrs.Change, after) {
		b = &nfs3.WccAttr{Size: uint64(t.Attrs.Size), Mtime: nfs3.TimeOf(t.Attrs.Mtime), Ctime: nfs3.TimeOf(t.Attrs.Ctime)}
	}
	c.r.Results = nfs3.AppendWcc(c.r.Results, b, &n)
}

// syncMetadata returns err if it is set. Otherwise it makes the call's metadata changes durable (N1).
func (c *call) syncMetadata(t *fsal.Target, err error) error {
	if err != nil {
		return err
	}
	return c.d.layer.SyncMetadata(c, t.Volume)
}

// requestID identifies the call's non-idempotent change (N4). The hash is unique across clients, so it needs
// no slot.
func (c *call) requestID() fsapi.RequestID { return fsapi.RequestID{ID: string(c.key[:])} }
