//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/client/samba"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/core/telemetry"
)

// sambaScale sizes the caches of each user's mount. The server on this machine has its own.
const sambaScale = 0.1

// open checks that this process can change Samba.
func (c *sambaConf) open(g *globals) (samba.Samba, error) {
	s := samba.Samba{Conf: c.SmbConf}
	switch {
	case runtime.GOOS != "linux":
		return s, fsapi.Errorf(fsapi.NotSupported, "strake samba needs Linux: Finder and Explorer reach this server by WebDAV")
	case g.Server != "":
		return s, fsapi.Errorf(fsapi.Invalid, "strake samba runs on the server's machine: leave out --server, and give --data if needed")
	case os.Geteuid() != 0:
		return s, fsapi.Errorf(fsapi.NotPermitted, "only root can change Samba and its accounts: run this with sudo, and with --data %s", g.Data)
	}
	return s, samba.CheckInstalled(g.ctx)
}

// sambaShare is the result of strake samba enable.
type sambaShare struct {
	Share string `json:"share"`
	// TimeMachine is the name of the share for backups, if there is one.
	TimeMachine string         `json:"time_machine_share,omitempty"`
	Running     bool           `json:"smbd_running"`
	People      []samba.Person `json:"users"`
}

// minTimeMachine catches a size without its unit.
const minTimeMachine = 1 << 30

func (c *sambaEnableCmd) shares() samba.Shares {
	return samba.Shares{Name: c.Share, TimeMachine: c.TimeMachine != 0}
}

func (c *sambaEnableCmd) Run(g *globals) error {
	if c.TimeMachine != 0 && c.TimeMachine < minTimeMachine {
		return fsapi.Errorf(fsapi.Invalid,
			"--time-machine %s is too small for a backup: give about twice the size of a Mac's disk, as in 1TiB",
			size(int64(c.TimeMachine)))
	}
	s, err := c.open(g)
	if err != nil {
		return err
	}
	if !c.Foreground && !samba.HasSystemd() {
		return fsapi.Errorf(fsapi.NotSupported,
			"this machine has no systemd to keep the users in step: have its service manager run 'strake samba enable --foreground'")
	}
	block, err := s.Plan(g.ctx, c.shares())
	if err != nil {
		return err
	}
	server := client.Dial("", "", g.Data)
	if c.Volume != "" {
		if _, err := client.Invoke(g.ctx, server, apiv1.ShowVolume, api.Named{Name: c.Volume}); err != nil {
			return err
		}
	}
	now, err := client.Invoke(g.ctx, server, apiv1.SetSamba, api.SambaSet{Enabled: true})
	if err != nil {
		return err
	}
	if c.TimeMachine == 0 && s.OffersTimeMachine() {
		fmt.Fprintln(os.Stderr, "warning: the share for Time Machine is removed, so Macs no longer back up. Their backups stay: "+
			"run this again with --time-machine SIZE to offer them")
	}
	if err := s.Configure(g.ctx, block); err != nil {
		return err
	}
	if c.Foreground {
		return c.follow(g, s, server, func() {
			sdnotify.Notify("READY=1")
			_ = c.describe(g, s, now.Users) // the log says the same
		})
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	command := []string{self, "samba", "enable", "--foreground", "--data=" + g.Data, "--smb-conf=" + c.SmbConf, "--share=" + c.Share, "--volume=" + c.Volume}
	if c.TimeMachine != 0 {
		command = append(command, fmt.Sprintf("--time-machine=%d", int64(c.TimeMachine)))
	}
	if err := samba.StartService(g.ctx, command); err != nil {
		return fmt.Errorf("%w. 'journalctl -u %s' says why; then run this again, or 'strake samba disable'", err, samba.Service)
	}
	return c.describe(g, s, now.Users)
}

func (c *sambaEnableCmd) describe(g *globals, s samba.Samba, users []api.SambaUser) error {
	people, err := s.People(g.ctx, users)
	if err != nil {
		return err
	}
	out := sambaShare{Share: c.Share, TimeMachine: c.shares().Backups(), Running: s.Running(g.ctx), People: people}
	host, _ := os.Hostname() // it is only shown
	return g.out.value(out, func(w io.Writer) {
		fmt.Fprintf(w, "People open \\\\%s\\%s in Windows, or smb://%[1]s/%[2]s on a Mac, with their name and password.\n", host, c.Share)
		if out.TimeMachine != "" {
			fmt.Fprintf(w, "For Time Machine, a Mac connects to smb://%s/%s. Each person has %s there.\n", host, out.TimeMachine, size(int64(c.TimeMachine)))
			fmt.Fprintf(w, "That is a volume %sNAME-ID, which starts with the same copies as the files, also in a bucket.\n", api.TimeMachinePrefix)
		}
		for _, p := range people {
			fmt.Fprintf(w, "  %s: %s\n", p.Name, cmp.Or(p.Obstacle, "can connect"))
		}
		if !out.Running {
			fmt.Fprintln(w, "note: smbd is not running. Start it, as with: systemctl enable --now smbd")
		}
	})
}

func (c *sambaEnableCmd) follow(g *globals, s samba.Samba, server *client.Client, ready func()) error {
	log, err := telemetry.NewLogger(os.Stderr, "info", "text")
	if err != nil {
		return err
	}
	return s.Follow(g.ctx, samba.Options{
		Ready: ready, GiveUp: g.signals.holdExit(), Log: log, TimeMachine: c.TimeMachine != 0,
		Users: func(ctx context.Context) ([]api.SambaUser, error) {
			list, err := client.Invoke(ctx, server, apiv1.ListSambaUsers, api.Empty{})
			return list.Users, err
		},
		Events: func(ctx context.Context, u api.SambaUser, fn func(*api.Event)) error {
			return server.SambaEvents(ctx, c.Volume, u.ID, fn)
		},
		Mount: func(ctx context.Context, m samba.Mount) error {
			volume, path := c.Volume, apiv1.SambaSession.Root()
			if m.Backups {
				volume, path = m.User.TimeMachineVolume(), apiv1.TimeMachineSession.Root()
				if err := c.prepareBackups(ctx, server, volume); err != nil {
					return err
				}
			}
			return mount.Run(ctx, m.GiveUp, mount.Options{
				// All have the same source, by which Samba knows them for one file system.
				Server: "samba", Volume: volume, Dir: m.Dir, AllowOther: true, Embedded: true, Scale: sambaScale, Revoked: m.Revoked,
				LocalUser: &mount.LocalUser{Uid: m.Uid, Gid: m.Gid, Private: true}, HasFailover: func() bool { return false },
				Places: g.spoolPlaces(), User: m.User.ID,
				Dial: func(ctx context.Context, _ bool) (net.Conn, error) {
					return server.Upgrade(ctx, path+"/"+m.User.ID, api.SessionProtocol)
				},
			}, func(bool) { m.Ready() })
		},
	})
}

// prepareBackups creates a person's Time Machine volume, or updates its quota. A Mac treats the quota as the size
// of the disk, and deletes its oldest backups to stay within it. The backups therefore get a volume of their own,
// where neither the trash nor the snapshots of the shared files retain them.
func (c *sambaEnableCmd) prepareBackups(ctx context.Context, server *client.Client, volume string) error {
	limit := int64(c.TimeMachine)
	_, err := client.Invoke(ctx, server, apiv1.SetVolume, api.VolumeSet{Name: volume, QuotaBytes: &limit})
	if !errors.Is(err, fsapi.NotExist) {
		return err
	}
	files, err := client.Invoke(ctx, server, apiv1.ShowPolicy, api.PathReq{Volume: c.Volume, Path: "/"})
	if err != nil {
		return err
	}
	create := api.VolumeCreate{Name: volume, Policy: "trash=off", QuotaBytes: limit}
	for setting := range strings.FieldsSeq(files.Explicit) {
		if c.Volume != "" && strings.HasPrefix(setting, "copies=") { // those of the default volume are inherited
			create.Policy += " " + setting
		}
	}
	_, err = client.Invoke(ctx, server, apiv1.CreateVolume, create)
	return err
}

func (c *sambaDisableCmd) Run(g *globals) error {
	s, err := c.open(g)
	if err != nil {
		return err
	}
	if err := samba.RemoveService(g.ctx); err != nil {
		return err
	}
	if err := s.Remove(g.ctx); err != nil {
		return err
	}
	off, err := client.Invoke(g.ctx, client.Dial("", "", g.Data), apiv1.SetSamba, api.SambaSet{})
	if err != nil {
		return fmt.Errorf("the share and its accounts are removed, but the server still has the hashes for SMB: run this again (%w)", err)
	}
	return g.out.done(off, "the share and its accounts are removed")
}
