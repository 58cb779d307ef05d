package daemon

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/move"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// s3Door is the S3 door with its address.
type s3Door struct {
	server   *s3.Server // not embedded, to hide Retire: no successor may serve while requests still run here
	urls     func() []string
	listen   string
	endLoops func() // cancels the lifecycle and webhook loops; waits for them unless the server is stopping
}

func openS3(_ context.Context, s *server, c *config.Config) (door, error) {
	h := s.host(c)
	l, secure, urls, err := h.listenWeb("s3", h.cfg.S3.TLSCert, h.cfg.S3.TLSKey)
	if l == nil {
		return nil, err
	}
	if addr := l.Addr().String(); secure == nil && discovery.IsNonLoopback(addr) {
		s.log.Warn("the S3 door listens beyond this machine without TLS: eavesdroppers can read data (s3.tls_cert)", "listen", addr)
	}
	vols := &bucketVolumes{cfg: c, keys: s.store.Keys, volumes: s.store.Volumes, routes: s.stack.routes, moves: s.stack.moves}
	hooks, err := vols.hooks()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	o := h.s3Options()
	o.VolumeNames, o.RemoteBuckets = vols.otherVolumes, vols.remoteBuckets
	o.SetRetention, o.IsEncrypted = vols.retain, vols.encrypted
	o.Tiers, o.WebIdentity = s.stack.admin.Tiers, s.stack.admin.SignIn.Session
	o.Groups, o.BucketVolumes = &s.stack.routes.Feeds, s.stack.admin.Buckets
	o.Webhooks, o.Feed, o.Cursors = hooks, s.store.Volumes.Feed(), s.store.Meta
	o.Replicated = s.term != nil
	o.Health = func(ctx context.Context, p httpdoor.Probe) error {
		return leader.Prober{Admin: s.clusterAdmin(), Doors: s.mayServe, Unsaved: func() error { return s.unsaved().Failed }}.Check(ctx, p)
	}
	o.Ages = s.store.Meta.Ages
	d := s3.New(o)
	ctx, cancel := context.WithCancel(s.store.Context())
	var loops sync.WaitGroup
	if !s.store.Drives.Guard.ReadOnly() {
		loops.Go(func() { d.RunLifecycles(ctx) })
		for name := range hooks {
			loops.Go(func() { d.RunWebhook(ctx, name) })
		}
	}
	s.background("loops of S3", func(context.Context) error { loops.Wait(); return nil })
	return &s3Door{d.Serve(l, secure), urls, l.Addr().String(), func() {
		// At a stop, the loops may be waiting for mounts to reconnect, until the session door closes after this one. The
		// store waits for them then.
		if cancel(); s.ready.Load() {
			loops.Wait()
		}
	}}, nil
}

// Shutdown implements door.
func (d *s3Door) Shutdown(ctx context.Context) error {
	defer d.endLoops()
	return d.server.Shutdown(ctx)
}

func openNodeS3(_ context.Context, h *doorHost) (door, error) {
	l, secure, urls, err := h.listenWeb("s3", h.cfg.S3.TLSCert, h.cfg.S3.TLSKey)
	if l == nil {
		return nil, err
	}
	o := h.s3Options()
	o.SetRetention, o.IsEncrypted, o.RemoteVolumes = h.node.Volumes.Retain, h.node.Volumes.Encrypted, true
	return &s3Door{s3.New(o).Serve(l, secure), urls, l.Addr().String(), func() {}}, nil
}

// State implements health.DoorReporter.
func (d *s3Door) State() api.Door {
	return api.Door{Name: "s3", Listen: d.listen, URL: d.urls()[0], Connections: d.server.Connections()}
}

func (h *doorHost) s3Options() s3.Options {
	c := &h.cfg.S3
	return s3.Options{
		Volumes: h.volumes, Access: h.access, Users: h.users, Region: c.Region, Domains: c.Domains, Clock: h.clock, Log: h.log, Audit: h.audit,
		KMSKeyIDs: c.KMSKeyIDs, WebsiteDomains: c.WebsiteDomains, CORSOrigins: func() []string { return h.live.Now().S3.CORSOrigins },
	}
}

func (d *s3Door) Announce(p *banner.Printer) {
	p.Line("s3      %s (path-style; buckets are the directories at the root)", d.urls()[0])
}

// bucketVolumes implements the S3 door's callbacks about volumes, including those in other metadata groups.
type bucketVolumes struct {
	cfg     *config.Config
	keys    *keyring.Keyring
	volumes *volumes.Table
	routes  *route.Table
	moves   *move.Mover
}

// hooks returns the configured webhooks with their tokens.
func (n *bucketVolumes) hooks() (map[string]s3.Webhook, error) {
	hooks := map[string]s3.Webhook{}
	for _, w := range n.cfg.Webhooks {
		h := s3.Webhook{URL: w.URL}
		if w.TokenFile != "" {
			b, err := textfile.Read(w.TokenFile)
			if err != nil {
				return nil, fsapi.Errorf(fsapi.Invalid, "webhook %s: token_file: %w", w.Name, err)
			}
			h.Token = strings.TrimSpace(string(textfile.Decode(b)))
		}
		hooks[w.Name] = h
	}
	return hooks, nil
}

// otherVolumes lists the local volumes, except the default one and those that are still being moved here.
func (n *bucketVolumes) otherVolumes() (names []string) {
	for _, v := range n.volumes.All() {
		if name := v.Name(); name != "" && name != n.cfg.Volume.Name && !n.moves.Incoming(name) {
			names = append(names, name)
		}
	}
	return names
}

// retain sets a file's retention and legal hold.
func (n *bucketVolumes) retain(ctx context.Context, volume string, ino fsapi.Ino, r policy.Retained, override policy.Override) error {
	if l := n.routes.Named(volume); l != nil {
		return l.Retain(ctx, ino, r, override)
	}
	v, err := n.volumes.Get(volume)
	if err != nil {
		return err
	}
	return v.Local.SetRetention(ctx, fsapi.Root, ino, r, override)
}

// encrypted reports whether a volume's content is encrypted.
func (n *bucketVolumes) encrypted(volume string) bool {
	if l := n.routes.Named(volume); l != nil {
		return l.Record().Encrypted
	}
	v, err := n.volumes.Get(volume)
	if err != nil {
		return false
	}
	_, c, err := n.keys.Current(v.ID)
	return err == nil && c != fsapi.CipherNone
}

// remoteBuckets implements s3.Options.RemoteBuckets. If a group is unreachable, its buckets are listed as they
// were at their creation.
func (n *bucketVolumes) remoteBuckets(ctx context.Context) (list []s3.RemoteBucket) {
	if n.routes.Empty() {
		return nil
	}
	for _, v := range n.routes.List(ctx, api.VolumesReq{Brief: true, Buckets: true}, func(string) error { return nil }) {
		if !v.Deleting {
			list = append(list, s3.RemoteBucket{Name: v.Name, Created: v.Created, Settings: v.BucketSettings})
		}
	}
	return list
}
