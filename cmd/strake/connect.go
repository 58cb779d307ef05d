package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/textfile"
)

type connectCmd struct {
	Code    string `arg:"" optional:"" type:"code" help:"Pairing code, from the console or strake pair. Without one, mount the server that this computer is connected to."`
	Address string `arg:"" optional:"" help:"HOST or HOST:PORT of the server (default: search the local network)."`

	Dir        string `help:"Directory to mount at (default: ~/Strake)." type:"path" placeholder:"DIR"`
	Volume     string `help:"Volume to mount (default: the default one)." short:"V"`
	Name       string `help:"Name of this computer in 'strake client list' (default: its host name)." placeholder:"NAME"`
	NoMount    bool   `help:"Only save the server, for commands such as strake ls."`
	NoLogin    bool   `help:"Do not mount again at login."`
	Foreground bool   `help:"Without a code: stay in the foreground until unmounted. This is what runs at login."`
}

// connectResult is the JSON output of 'strake connect'.
type connectResult struct {
	Server string           `json:"server"`
	Device api.PairedDevice `json:"device"`
	Mount  string           `json:"mount,omitempty"`
	Login  string           `json:"login,omitempty"` // the file that mounts at login
	Home   string           `json:"home,omitempty"`  // the user's private folder, in the mount
}

func (c *connectCmd) Run(g *globals) error {
	switch {
	case c.Code == "" && (c.Dir != "" || c.Volume != "" || c.Name != "" || c.NoMount || c.NoLogin):
		return fsapi.Errorf(fsapi.Invalid, "these flags go with a code: strake connect CODE. To mount the connected server elsewhere, run 'strake mount DIR'")
	case c.Code != "" && c.Foreground:
		return fsapi.Errorf(fsapi.Invalid, "--foreground goes without a code: connect first, and then run 'strake connect --foreground'")
	case c.NoMount && (c.Dir != "" || c.Volume != ""):
		return fsapi.Errorf(fsapi.Invalid, "--dir and --volume say what to mount: leave them out, or --no-mount")
	case c.Foreground:
		return mountAtLogin(g)
	case c.Code == "":
		return reconnect(g)
	}
	file, err := connection.DefaultFile()
	if err != nil {
		return err
	}
	o, err := c.prepare(g, file)
	if err != nil {
		return err
	}
	made, err := c.makeDir()
	if err != nil {
		return err
	}
	result, err := c.join(g, file, o, made)
	if err != nil {
		if made {
			_ = os.Remove(c.Dir) // it is empty
		}
		return err
	}
	return g.out.value(result, func(w io.Writer) { printConnected(w, g, &result) })
}

// prepare runs the checks that need no server, so that a failure does not waste the single-use pairing code.
func (c *connectCmd) prepare(g *globals, file connection.File) (o connection.JoinOptions, err error) {
	if s, err := file.Load(); err == nil {
		return o, fsapi.Errorf(fsapi.Exist, "this computer is connected to %s as %s already: run 'strake disconnect' first", s.URLs[0], s.Device.User)
	} else if !errors.Is(err, fsapi.NotExist) {
		return o, err
	}
	host, _ := os.Hostname() // "" on an error
	host, _, _ = strings.Cut(host, ".")
	o = connection.JoinOptions{Code: c.Code, Address: cmp.Or(c.Address, g.Server), Search: searchNetwork, Name: cmp.Or(c.Name, host, "computer")}
	if g.CA != "" {
		pem, err := textfile.Read(g.CA)
		if err != nil {
			return o, fsapi.Wrap(fsapi.Invalid, err, "read the certificates to trust")
		}
		o.CA = string(textfile.Decode(pem))
	}
	return o, file.Writable()
}

// makeDir sets c.Dir to an empty directory, or to "" if nothing is to be mounted.
func (c *connectCmd) makeDir() (made bool, err error) {
	if c.NoMount || !hasServer {
		c.Dir = ""
		return false, nil
	}
	if c.Dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return false, fsapi.Errorf(fsapi.Invalid, "you have no home directory: give --dir")
		}
		c.Dir = filepath.Join(home, "Strake")
	}
	if attached(c.Dir) {
		return false, fsapi.Errorf(fsapi.Busy, "a volume is mounted at %s: unmount it, or give another directory with --dir", c.Dir)
	}
	entries, err := os.ReadDir(c.Dir)
	if made = errors.Is(err, fs.ErrNotExist); made {
		err = os.MkdirAll(c.Dir, 0o700)
	}
	if err != nil {
		return false, fsapi.Errorf(fsapi.Invalid, "cannot mount at %s: give another directory with --dir (%w)", c.Dir, err)
	}
	if len(entries) > 0 {
		return false, fsapi.Errorf(fsapi.Invalid, "%s has files, which the mount would hide: give an empty or new directory with --dir", c.Dir)
	}
	return made, nil
}

// join redeems the pairing code, saves the connection, and mounts. If a step after the pairing fails, it revokes
// the new access key and undoes the local changes.
func (c *connectCmd) join(g *globals, file connection.File, o connection.JoinOptions, madeDir bool) (connectResult, error) {
	saved, err := connection.Join(g.ctx, o)
	if err != nil {
		return connectResult{}, err
	}
	saved.Dir, saved.MadeDir, saved.Volume = c.Dir, madeDir, c.Volume
	if fi, err := os.Stat(c.Dir); err == nil {
		saved.DirPerm = fi.Mode().Perm()
	}
	s := file.Server(saved, nil)
	result := connectResult{Server: s.URLs[0], Device: s.Device, Mount: s.Dir}
	if err = file.Save(saved); err == nil && s.Dir != "" {
		if !c.NoLogin {
			result.Login, err = connection.InstallLogin(ownProgram())
		}
		if err == nil {
			err = mountSaved(g, s, false)
		}
	}
	if err == nil {
		result.Home = privateFolder(g.ctx, s)
		return result, nil
	}
	if s.Dir != "" {
		releaseMountPoint(s)
		forgetOffline(s)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.ctx), time.Minute)
	defer cancel()
	if undo := errors.Join(revokeSelf(ctx, s), connection.RemoveLogin(ctx), file.Remove()); undo != nil {
		return result, fmt.Errorf("%w\nThis computer is not connected. On the server, run 'strake client remove %s': %w", err, s.Device.ID, undo)
	}
	return result, fmt.Errorf("%w\nThis computer is not connected, and the code is used up. Get a new one; with --no-mount it connects for commands only", err)
}

// privateFolder returns the local path of the user's private folder, or "" if it is unknown. The command shows it
// because a member cannot write above it.
func privateFolder(ctx context.Context, s *connection.Server) string {
	if s.Dir == "" || s.Volume != "" {
		return ""
	}
	c := s.Client()
	defer c.CloseIdle()
	me, err := client.Invoke(ctx, c, apiv1.Me, api.Empty{})
	if err != nil || me.HomeDir == "" { // it is only a hint
		return ""
	}
	return filepath.Join(s.Dir, me.HomeDir)
}

// ownProgram returns a path to this executable that stays valid after an upgrade. It prefers the link in PATH,
// because a package manager keeps the link and changes its target.
func ownProgram() string {
	self, _ := os.Executable() // on an error the mount fails, too
	if link, err := exec.LookPath("strake"); err == nil && filepath.IsAbs(link) && realPath(link) == realPath(self) {
		return link
	}
	return self
}

func printConnected(w io.Writer, g *globals, r *connectResult) {
	inert.Fprintf(w, "connected to %s as %s\n", r.Server, r.Device.User)
	switch {
	case r.Login != "":
		inert.Fprintf(w, "your files are in %s, now and after each login\n", r.Mount)
	case r.Mount != "":
		inert.Fprintf(w, "your files are in %s; after a restart, 'strake connect' mounts them again\n", r.Mount)
	case !hasServer:
		fmt.Fprintln(w, "this program does not mount: use 'strake ls', 'put' and 'get', or 'strake app-password NAME' for your file manager")
	}
	if r.Home != "" {
		inert.Fprintf(w, "your private folder is %s\n", r.Home)
	}
	if g.hasOwnServer() {
		inert.Fprintf(w, "commands such as 'strake ls' still go to this machine's own server, because %s exists\n", g.Data)
	}
}

// mountSaved mounts a saved server at its directory, and prints nothing.
func mountSaved(g *globals, s *connection.Server, foreground bool) error {
	quiet := *g
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	quiet.ctx, quiet.out = ctx, &printer{w: io.Discard}
	return (&mountCmd{Dir: s.Dir, Volume: s.Volume, Via: "fuse", Foreground: foreground}).attachSaved(&quiet, s)
}

// ownDevices asks the server for the devices of this computer's user.
func ownDevices(ctx context.Context, s *connection.Server) (api.PairedDevices, error) {
	c := s.Client()
	defer c.CloseIdle()
	return client.Invoke(ctx, c, apiv1.ListPaired, api.PairedDevicesReq{User: s.Device.User})
}

// reconnect mounts the saved server unless it is mounted. --server gives a further address.
func reconnect(g *globals) error {
	s, err := savedServer()
	if err == nil && g.Server != "" {
		err = s.Moved(g.ctx, g.Server)
	}
	if err == nil {
		c := s.Client()
		err = s.Learn(g.ctx, c)
		c.CloseIdle()
		if errors.Is(err, fsapi.NoDevice) && s.Dir != "" && (attached(s.Dir) || mountSaved(g, s, false) == nil) {
			return fmt.Errorf("%w\n%s is mounted with its offline folders, and connects when the server is reachable", err, s.Dir)
		}
	}
	if err == nil && s.Dir != "" {
		awaitMount(g.ctx, s)
		uploadStraysNow(g.ctx, s)
		if !attached(s.Dir) {
			err = mountSaved(g, s, false)
		}
	}
	if err != nil {
		return err
	}
	result := connectResult{Server: s.Address(), Device: s.Device, Mount: s.Dir}
	if s.Dir == "" {
		return g.out.done(result, "connected to %s as %s", result.Server, s.Device.User)
	}
	return g.out.done(result, "connected to %s as %s; your files are in %s", result.Server, s.Device.User, s.Dir)
}

// reconnectTimeout is longer than a mount's pause between two attempts to reach its server.
const reconnectTimeout = 15 * time.Second

// awaitMount waits until a running mount has reached the server too, so that its files can be used when connect returns.
func awaitMount(ctx context.Context, s *connection.Server) {
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	for {
		if _, state, _ := mountState(ctx, s); !state.Away || clock.Sleep(ctx, clock.Real, jobPoll) != nil {
			return
		}
	}
}

// mountAtLogin serves the mount in the foreground, even if the server is unreachable. It exits successfully
// without mounting if the computer is disconnected or revoked, or if another process has already mounted.
func mountAtLogin(g *globals) error {
	s, err := savedServer()
	if errors.Is(err, fsapi.NotExist) || err == nil && (s.Dir == "" || attached(s.Dir)) {
		return nil
	}
	if err == nil {
		err = mountSaved(g, s, true)
	}
	if g.ctx.Err() != nil && errors.Is(err, context.Canceled) { // it was asked to stop
		return nil
	}
	if errors.Is(err, fsapi.Unauthorized) { // exit with 0: the server would count restarts as password guessing
		return exitError{0, err}
	}
	return err
}
