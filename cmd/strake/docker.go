//go:build linux && !clientonly

package main

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/client/plugin/docker"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dockerCmds are the commands for Docker and Podman.
type dockerCmds struct {
	Docker dockerCmd `cmd:"" group:"programs" help:"Run the volume plugin for Docker and Podman. It stays in the foreground."`
}

type dockerCmd struct {
	Name   string `help:"Name of the plugin: what docker volume create --driver takes." default:"strake"`
	Socket string `help:"Socket to serve (default: /run/docker/plugins/NAME.sock, where Docker looks)." type:"path" placeholder:"FILE"`
	Via    string `help:"How to mount: fuse, nfs or 9p. The local server serves a FUSE mount, or with --server a separate process does; the kernel mounts nfs and 9p from any server (default: fuse; with --server nfs, unless the server belongs to a cluster with failover)." enum:",fuse,nfs,9p" default:""`
	Volume string `help:"Strake volume for Docker volumes that name none (default: the default one)." short:"V"`
	Path   string `in:"volume,serverless" help:"Directory in it that has a directory for each Docker volume." default:"/docker"`
	Mounts string `help:"Directory of this machine for the mounts (default: /run/strake/NAME)." type:"path" placeholder:"DIR"`
	Host   string `help:"Where a managed plugin sees the root directory of the machine." type:"path" hidden:""`
}

// Help implements kong.HelpProvider.
func (c *dockerCmd) Help() string {
	return `Needs root. Then, with Docker:

    docker volume create --driver strake --opt quota=10GiB data
    docker run --volume data:/data IMAGE

Options of docker volume create: quota, inodes, policy, uid, gid, mode; volume and path to keep the files elsewhere.

Examples:

    strake docker
    strake docker --server https://nas:7420 --token-file /etc/strake/token --via fuse
    strake docker --server https://nas1:7420,https://nas2:7420,https://nas3:7420 --token-file /etc/strake/token`
}

func (c *dockerCmd) Run(g *globals) error {
	g.local = true
	if os.Geteuid() != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "the plugin mounts volumes: run it as root")
	}
	if c.Name == "" || strings.ContainsAny(c.Name, "/\x00") || strings.HasPrefix(c.Name, ".") {
		return fsapi.Errorf(fsapi.Invalid, "--name %q: want a name such as strake", c.Name)
	}
	c.Socket = cmp.Or(c.Socket, filepath.Join("/run/docker/plugins", c.Name+".sock"))
	c.Mounts = cmp.Or(c.Mounts, filepath.Join("/run/strake", c.Name))
	data := g.Data
	for _, file := range []*string{&g.Data, &g.TokenFile, &g.CA} {
		*file = c.hostPath(*file)
	}
	o := docker.Options{
		Client: g.client(), Volume: c.Volume, Path: c.Path, Mounts: c.Mounts, Host: c.Host, Via: c.Via, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Target: func(_ context.Context, via string) (kernelmount.Target, error) {
			t := kernelmount.Target{Via: via}
			err := locate(g, &t)
			t.Socket = c.hostPath(t.Socket)
			return t, err
		},
	}
	o.Remote = fusemount.Options{Name: "docker-" + c.Name, Server: g.Server, Token: g.Token, CA: g.CA, Data: data}
	if g.Server == "" && c.Via == "" {
		o.Via = docker.FUSE
	}
	d, err := docker.New(o)
	if err != nil {
		return err
	}
	return d.Serve(g.ctx, c.Socket)
}

// hostPath translates a path on the host to the path at which a managed plugin sees it.
func (c *dockerCmd) hostPath(path string) string {
	if path == "" {
		return ""
	}
	return filepath.Join(c.Host, path)
}
