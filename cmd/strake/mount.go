package main

import (
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
)

type mountCmd struct {
	Dir    string `arg:"" help:"Directory to mount at." type:"path"`
	Volume string `help:"Volume (default: the default one)." short:"V"`

	Via   string `help:"Protocol: fuse, nfs or 9p. The local server serves a FUSE mount, or with --server this program does (on macOS through a private NFS socket). The kernel mounts nfs and 9p; --server HOST[:PORT] then names an NFS or 9P server." enum:"fuse,nfs,9p" default:"fuse"`
	Path  string `in:"volume,serverless" help:"Directory of the volume, with --via nfs or 9p (default: all of it)." placeholder:"PATH"`
	Print bool   `help:"With --via nfs or 9p: only print the command of mount(8), and the line for /etc/fstab."`

	User       string `help:"With --server: mount as this user or access key instead of with a token, under the user's uid and policies." placeholder:"NAME"`
	SecretFile string `help:"File that holds the secret of --user (default: the variable STRAKE_SECRET)." type:"path" placeholder:"FILE"`

	Foreground bool `help:"With --server: stay in the foreground until unmounted, as service managers expect."`

	Replace bool `help:"With --server: take over the mount that another process serves at the directory, as after an upgrade or with a new token. Its programs only wait."`

	Memory sizeFlag `help:"With --server: soft limit of the mount's process, which sizes its caches and buffers (0: it follows the machine or control group)." placeholder:"SIZE"`

	Options string `help:"Mount options, as for mount(8): ro, suid, dev, noexec, noatime, noallow_other. With --server, spool=DIR keeps unsent changes in DIR, and spool=off makes each close wait for the server instead. With --user, uid=N and gid=N set the local owner. With --via nfs or 9p, the options go to the kernel." short:"o" placeholder:"LIST"`

	Connected bool               `hidden:"" help:"Mount the server that strake connect has saved, whatever else the flags name."`
	saved     *connection.Server // nil: the flags name the server
}

// Run mounts in one of three ways. The kernel's own client mounts NFS and 9P. A separate process (attach) serves a
// FUSE mount of a remote server, of a cluster with failover, or of a volume in an additional metadata group. The
// local server serves any other FUSE mount itself.
func (c *mountCmd) Run(g *globals) error {
	if !hasServer && (c.Via == "fuse" || runtime.GOOS == "windows") {
		return fsapi.Errorf(fsapi.NotSupported, "this build mounts nothing itself. %s", otherMounts(runtime.GOOS, g.Server))
	}
	if c.Memory != 0 && c.Memory < memory.Least {
		return fsapi.Errorf(fsapi.Invalid, "--memory is %v: want at least %v", c.Memory, memory.Least)
	}
	if s, err := c.savedServer(g); err != nil {
		return err
	} else if s != nil {
		return c.attachSaved(g, s)
	}
	if c.User != "" || c.SecretFile != "" {
		if c.User == "" || g.Server == "" || c.Via != "fuse" || c.Path != "" || c.Print {
			return fsapi.Errorf(fsapi.Invalid, "a user mounts by FUSE, with: strake mount DIR --server https://HOST:PORT --user NAME --secret-file FILE")
		}
		return c.attach(g, g.Server)
	}
	if c.Via != "fuse" {
		return c.byKernel(g)
	}
	if c.Path != "" || c.Print {
		return fsapi.Errorf(fsapi.Invalid, "--path and --print are for --via nfs and --via 9p")
	}
	if at, err := g.remoteServer(); err != nil || at != "" {
		if err != nil {
			return err
		}
		return c.attach(g, at)
	}
	if failover, err := g.client().HasFailover(g.ctx); err == nil && failover { // the mount must follow the leader
		return c.attach(g, "")
	}
	if c.Volume != "" {
		v, err := client.Invoke(g.ctx, g.client(), apiv1.ShowVolume, api.Named{Name: c.Volume})
		if err == nil && v.Group != 0 { // another group's leader serves the volume
			return c.attach(g, "")
		}
	}
	if c.Memory != 0 {
		return fsapi.Errorf(fsapi.Invalid, "--memory is for a mount from another machine: this one is part of the server, under its memory.limit")
	}
	if c.Replace {
		return fsapi.Errorf(fsapi.Invalid, "--replace is for a mount from another machine: this one is part of the server, and lasts through its restart")
	}
	if c.Foreground {
		return fsapi.Errorf(fsapi.Invalid, "--foreground is for a mount from another machine: give --server")
	}
	m, err := client.Invoke(g.ctx, g.client(), apiv1.Mount,
		api.MountReq{Volume: c.Volume, Dir: c.Dir, AllowOther: mayAllowOther(serverUser(g)), Options: c.Options})
	if err != nil {
		return err
	}
	return c.mounted(g, m.HidesFiles)
}

// otherMounts explains how to mount with the operating system's own clients, for builds that cannot mount.
func otherMounts(system, server string) string {
	host := "HOST"
	if u, err := url.Parse(server); err == nil && u.Hostname() != "" {
		host = u.Hostname()
	} else if h, _, err := net.SplitHostPort(server); err == nil {
		host = h
	}
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	dav := "https://" + host + ":7422/"
	switch system {
	case "windows":
		return `By SMB, after 'strake samba enable' on the server: net use S: \\` + host +
			`\strake /user:NAME *. By WebDAV, for files up to 50 MB: net use S: ` + dav + " /user:ACCESS_KEY *"
	case "darwin":
		return "In Finder, Go, Connect to Server: smb://" + host + "/strake after 'strake samba enable' on the server, or " +
			dav + ". By NFS: sudo strake mount --via nfs --server " + host + " /Volumes/strake"
	}
	return "By WebDAV: " + dav + ". By the kernel: --via nfs or --via 9p, with --server " + host
}

func (c *mountCmd) mounted(g *globals, hides bool) error {
	text := "mounted at %s"
	const hidden = "the files that were there are hidden until it is unmounted"
	if hides && g.JSON {
		fmt.Fprintln(os.Stderr, "strake:", hidden)
	} else if hides {
		text += "; " + hidden
	}
	return g.out.done(map[string]string{"mount": c.Dir}, text, c.Dir)
}

// byKernel mounts with the kernel's NFS or 9P client.
func (c *mountCmd) byKernel(g *globals) error {
	g.local = true
	t := kernelmount.Target{Via: c.Via, Path: path.Join("/", c.Volume, c.Path), Dir: c.Dir, Options: c.Options}
	if err := locate(g, &t); err != nil {
		return err
	}
	p, err := kernelmount.This().Plan(g.ctx, t)
	if err != nil {
		return err
	}
	if c.Print {
		p.Predict(g.ctx)
		return g.out.value(map[string]string{"command": p.Command(), "fstab": p.Fstab()}, func(w io.Writer) {
			fmt.Fprintf(w, "%s\n\n# or in /etc/fstab:\n%s\n", p.Command(), p.Fstab())
		})
	}
	hides, err := p.Mount(g.ctx)
	if err != nil {
		return err
	}
	if p.Refusal != nil {
		fmt.Fprintln(os.Stderr, "strake: mounted with NFS version 3, as the server or this kernel refuses version 4 here")
	}
	for _, n := range p.Notes {
		fmt.Fprintln(os.Stderr, "strake:", n)
	}
	return c.mounted(g, hides)
}

// locate fills in the address of t's NFS or 9P server. A --server without a scheme is that address. Otherwise
// locate asks the Strake server where its door listens.
func locate(g *globals, t *kernelmount.Target) error {
	if strings.Contains(g.Server, ",") {
		return fsapi.Errorf(fsapi.NotSupported, "--server names several nodes, of which %s takes one: name one, or mount by fuse", t.Via)
	}
	if g.Server != "" && !strings.Contains(g.Server, "://") {
		host, port, err := net.SplitHostPort(g.Server)
		if err != nil { // no port
			host, port = strings.Trim(g.Server, "[]"), strconv.Itoa(kernelmount.DefaultPort(t.Via))
		}
		t.Host = host
		if t.Port, err = strconv.Atoi(port); err != nil {
			return fsapi.Errorf(fsapi.Invalid, "--server %s: give HOST:PORT", g.Server)
		}
		t.Locks = t.Via == kernelmount.NFS && kernelmount.Locks(g.ctx, host)
		return nil
	}
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ListDoors, api.Empty{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(l.Doors, func(d api.Door) bool { return d.Name == t.Via })
	if i < 0 {
		section := map[string]string{kernelmount.NFS: "nfs", kernelmount.NineP: "ninep"}[t.Via]
		return fsapi.Errorf(fsapi.NotSupported, "the server does not serve %s: set listen in [%s] of its configuration, and restart it", t.Via, section)
	}
	return setDoorAddress(g, l.Doors[i], t)
}

// setDoorAddress sets t to the socket, or the host and port, at which this machine reaches a door.
func setDoorAddress(g *globals, d api.Door, t *kernelmount.Target) error {
	if g.Server == "" && d.Socket != "" {
		t.Socket = d.Socket
		return nil
	}
	host, port, err := net.SplitHostPort(d.Listen)
	if err != nil {
		return fsapi.Errorf(fsapi.NotSupported, "the server serves %s by a socket of its own machine only", d.Name)
	}
	if t.Port, err = strconv.Atoi(port); err != nil {
		return fsapi.Errorf(fsapi.Other, "the server says that %s listens at %s", d.Name, d.Listen)
	}
	ip := net.ParseIP(host)
	if g.Server != "" {
		u, err := url.Parse(g.Server)
		if err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "--server")
		}
		if t.Host = u.Hostname(); ip.IsLoopback() && !net.ParseIP(t.Host).IsLoopback() && t.Host != "localhost" {
			return fsapi.Errorf(fsapi.NotSupported, "%s serves %s to its own machine only: set listen in its configuration", t.Host, d.Name)
		}
		t.Locks = t.Via == kernelmount.NFS && kernelmount.Locks(g.ctx, t.Host)
		return nil
	}
	if t.Host = host; ip.IsUnspecified() {
		t.Host = "127.0.0.1"
	}
	return nil
}

type umountCmd struct {
	Dir   string `arg:"" help:"Directory it is mounted at." type:"path"`
	Force bool   `help:"Disconnect programs that have files open there, and do not wait for an unreachable server. A remote mount with a spool keeps its unsent changes on this machine, and the next mount of the volume sends them."`
}

func (c *umountCmd) Run(g *globals) error {
	g.local = true
	dir := filepath.Clean(c.Dir)
	err := detach(g, dir, c.Force)
	if fsapi.KindOf(err) != fsapi.NotExist {
		if err != nil {
			return err
		}
		if s, err := savedServer(); err == nil && s.Dir != "" && realPath(s.Dir) == realPath(dir) {
			_, kept, _ := mountState(g.ctx, s)
			printUnsent(onTerminal(os.Stderr), s.Dir, &kept, false)
		}
		return g.out.done(map[string]string{"mount": c.Dir}, "unmounted %s", c.Dir)
	}
	if t := kernelmount.This().Mounted(dir); t == kernelmount.NFS || t == kernelmount.NineP || !hasServer {
		err = kernelmount.Unmount(g.ctx, dir)
	} else {
		_, err = client.Invoke(g.ctx, g.client(), apiv1.Unmount, api.MountReq{Dir: dir, Force: c.Force})
		if fsapi.KindOf(err) == fsapi.NoDevice && t == "" {
			err = fsapi.Errorf(fsapi.NotExist, "no Strake volume is mounted at %s", dir)
		} else if fsapi.KindOf(err) == fsapi.NoDevice && removeParked(dir) {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	return g.out.done(map[string]string{"mount": c.Dir}, "unmounted %s", c.Dir)
}
