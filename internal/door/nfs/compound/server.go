package compound

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/door/nfs/state"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// Options of New. Layer, Key, Lease, Clock and Log must be set.
type Options struct {
	Layer *fsal.Layer
	// Key is the same at all doors of a store. Clients learn a hash of it, by which they know where they may reclaim.
	Key  []byte
	Host vfs.HostID
	// Original is the number that a volume was created with, which its filehandles keep; nil: volumes do not move.
	Original func(fsapi.VolumeID) fsapi.VolumeID
	// Names returns those of all volumes, sorted, in a new slice; nil: there is only the default one.
	Names        func() []string
	Lease, Grace time.Duration
	Delegations  bool
	Cluster      bool // clients may go on at another door while this one lives
	Clock        clock.Clock
	Log          *slog.Logger
}

// Server answers calls. Safe for concurrent use.
type Server struct {
	o     Options
	state *state.Table
	scope string
	fixed [3]nfs4.FSAttrs // by minor version
}

// movingTime is how much longer than its lease a client of a cluster may be silent. On its way to another door it can renew
// nothing: a change that it repeats there waits for up to 10 seconds, until the node that it came through has lost its session.
const movingTime = 15 * time.Second

// New makes a Server. Close ends it.
func New(o Options) *Server {
	sum := sha256.Sum256(append([]byte("server scope "), o.Key...))
	s := &Server{o: o, scope: "strake-" + hex.EncodeToString(sum[:8])}
	patience := o.Lease
	if o.Cluster {
		patience += movingTime
	}
	s.state = state.New(state.Options{
		Volumes: originals{o.Layer.Volumes(), o.Original},
		Host:    o.Host, Lease: patience, Grace: o.Grace, Clock: o.Clock, Log: o.Log,
	})
	for minor := range s.fixed {
		s.fixed[minor] = fixedAttrs(uint32(minor), o.Lease)
	}
	return s
}

// originals finds volumes by the numbers that they were created with.
type originals struct {
	export.Volumes
	original func(fsapi.VolumeID) fsapi.VolumeID
}

// Number implements export.Volumes.
func (v originals) Number(name string) (fsapi.VolumeID, error) {
	id, err := v.Volumes.Number(name)
	if err == nil && v.original != nil {
		id = v.original(id)
	}
	return id, err
}

func (s *Server) volumes() export.Volumes { return originals{s.o.Layer.Volumes(), s.o.Original} }

// Close ends all clients, which may reclaim at the next door. No call may be under way.
func (s *Server) Close() { s.state.Close() }

// Mounts are the exports that clients use.
func (s *Server) Mounts() []state.Mount { return s.state.Mounts() }

// smallResult is a bound of the result of an operation that has no data, names or ACL in it, in bytes.
const smallResult = 512

// Weigh is oncrpc.Program.Weigh.
func Weigh(r *oncrpc.Request) int {
	m, _ := nfs4.ReadCompound(r.Args, state.MaxOps)
	size := 2 * smallResult
	for _, a := range m.Ops {
		switch a := a.(type) {
		case *nfs4.ReadArgs:
			size += int(min(a.Count, fsal.MaxTransfer))
		case *nfs4.ReaddirArgs:
			size += int(min(a.MaxCount, fsal.MaxTransfer))
		case *nfs4.GetXattrArgs, *nfs4.ListXattrsArgs:
			size += fsapi.MaxXattr
		}
	}
	return min(size, state.MaxMessage)
}

// Serve is oncrpc.Program.Serve, for calls on connections.
func (s *Server) Serve(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	if r.Procedure != nfs4.ProcCompound || r.Back == nil {
		return rpcmsg.ProcUnavail
	}
	c := &compound{s: s, server: ctx, r: r, start: len(r.Results), room: state.MaxMessage}
	var ok bool
	if c.call, ok = s.o.Layer.Begin(ctx, r); !ok {
		return r.Refuse(rpcmsg.AuthBadCred)
	}
	defer c.call.End()
	var err error
	if c.m, err = nfs4.ReadCompound(r.Args, state.MaxOps); err != nil && len(c.m.Ops) == 0 {
		return rpcmsg.GarbageArgs
	}
	r.Results = nfs4.AppendReplyHeader(r.Results, nfs4.OK, c.m.Tag, 0)
	c.body = len(r.Results)
	switch {
	case c.m.Minor == 0 && len(admitted(c)) == 0: // mount.nfs tries 4.0 last, and shows that error
		c.status = statusOf(refuse(c, "/"))
	case c.m.Minor < 1 || c.m.Minor > 2:
		c.status = nfs4.ErrMinorVersMismatch
	case err != nil: // none of the operations is carried out
		c.fail(c.m.Ops[len(c.m.Ops)-1].Op(), nfs4.ErrBadXDR)
	case len(c.m.Ops) > 0:
		c.serve()
	}
	c.finish()
	return rpcmsg.Success
}
