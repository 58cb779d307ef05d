//go:build linux && !clientonly

package main

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/client/plugin/csi"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// csiCmds are the commands that Kubernetes runs.
type csiCmds struct {
	CSI csiCmd `cmd:"" name:"csi" group:"programs" help:"Run the storage driver of Kubernetes (CSI)."`

	ServePod servePodCmd `cmd:"" group:"programs" hidden:"" help:"Run the server in a pod of the Helm chart."`
}

// Roles of the driver.
const (
	roleController = "controller"
	roleNode       = "node"
)

type csiCmd struct {
	Endpoint string   `help:"Socket to listen on." env:"CSI_ENDPOINT" default:"unix:///csi/csi.sock" placeholder:"unix:///PATH"`
	Role     []string `help:"controller creates and deletes volumes; node mounts them on this machine. Both may be given." enum:"controller,node" default:"controller,node"`
	Volume   string   `help:"Strake volume for storage classes that name none. It is created if missing." short:"V" default:"kubernetes"`
	Node     string   `help:"Name of this node (default: that of the machine)." env:"NODE_NAME" placeholder:"NAME"`
	Name     string   `help:"Name of the driver." default:"csi.strakefs.github.io"`

	Protocol   string `help:"Controller: protocol by which nodes mount a volume whose storage class names none (default: fuse if the server belongs to a cluster with failover, else nfs)." enum:",fuse,nfs,9p" default:"" placeholder:"PROTOCOL"`
	AlwaysFUSE bool   `name:"always-fuse" help:"Node: mount all volumes by FUSE, including those that were created for nfs or 9p."`
	FSGroup    bool   `name:"apply-fs-group" help:"Node: apply the fsGroup of pods in kubelet's place, and only to volumes whose top directory lacks it."`
	Mounts     string `help:"Node: directory for mounts by fuse. In a container it must be the same as on the machine (default: /var/lib/kubelet/plugins/NAME/volumes)." type:"path" placeholder:"DIR"`

	NFS   string `name:"nfs" help:"Where nodes find the NFS server (default: as the server says)." placeholder:"HOST:PORT"`
	NineP string `name:"9p" help:"Where nodes find the 9P server (default: as the server says)." placeholder:"HOST:PORT"`
	NBD   string `name:"nbd" help:"Where nodes find the NBD server. For a cluster, list all voters, separated by commas (default: as the server reports)." placeholder:"HOST:PORT,…"`
}

func (c *csiCmd) Help() string {
	return `Kubernetes starts the driver: the documentation has the Helm chart for it.

Examples:
  strake csi --role controller --server https://nas:7420 --token-file /etc/strake/token
  strake csi --role node --server https://nas:7420 --token-file /etc/strake/node-token
  strake csi --role node --nfs nas:2049 --9p nas:564 --nbd nas:10809`
}

func (c *csiCmd) Run(g *globals) error {
	g.local = true
	o := csi.Options{
		Name: c.Name, Version: api.Version(), Endpoint: c.Endpoint, Volume: c.Volume, Protocol: c.Protocol, AlwaysFUSE: c.AlwaysFUSE,
		ApplyGroup: c.FSGroup, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Locate: csi.Locator{Files: c.files(g), NBD: (&diskServers{g: g, named: c.NBD}).find},
	}
	if slices.Contains(c.Role, roleController) {
		o.Controller = g.client()
	}
	if slices.Contains(c.Role, roleNode) {
		for flag, at := range map[string]string{"--nfs": c.NFS, "--9p": c.NineP} {
			if _, _, err := hostPort(at); at != "" && err != nil {
				return fsapi.Errorf(fsapi.Invalid, "%s %s: give HOST:PORT", flag, at)
			}
		}
		if _, err := hostPorts(c.NBD); c.NBD != "" && err != nil {
			return fsapi.Errorf(fsapi.Invalid, "--nbd: %w", err)
		}
		o.Node = c.Node
		if o.Node == "" {
			var err error
			if o.Node, err = os.Hostname(); err != nil {
				return err
			}
		}
		if err := c.mounter(g, &o); err != nil {
			return err
		}
	}
	return csi.Serve(g.ctx, o, func() {
		_ = g.out.done(map[string]string{"endpoint": c.Endpoint}, "ready: %s at %s", strings.Join(c.Role, " and "), c.Endpoint)
	})
}

// mounter lets a node mount by FUSE, if it was given a server.
func (c *csiCmd) mounter(g *globals, o *csi.Options) error {
	if g.Server == "" {
		if c.AlwaysFUSE {
			return fsapi.Errorf(fsapi.Invalid, "--always-fuse needs a server: give --server and --token-file")
		}
		return nil
	}
	c.Mounts = cmp.Or(c.Mounts, filepath.Join("/var/lib/kubelet/plugins", c.Name, "volumes"))
	o.Server = g.client()
	m, err := fusemount.New(fusemount.Options{
		Name: c.Name, Dir: c.Mounts, Outside: c.Mounts, Server: g.Server, Token: g.Token, CA: g.CA, Data: g.Data, Log: o.Log,
	})
	if err == nil {
		o.Mounter = m
	}
	return err
}

func hostPort(at string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(at)
	if err == nil {
		port, err = strconv.Atoi(text)
	}
	return host, port, err
}

// files returns the function that locates the NFS or 9P server for a mount. It uses --nfs or --9p if given, and
// otherwise asks the Strake server.
func (c *csiCmd) files(g *globals) func(context.Context, *kernelmount.Target) error {
	return func(ctx context.Context, t *kernelmount.Target) (err error) {
		at := map[string]string{kernelmount.NFS: c.NFS, kernelmount.NineP: c.NineP}[t.Via]
		if at == "" {
			return locate(g, t)
		}
		if t.Host, t.Port, err = hostPort(at); err == nil {
			t.Locks = t.Via == kernelmount.NFS && kernelmount.Locks(ctx, t.Host)
		}
		return err
	}
}
