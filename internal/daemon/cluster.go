package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"

	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/ops/top"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// openNodes opens the leader's view of the other nodes. The store's metadata is open, its drives are not.
func (s *stack) openNodes(ctx context.Context, _ datadir.Mode) (err error) {
	st := s.store
	o := leader.Options{
		Node: &st.Node, Meta: st.Meta, Space: st.Space, Incarnation: st.Incarnation, Settings: s.settings,
		Part: s.part, Port: &s.part.Host.Port, Member: s.part.Member, Map: s.part.Host.Map,
		Drives: func() *drives.Manager { return st.DriveManager },
		Blob:   func() *blob.Store { return st.Blob },
		Upkeep: func() *upkeep.Upkeep { return st.Upkeep },
		Tally:  func() *redundancy.Tally { return st.Tally },
		ContinueEpoch: func(ctx context.Context, was, term uint64) error {
			return backup.ContinueEpoch(ctx, st.Meta, was, term)
		},
		DirtyInodes: func(id fsapi.VolumeID) local.InoRanges {
			if sessions := st.Sessions.Load(); sessions != nil && !sessions.InGrace(id) {
				if v := st.Volumes.ByID(id); v != nil {
					return v.Local.DirtyInodes()
				}
			}
			return local.AllInodes()
		},
		ServersChanged: func() {
			if sessions := st.Sessions.Load(); sessions != nil {
				sessions.AnnounceServers()
			}
		},
	}
	if s.term != nil {
		o.Term = s.term
	}
	s.nodes, err = leader.Open(ctx, o)
	return err
}

func (s *stack) newStaging() {
	s.staging = leader.NewStaging(func() *leader.Nodes { return s.nodes }, func() *blob.Store { return s.store.Blob })
}

func (s *server) clusterAdmin() *leader.Admin {
	return leader.NewAdmin(s.stack.nodes, leader.AdminOptions{
		Volumes: s.store.Volumes, Groups: s.stack.groups, Drives: s.stack.admin.Drives, Survival: s.stack.survival,
		Status: s.status, Ready: s.isReady, RaiseCopies: s.stack.admin.Volumes.RaiseCopies, HandOverMounts: s.handOverMounts,
		CopiesInUse: func(ctx context.Context) ([][]fsapi.CopySpec, error) { return admin.CopiesInUse(ctx, s.store.Meta) },
		Problems: func(ctx context.Context) ([]problem.Problem, error) {
			found, _, err := s.checker().Problems(ctx)
			return found, err
		},
		Create: func(ctx context.Context) error { return s.cluster.Create(ctx) }, // its door opens after the REST door
		MayServe: func(ctx context.Context) error {
			if err := s.storeServes(); err != nil || s.term == nil {
				return err
			}
			return s.term.Engine.Confirm(ctx)
		},
		Authority: s.certs.AuthorityPair,
	})
}

func (s *server) clusterEndpoints() []rest.Endpoint { return s.clusterAdmin().Endpoints() }

func openClusterDoor(_ context.Context, s *server, _ *config.Config) (door, error) {
	s.cluster = leader.NewServer(s.clusterAdmin(), &forward.Receiver{
		Gates: s.gates, Config: s.live, Ready: s.ready.Load,
		OwnTLS: func() (*tls.Config, error) { return s.certs.OwnTLS(s.store.Context()) },
	})
	return s.cluster, s.cluster.Start()
}

// listenFor opens the port of a door. It returns nil if the door's configuration section turns it off.
func (s *server) listenFor(section string, c *config.Config) (net.Listener, error) {
	return s.gates.Listen(section, c, func() []string {
		now := &s.live.Now().TLS // may change while the door is open
		return slices.Concat(s.stack.nodes.Hosts(), now.Names, now.Domains)
	})
}

func (s *server) newCertificates() *certs.Set {
	st := s.store
	return certs.New(certs.Options{
		Config: func() *config.TLS { return &s.live.Now().TLS }, FS: st.FS, AuthorityDir: st.Dir.TLS(), ACMEDir: st.Dir.ACME(), Meta: st.Meta, Keys: st.Keys,
		ReadOnly: st.Follower != nil, Voters: s.term != nil, Hosts: s.stack.nodes.Hosts, Clock: st.Clock, Log: s.log,
	})
}

// tlsDoor manages the certificates as a door, because they may need a listener for ACME HTTP challenges.
type tlsDoor struct{ *certs.Set }

// openTLS loads the certificates for the doors after it.
func openTLS(ctx context.Context, s *server, _ *config.Config) (door, error) {
	return tlsDoor{s.certs}, s.certs.Load(ctx)
}

func (d tlsDoor) adjust(ctx context.Context, _, _ *config.Config) (bool, error) {
	return true, d.Load(ctx)
}

// certificates returns the certificates in use, by name. It returns none until all doors are open.
func (s *server) certificates() map[string]*x509.Certificate {
	if !s.ready.Load() {
		return map[string]*x509.Certificate{}
	}
	return s.certs.Served()
}

func (s *server) topEndpoints() []rest.Endpoint {
	st := s.store
	return top.New(top.Options{
		Hub: st.Trace.Hub(), Meta: st.Meta, Blob: st.Blob, Drives: st.Drives, Volumes: st.Volumes, Budget: st.Budget, Clock: st.Clock,
		Jobs: st.Upkeep.Runner.Jobs, DescribeJob: s.stack.admin.Jobs.Describe, Routes: s.stack.routes,
		AdoptJob: s.stack.admin.All.AdoptJob, FindUser: st.Users.Find,
	}).Endpoints()
}
