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

// Options configures a Server. Layer, Key, Lease, Clock and Log are required.
type Options struct {
	Layer *fsal.Layer
	// Key is shared by all NFS servers of a store. Its hash is the server scope, which tells clients where
	// they may reclaim their state.
	Key  []byte
	Host vfs.HostID
	// Original maps a volume's current ID to the ID that it was created with, which filehandles use. It may
	// be nil if volumes never move.
	Original func(fsapi.VolumeID) fsapi.VolumeID
	// Names returns the sorted names of all volumes in a new slice. If nil, there is only the default volume.
	Names        func() []string
	Lease, Grace time.Duration
	Delegations  bool
	Cluster      bool // clients may fail over to another node while this one is running
	Clock        clock.Clock
	Log          *slog.Logger
}

// Server serves COMPOUND calls. It is safe for concurrent use.
type Server struct {
	o     Options
	state *state.Table
	scope string
	fixed [3]nfs4.FSAttrs // by minor version
}

// failoverAllowance extends the lease in a cluster beyond the advertised time. A client cannot renew while it
// fails over: a change that it retransmits to the new node waits up to 10 seconds for the old node to lose
// its session with the leader.
const failoverAllowance = 15 * time.Second

// New returns a Server, which the caller must close.
func New(o Options) *Server {
	sum := sha256.Sum256(append([]byte("server scope "), o.Key...))
	s := &Server{o: o, scope: "strake-" + hex.EncodeToString(sum[:8])}
	lease := o.Lease
	if o.Cluster {
		lease += failoverAllowance
	}
	s.state = state.New(state.Options{
		Volumes: originalVolumes{o.Layer.Volumes(), o.Original},
		Host:    o.Host, Lease: lease, Grace: o.Grace, Clock: o.Clock, Log: o.Log,
	})
	for minor := range s.fixed {
		s.fixed[minor] = fixedAttrs(uint32(minor), o.Lease)
	}
	return s
}

// originalVolumes resolves a volume's name to the ID that it was created with.
type originalVolumes struct {
	export.Volumes
	original func(fsapi.VolumeID) fsapi.VolumeID
}

// Number implements export.Volumes.
func (v originalVolumes) Number(name string) (fsapi.VolumeID, error) {
	id, err := v.Volumes.Number(name)
	if err == nil && v.original != nil {
		id = v.original(id)
	}
	return id, err
}

func (s *Server) volumes() export.Volumes { return originalVolumes{s.o.Layer.Volumes(), s.o.Original} }

// Close releases all clients, which may reclaim their state from the next server. No call may be in flight.
func (s *Server) Close() { s.state.Close() }

// Mounts returns the exports that clients with a valid lease have used.
func (s *Server) Mounts() []state.Mount { return s.state.Mounts() }

// smallResult is an upper bound, in bytes, for a result without data, names or an ACL.
const smallResult = 512

// MaxResultSize implements oncrpc.Program.MaxResultSize: it estimates the size of the reply in bytes.
func MaxResultSize(r *oncrpc.Request) int {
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

// Serve implements oncrpc.Program.Serve. It rejects calls over UDP.
func (s *Server) Serve(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	if r.Procedure != nfs4.ProcCompound || r.Back == nil {
		return rpcmsg.ProcUnavail
	}
	c := &compound{s: s, serverCtx: ctx, r: r, headerOffset: len(r.Results), maxReply: state.MaxMessage}
	var ok bool
	if c.call, ok = s.o.Layer.Begin(ctx, r); !ok {
		return r.Refuse(rpcmsg.AuthBadCred)
	}
	defer c.call.End()
	var err error
	if c.args, err = nfs4.ReadCompound(r.Args, state.MaxOps); err != nil && len(c.args.Ops) == 0 {
		return rpcmsg.GarbageArgs
	}
	r.Results = nfs4.AppendReplyHeader(r.Results, nfs4.OK, c.args.Tag, 0)
	c.resultsOffset = len(r.Results)
	switch {
	case c.args.Minor == 0 && len(clientExports(c)) == 0: // mount.nfs tries 4.0 last, and shows the user that error
		c.status = statusOf(denyMount(c, "/"))
	case c.args.Minor < 1 || c.args.Minor > 2:
		c.status = nfs4.ErrMinorVersMismatch
	case err != nil: // execute no part of a malformed compound
		c.fail(c.args.Ops[len(c.args.Ops)-1].Op(), nfs4.ErrBadXDR)
	case len(c.args.Ops) > 0:
		c.serve()
	}
	c.finish()
	return rpcmsg.Success
}
