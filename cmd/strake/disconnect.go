package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type disconnectCmd struct {
	Force bool `help:"Disconnect even if files are open or the server is unreachable. Unsaved data is never sent."`
}

func (c *disconnectCmd) Run(g *globals) error {
	file, err := connection.DefaultFile()
	if err != nil {
		return err
	}
	s, err := file.Open(searchNetwork)
	if errors.Is(err, fsapi.Corrupt) && c.Force {
		if err := errors.Join(connection.RemoveLogin(g.ctx), file.Remove()); err != nil {
			return err
		}
		return g.out.done(api.PairedDevice{}, "removed the damaged connection; on the server, 'strake client remove' ends its access")
	}
	if err != nil {
		return err
	}
	if err := c.leave(g, s); err != nil {
		return err
	}
	if err := errors.Join(connection.RemoveLogin(g.ctx), file.Remove()); err != nil {
		return err
	}
	if s.Dir != "" {
		releaseMountPoint(s)
		forgetOffline(s)
		if at := strayDir(s); at != "" {
			fmt.Fprintf(onTerminal(os.Stderr), "strake: files that were saved while nothing was mounted are not on the server: they stay in %q\n", at)
		}
	}
	return g.out.done(s.Device, "disconnected from %s", s.Address())
}

// leave unmounts and then revokes this computer's access key, in that order because the mount needs the key to
// save its writes. Without --force it refuses to revoke the key while the server lacks changes that could still be
// sent.
func (c *disconnectCmd) leave(g *globals, s *connection.Server) error {
	before, reachErr := ownDevices(g.ctx, s)
	refused := errors.Is(reachErr, fsapi.Unauthorized)
	if g.ctx.Err() != nil {
		return reachErr
	}
	if reachErr != nil && !refused && !c.Force {
		return fmt.Errorf("%w\nNothing was changed. 'strake disconnect --force' disconnects without the server, "+
			"and never sends what is not saved there", reachErr)
	}
	var made []api.Grant
	if i := slices.IndexFunc(before.Devices, func(d api.PairedDevice) bool { return d.ID == s.Device.ID }); i >= 0 {
		made = before.Devices[i].Made
	}
	if err := confirmRevocation(g, made, "To keep them, first revoke this computer in the console."); err != nil {
		return err
	}
	if s.Dir != "" {
		switch err := detach(g, s.Dir, c.Force); {
		case err == nil || errors.Is(err, fsapi.NotExist):
		case errors.Is(err, fsapi.Lost) && (refused || c.Force): // it is unmounted
			fmt.Fprintln(onTerminal(os.Stderr), "strake:", err)
		default:
			return err
		}
		if _, kept, _ := mountState(g.ctx, s); kept.UnsentFiles > 0 && !refused && !c.Force {
			return fsapi.Errorf(fsapi.Busy, "the server lacks changes of %s that this computer keeps: run 'strake connect', "+
				"and wait until 'strake status' says that everything is saved", number(int64(kept.UnsentFiles), "file"))
		}
	}
	switch {
	case refused:
		return nil
	case reachErr != nil:
		fmt.Fprintf(onTerminal(os.Stderr),
			"strake: the server did not answer, and still lists this computer: there, run 'strake client remove %s'\n", s.Device.ID)
		return nil
	}
	own, err := ownDevices(g.ctx, s)
	if err != nil {
		return err
	}
	if !c.Force && slices.ContainsFunc(own.Devices, func(d api.PairedDevice) bool { return d.ID == s.Device.ID && d.Mounted }) {
		return fsapi.Errorf(fsapi.Busy, "this computer has another mount of the server: end it with 'strake umount DIR', and run this again")
	}
	if err := revokeSelf(g.ctx, s); err != nil {
		return err
	}
	printGrants(onTerminal(os.Stderr), "strake: these were made on this computer, and have ended with it:", made)
	return nil
}

// revokeSelf has the server delete this computer's access key.
func revokeSelf(ctx context.Context, s *connection.Server) error {
	c := s.Client()
	defer c.CloseIdle()
	_, err := client.Invoke(ctx, c, apiv1.RevokePaired, api.PairedRevoke{Name: s.Device.ID})
	if err != nil { // only the answer may have been lost
		if _, again := ownDevices(ctx, s); errors.Is(again, fsapi.Unauthorized) {
			return nil
		}
	}
	return err
}
