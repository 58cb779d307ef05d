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
)

// call is one of NFS.
type call struct {
	context.Context // &fsal
	fsal            fsal.Call
	d               *Door
	r               *oncrpc.Request

	key callKey // of a call that must not happen twice
	// unsettled: the reply only asks the client to call again, and must not be kept.
	unsettled bool
}

// procedure is what a call does. The results of one that fails begin with the status, too.
type procedure struct {
	run func(c *call)
	// once: what it does must not happen twice.
	once bool
}

// procedures are those of NFS.
func procedures() [nfs3.ProcCommit + 1]procedure {
	return [...]procedure{
		nfs3.ProcGetattr:     {run: (*call).getattr},
		nfs3.ProcSetattr:     {run: (*call).setattr, once: true},
		nfs3.ProcLookup:      {run: (*call).lookup},
		nfs3.ProcAccess:      {run: (*call).access},
		nfs3.ProcReadlink:    {run: (*call).readlink},
		nfs3.ProcRead:        {run: (*call).read},
		nfs3.ProcWrite:       {run: (*call).write},
		nfs3.ProcCreate:      {run: (*call).create, once: true},
		nfs3.ProcMkdir:       {run: (*call).mkdir, once: true},
		nfs3.ProcSymlink:     {run: (*call).symlink, once: true},
		nfs3.ProcMknod:       {run: (*call).mknod, once: true},
		nfs3.ProcRemove:      {run: (*call).remove, once: true},
		nfs3.ProcRmdir:       {run: (*call).rmdir, once: true},
		nfs3.ProcRename:      {run: (*call).rename, once: true},
		nfs3.ProcLink:        {run: (*call).link, once: true},
		nfs3.ProcReaddir:     {run: (*call).readdir},
		nfs3.ProcReaddirplus: {run: (*call).readdirplus},
		nfs3.ProcFsstat:      {run: (*call).fsstat},
		nfs3.ProcFsinfo:      {run: (*call).fsinfo},
		nfs3.ProcPathconf:    {run: (*call).pathconf},
		nfs3.ProcCommit:      {run: (*call).commit},
	}
}

var table = procedures()

// weigh says how many bytes the results of a call may take.
func weigh(r *oncrpc.Request) int {
	if r.Version == nfs4.Version {
		return compound.Weigh(r)
	}
	args := r.Args // a copy, which is read instead
	switch r.Procedure {
	case nfs3.ProcRead:
		return readHeader + int(min(nfs3.ReadRead(&args).Count, MaxTransfer))
	case nfs3.ProcReaddir, nfs3.ProcReaddirplus:
		return int(min(nfs3.ReadReaddir(&args, r.Procedure == nfs3.ProcReaddirplus).Most, MaxTransfer))
	}
	return 1 << 10
}

// serve answers the calls of NFS.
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
	if p.once {
		c.key = keyOf(r)
		return d.replies.once(c.key, r, run, func() bool { return !c.unsettled })
	}
	return run()
}

// find is the file of a handle, which is stale once the file has no name any more. Its export
// may be read-only.
func (c *call) find(filehandle []byte) (*fsal.Target, error) {
	return c.usable(c.findAttrs(filehandle))
}

// findAttrs is find for the calls by which a client mounts, which tell only attributes.
func (c *call) findAttrs(filehandle []byte) (*fsal.Target, error) {
	return c.findIf(filehandle, (*fsal.Target).Named)
}

// findReadable is find for the calls that a reader makes.
func (c *call) findReadable(filehandle []byte) (*fsal.Target, error) {
	return c.usable(c.findIf(filehandle, c.fsal.Readable))
}

func (c *call) usable(t *fsal.Target, err error) (*fsal.Target, error) {
	if err == nil {
		err = c.fsal.MayUse(t)
	}
	return t, err
}

func (c *call) findIf(filehandle []byte, check func(*fsal.Target) error) (*fsal.Target, error) {
	if c.r.Args.End() != nil { // the reply will say so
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

// change is find for a file that is to be changed.
func (c *call) change(filehandle []byte) (*fsal.Target, error) {
	t, err := c.writable(filehandle)
	if err == nil {
		err = c.fsal.Admit(t.Volume)
	}
	return t, err
}

// writable is find in an export that is not read-only.
func (c *call) writable(filehandle []byte) (*fsal.Target, error) {
	t, err := c.find(filehandle)
	if err == nil {
		err = t.Writable()
	}
	return t, err
}

// seal is the handle of another file beside the target.
func (c *call) seal(t *fsal.Target, ino fsapi.Ino) []byte {
	h := t.Handle
	h.Ino = ino
	return c.d.layer.Seal(h)
}

// status begins the results. What is wrong with the file that a handle stands for is wrong
// with the handle.
func (c *call) status(err error) {
	s := fsal.StatusOf(err)
	switch {
	case errors.Is(err, fsal.ErrBadHandle):
		s = nfs3.BadHandle
	case c.fsal.Unsettled(err):
		s = nfs3.Jukebox
	}
	c.unsettled = s == nfs3.Jukebox
	if s == nfs3.IO || s == nfs3.Jukebox && fsapi.KindOf(err) != fsapi.Interrupted {
		c.d.o.Log.Warn("nfs: a call failed", "client", c.r.Client, "procedure", c.r.Procedure, "err", err)
	}
	c.r.Results = xdr.AppendUint32(c.r.Results, uint32(s))
}

// post appends attributes after an operation; a may be nil.
func (c *call) post(t *fsal.Target, a *fsapi.Attr) {
	if a == nil {
		c.r.Results = nfs3.AppendPost(c.r.Results, nil)
		return
	}
	n := attrOf(t.Volume, a)
	c.r.Results = nfs3.AppendPost(c.r.Results, &n)
}

// wcc appends what the target was like before and after a call that changed it so many times.
// Clients take the first for what they know, so that it must not be there if somebody else
// changed the target in between.
func (c *call) wcc(t *fsal.Target, changes uint64) {
	after := t.Attr(c)
	if after == nil {
		c.r.Results = nfs3.AppendWcc(c.r.Results, nil, nil)
		return
	}
	n := attrOf(t.Volume, after)
	var b *nfs3.Before
	if changes == 0 && after.Change == t.Was.Change || changes == 1 && fsal.ChangedOnce(t.Was.Change, after) {
		b = &nfs3.Before{Size: uint64(t.Was.Size), Mtime: nfs3.TimeOf(t.Was.Mtime), Ctime: nfs3.TimeOf(t.Was.Ctime)}
	}
	c.r.Results = nfs3.AppendWcc(c.r.Results, b, &n)
}

// settle makes durable what a call did to a volume's names and attributes (N1), where it
// succeeded.
func (c *call) settle(t *fsal.Target, err error) error {
	if err != nil {
		return err
	}
	return c.d.layer.Settle(c, t.Volume)
}

// request identifies the one change of the call that must not happen twice (N4). The call's hash needs no slot.
func (c *call) request() fsapi.RequestID { return fsapi.RequestID{ID: string(c.key[:])} }
