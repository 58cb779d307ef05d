package daemon

import (
	"context"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/webdav"
)

// webdavDoor is the WebDAV door with its address.
type webdavDoor struct {
	*webdav.Server
	urls   func() []string
	listen string
}

func (h *doorHost) davOptions() webdav.Options {
	return webdav.Options{Users: h.users, Tokens: h.tokens, Access: h.access, Clock: h.clock, Log: h.log, Audit: h.audit}
}

// startWebDAV creates the WebDAV handler. It outlives the listener, so that locks survive a reopening.
func (s *server) startWebDAV(ctx context.Context) error {
	o := s.host(s.live.Now()).davOptions()
	if s.writes() {
		o.Records, o.ByOrigin = s.store.Meta, s.store.Tokens.ByOrigin
		o.OpenLocal = func(who *access.Principal, name string) (*access.View, error) {
			v, err := s.store.Volumes.Get(name)
			if err != nil {
				return nil, err
			}
			return o.Access.View(who, v.Served, name), nil
		}
	}
	s.dav = webdav.New(o)
	return s.dav.Start(ctx)
}

func openWebDAV(_ context.Context, s *server, c *config.Config) (door, error) {
	return s.host(c).serveDAV(s.dav)
}

func openNodeWebDAV(_ context.Context, h *doorHost) (door, error) {
	o := h.davOptions()
	o.Locked = h.node.Locked
	return h.serveDAV(webdav.New(o))
}

func (h *doorHost) serveDAV(d *webdav.Door) (door, error) {
	l, secure, urls, err := h.listenWeb("webdav", h.cfg.WebDAV.TLSCert, h.cfg.WebDAV.TLSKey)
	if l == nil {
		return nil, err
	}
	return &webdavDoor{d.Serve(l, secure), urls, l.Addr().String()}, nil
}

// webdavURLs returns the WebDAV door's base URLs, or nil while it is closed.
func (s *server) webdavURLs() []string {
	for _, d := range doorsWith[*webdavDoor](s) {
		return d.urls()
	}
	return nil
}

// State implements health.DoorReporter.
func (d *webdavDoor) State() api.Door {
	return api.Door{Name: "webdav", Listen: d.listen, URL: d.urls()[0] + "/", Connections: d.Connections()}
}

func (d *webdavDoor) Announce(p *banner.Printer) {
	p.Line("webdav  %s/ (sign in with a name and its password, or an access key)", d.urls()[0])
}
