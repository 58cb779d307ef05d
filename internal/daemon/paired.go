package daemon

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/ops/paired"
)

// pairedEndpoints are the routes of paired devices.
func (s *server) pairedEndpoints() []rest.Endpoint {
	st := s.store
	return paired.New(paired.Options{
		Store: st.Owner().Store.String(), DefaultUser: firstUserName, Users: st.Users, Grants: s.stack.admin.Grants, Clock: st.Clock, Config: s.live.Now,
		REST: s.restURLs, WebDAV: s.webdavURLs, Trust: s.certs.Trust, Sessions: st.Sessions.Load,
		Cluster: func() (api.Cluster, error) { return s.stack.nodes.Describe() },
		Publish: func(ctx context.Context) error { return s.leases.Publish(ctx) },
		Rewind: func(ctx context.Context) (api.Rewind, error) {
			t, err := st.Meta.Timeline(ctx)
			if err != nil || t.Rewind == nil {
				return api.Rewind{}, err
			}
			return api.Rewind{At: t.Rewind.At, To: t.Rewind.To}, nil
		},
	}).Endpoints()
}
