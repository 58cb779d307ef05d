package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/transport/stream"
)

// ownPaths are the routes that a node answers itself. A node with the keys forwards all others to the leader,
// which is safe because its administrator can read all files anyway.
var ownPaths = []string{
	apiv1.Status.Path, apiv1.ClusterStatus.Path, apiv1.ShowCluster.Pattern(), apiv1.CheckCluster.Path,
	apiv1.FindNodes.Path, apiv1.AdoptHistory.Path, apiv1.LeaveCluster.Path, apiv1.ShowConfig.Pattern(),
	apiv1.Metrics.Path, apiv1.Healthz.Path, apiv1.Readyz.Path, "/debug/", apiv1.Session.Path, apiv1.Session.Path + "/",
}

// openSocket serves the administration socket. While this node leads, the store's own door answers there.
func (l *Agent) openSocket() error {
	sock, err := stream.ListenSocket(l.Dir.Socket())
	if err != nil {
		return err
	}
	l.waiting = forward.NewForwardedGate(sock.Addr())
	l.socket = httpdoor.Serve(l.waiting, httpdoor.Options{
		Protocol: "HTTP", Door: "rest", Handler: l.handler(), Log: slog.NewLogLogger(l.Log.Handler(), slog.LevelWarn),
	})
	l.proxy.ServeSocket(sock)
	return nil
}

// handler returns the HTTP handler of the administration socket.
func (l *Agent) handler() http.Handler {
	own := l.door().Handler(true)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := l.proxy.Dial(ctx, forward.SocketPort)
		if err != nil {
			return nil, unsentError{err}
		}
		return c, nil
	}
	mux := http.NewServeMux()
	for _, path := range ownPaths {
		mux.Handle(path, own)
	}
	leader := httpdoor.WithSmallBodyRead(&httputil.ReverseProxy{
		Rewrite:       func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = "http", "home" },
		Transport:     &http.Transport{DialContext: dial, DisableCompression: true, IdleConnTimeout: time.Minute},
		FlushInterval: -1,
		ErrorLog:      slog.NewLogLogger(l.Log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if !errors.As(err, new(unsentError)) {
				rest.WriteError(w, rest.ErrLeaderChanged)
				return
			}
			if l.replica != nil {
				if text := l.replica.problem(); text != "" {
					err = errors.New(text)
				}
			}
			rest.WriteError(w, fsapi.Errorf(fsapi.NoDevice, "%w", err))
		},
	})
	// The leader authorizes Samba's users.
	for _, path := range []string{"/", apiv1.SambaSession.Root() + "/", apiv1.TimeMachineSession.Root() + "/"} {
		mux.Handle(path, leader)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case l.replica != nil && !l.replica.witness || l.Trusted() || l.part.trusted():
			mux.ServeHTTP(w, r)
		case strings.HasPrefix(r.URL.Path, apiv1.Session.Path) && l.term.Load() == 0 && l.replica == nil && l.member.Role() == member.RoleFull:
			rest.WriteError(w, fsapi.Errorf(fsapi.NoDevice, "node %s has not heard from the leader yet", l.member.Name())) // a mount waits
		case strings.HasPrefix(r.URL.Path, apiv1.Session.Path):
			rest.WriteError(w, fsapi.Errorf(fsapi.NotSupported,
				"node %s does not have the keys: 'strake mount DIR --server URL' mounts the files here", l.member.Name()))
		default:
			own.ServeHTTP(w, r)
		}
	})
}

// trusted reports whether the cluster map trusts this node of a further group. The heartbeats of a restored group do not
// say so until it has voters.
func (p *Part) trusted() bool {
	if p.Member == nil {
		return false
	}
	m, _ := p.Host.Map()
	self := m.Member(p.Member.NodeID)
	return self.Trusted()
}

// unsentError marks a request that never reached a leader, and so certainly had no effect.
type unsentError struct{ error }
