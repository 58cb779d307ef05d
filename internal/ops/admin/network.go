package admin

import (
	"context"
	"net"
	"strings"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// Network opens the server to the local network with HTTPS, and closes it, by one change of the shared settings.
// Safe for concurrent use.
type Network struct {
	Settings *config.Live
	Nodes    *leader.Nodes
	Certs    *certs.Set
	URLs     func() []string   // of the REST door
	Doors    func() []api.Door // that are open
}

// Endpoints returns the routes of 'strake network'.
func (n *Network) Endpoints() []rest.Endpoint {
	return []rest.Endpoint{
		rest.JSON(apiv1.ShowNetwork, rest.RoleAdmin, n.show),
		rest.JSON(apiv1.SetNetwork, rest.RoleAdmin, n.change),
	}
}

func (n *Network) show(ctx context.Context, _ api.Empty) (api.Network, error) {
	now := n.Settings.Now()
	return n.describe(ctx, now.TLS.Mode == "own")
}

// describe reports the current state. If own is set, it includes the fingerprints of the store's own authority.
func (n *Network) describe(ctx context.Context, own bool) (out api.Network, err error) {
	now, nodes := n.Settings.Now(), n.Nodes.SettingsReports()
	plan := settings.PlanOpen(now, nodes, func(string) string { return "0" })
	out = api.Network{Open: settings.IsOpen(now), Console: append([]string{}, n.URLs()...), Notes: append([]string{}, plan.Notes...)}
	if out.Open {
		plan = settings.PlanClose(now, nodes)
	} else if discovery.IsNonLoopback(now.Rest.Listen) {
		out.Notes = append(out.Notes, "other machines reach the server already, but without HTTPS")
	}
	out.Notes = append(out.Notes, n.plainDoors()...)
	out.Notes = append(out.Notes, n.plainS3Losses()...)
	out.Obstacles = append([]string{}, plan.Obstacles...)
	if own && now.Rest.TLSCert == "" {
		out.Fingerprint, out.Certificate, err = n.Certs.OwnFingerprints(ctx)
	}
	if len(nodes) > 1 { // each has a certificate of its own
		out.Certificate = ""
	}
	return out, err
}

func (n *Network) change(ctx context.Context, req api.NetworkChange) (api.Network, error) {
	now, nodes := n.Settings.Now(), n.Nodes.SettingsReports()
	plan, action := settings.PlanClose(now, nodes), "close"
	if req.Open || req.Prepare {
		plan, action = settings.PlanOpen(now, nodes, n.port), "open"
	}
	if len(plan.Obstacles) > 0 {
		return api.Network{}, fsapi.Errorf(fsapi.Precondition, "%s", strings.Join(plan.Obstacles, "\n")+"\nNothing was changed")
	}
	if req.Prepare {
		audit.Note(ctx, func(e *audit.Event) { e.Resource = "prepare" })
		return n.describe(ctx, now.TLS.Mode == "own" || plan.Change.Set["tls.mode"] == "own")
	}
	if req.Open {
		if err := rest.Confirm(ctx, n.plainS3Losses()...); err != nil {
			return api.Network{}, err
		}
	}
	audit.Note(ctx, func(e *audit.Event) { e.Resource = action })
	changed, err := n.Nodes.ChangeSettings(ctx, plan.Change)
	if err != nil {
		return api.Network{}, err
	}
	out, err := n.show(context.WithoutCancel(ctx), api.Empty{}) // the change has restarted this request's listener
	if !req.Open {
		out.Notes = append([]string{}, plan.Notes...)
	}
	for _, note := range changed.Notes {
		if !strings.Contains(note, settings.KeepsOwn) { // already among the plan's notes
			out.Notes = append(out.Notes, note)
		}
	}
	return out, err
}

// plainDoors returns a note for each of S3 and WebDAV that listens on the network without HTTPS. api.Network.Open
// describes only the REST door.
func (n *Network) plainDoors() (notes []string) {
	for _, d := range n.Doors() {
		if (d.Name == "s3" || d.Name == "webdav") && servesPlainHTTP(&d) {
			notes = append(notes, "other machines reach "+d.Name+" at "+d.Listen+" without HTTPS")
		}
	}
	return notes
}

// servesPlainHTTP reports whether other machines can reach a door without HTTPS.
func servesPlainHTTP(d *api.Door) bool {
	return discovery.IsNonLoopback(d.Listen) && strings.HasPrefix(d.URL, "http://")
}

// plainS3Losses warns that opening the network breaks remote S3 clients that use plain HTTP.
func (n *Network) plainS3Losses() (losses []string) {
	for _, d := range n.Doors() {
		if d.Name == "s3" && servesPlainHTTP(&d) {
			losses = append(losses, "Opening the network switches S3 at "+d.Listen+" to HTTPS: its clients that use http:// stop working.")
		}
	}
	return losses
}

// port returns the port on which a door should listen once the network is open: its configured or default port.
// If the door had to fall back to an arbitrary port, port picks another free one.
func (n *Network) port(door string) string {
	want := forward.UsualPort(door)
	if _, port, err := net.SplitHostPort(n.Settings.Now().ListenOf(door)); err == nil {
		want = port
	}
	for _, d := range n.Doors() {
		if _, port, _ := net.SplitHostPort(d.Listen); d.Name == door && port != want {
			want = "0"
		}
	}
	if want != "0" {
		return want
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return forward.UsualPort(door) // the check of the change says whether that is free
	}
	defer func() { _ = l.Close() }() // nobody has connected
	_, port, _ := net.SplitHostPort(l.Addr().String())
	return port
}
