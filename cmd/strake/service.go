package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/launchd"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// serviceLabel names the server's job in launchd.
const serviceLabel = "io.github.strakefs.server"

type serviceCmd struct {
	Install serviceInstallCmd `cmd:"" help:"Start the server now, and at each login; with sudo, at each boot. Run it again to change the flags, or after an upgrade."`
	Remove  serviceRemoveCmd  `cmd:"" help:"Stop the server, and no longer start it automatically. The data stays."`
}

type serviceInstallCmd struct {
	Config string `help:"Configuration file (TOML)." type:"existingfile" placeholder:"FILE"`
	Mount  string `help:"Directory to mount the default volume at." type:"path" placeholder:"DIR"`
}

// service identifies the launchd domain and the user of the server's job.
type service struct {
	domain launchd.Domain
	user   *user.User // runs the server
	boot   bool       // the domain is the system's
}

// findService returns the service of the invoking user. With sudo, the job starts at boot but still runs as that
// user, who owns the data directory and the mount.
func findService() (service, error) {
	if runtime.GOOS != "darwin" {
		return service{}, fsapi.Errorf(fsapi.NotSupported,
			"'strake service' is for launchd on macOS. On Linux, install the package, and run: sudo systemctl enable --now strake")
	}
	uid := os.Getuid()
	id := strconv.Itoa(uid)
	if by := os.Getenv("SUDO_UID"); uid == 0 && by != "" {
		id = by
	}
	u, err := user.LookupId(id)
	if err != nil {
		return service{}, fsapi.Wrap(fsapi.NotExist, err, "find the user of the service")
	}
	if uid == 0 {
		return service{launchd.System(), u, true}, nil
	}
	return service{launchd.Login(uid, u.HomeDir), u, false}, nil
}

// sudo reports whether root installs the service for another user.
func (s service) sudo() bool { return s.boot && s.user.Uid != "0" }

// defaultData returns the default data directory of the service's user, which under sudo differs from root's.
func (s service) defaultData() string {
	if s.sudo() {
		return userData(s.user.HomeDir)
	}
	return defaultData()
}

// job returns the launchd job that runs program as a server on a data directory.
func (c *serviceInstallCmd) job(s service, program, data string) *launchd.Job {
	j := &launchd.Job{Label: serviceLabel, Log: "/Library/Logs/strake.log"}
	if s.user.Uid != "0" {
		j.Log = filepath.Join(s.user.HomeDir, j.Log)
	}
	if s.sudo() {
		j.User = s.user.Username
	}
	j.Args = []string{program, "serve", "--data", data}
	if c.Config != "" {
		j.Args = append(j.Args, "--config", c.Config)
	}
	if c.Mount != "" {
		j.Args = append(j.Args, "--mount", c.Mount)
	}
	return j
}

func (c *serviceInstallCmd) Run(g *globals) error {
	s, err := findService()
	if err != nil {
		return err
	}
	cfg, err := config.Load(c.Config, func(string) string { return "" }) // the job does not get this environment
	if err != nil {
		return err
	}
	data := g.Data
	if data == defaultData() {
		if data, err = filepath.Abs(cmp.Or(cfg.Data.Dir, s.defaultData())); err != nil {
			return err
		}
	}
	job := c.job(s, ownProgram(), data)
	if _, err := client.Invoke(g.ctx, client.Dial("", "", data), apiv1.ListDoors, api.Empty{}); err == nil && !s.domain.Loaded(g.ctx, serviceLabel) {
		return fsapi.Errorf(fsapi.Busy, "a server runs on %s already: stop it first, with Ctrl-C, "+
			"or with 'strake service remove' as it was installed, with or without sudo", data)
	}
	if err := s.createLog(job.Log); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "create the log")
	}
	if err := s.domain.Install(g.ctx, job); err != nil {
		if !s.boot {
			err = fmt.Errorf("%w. Without a login at the screen, as over SSH, use sudo", err)
		}
		return err
	}
	when, disks := "login", ""
	if s.boot {
		when, disks = "boot", ". macOS now mounts external disks at boot, too"
		if err := s.domain.MountDisksAtBoot(g.ctx); err != nil {
			disks = ""
			printWarning("drives on external disks will be offline until a user logs in: " + err.Error())
		}
	}
	return g.out.done(map[string]string{"job": s.domain.Path(serviceLabel), "data": data, "log": job.Log},
		"the server starts now and at each %s, as %s, on %s. Its log is %s; 'strake status' shows whether it runs%s", when, s.user.Username, data, job.Log, disks)
}

// createLog creates the log if it is missing. Only the user may read it, because it contains names of files and users.
func (s service) createLog(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	uid, err := strconv.Atoi(s.user.Uid)
	if err == nil {
		err = f.Chown(uid, -1)
	}
	return errors.Join(err, f.Close())
}

type serviceRemoveCmd struct{}

func (c *serviceRemoveCmd) Run(g *globals) error {
	s, err := findService()
	if err != nil {
		return err
	}
	err = s.domain.Remove(g.ctx, serviceLabel)
	if errors.Is(err, fsapi.NotExist) {
		return fmt.Errorf("%w: run this as the service was installed, with or without sudo", err)
	}
	if err != nil {
		return err
	}
	return g.out.done(map[string]string{"job": s.domain.Path(serviceLabel)}, "the server has stopped, and starts no more; its data stays")
}
