package main

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type flushCmd struct {
	Copies     bool `help:"Wait also until every copy that a policy asks for is written."`
	AcceptLoss bool `help:"Keep all files that are known to lack writes as they are, and stop reporting them."`
}

// Help implements kong.HelpProvider.
func (c *flushCmd) Help() string {
	return `It returns when everything that was written before is durable: through any protocol, and with the copy of the metadata on the drives.

It covers what the kernel still holds for the server's own mounts, and for your mounts of that server on this machine. Unlike plain sync(1), it works on every kernel, waits as long as it takes, and reports failures. Use it before a machine is switched off, a disk pulled, or a snapshot taken of the virtual machine or its disks.`
}

func (c *flushCmd) Run(g *globals) error {
	server := g.client()
	var lost error // reported last, so that everything else is saved
	req := apiv1.FlushRequest{AcceptLoss: c.AcceptLoss}
	flush := func() error {
		_, err := client.Invoke(g.ctx, server, apiv1.Flush, req)
		req.AcceptLoss = false // the user has not seen the losses that are found from here on
		if errors.Is(err, fsapi.Lost) {
			lost = cmp.Or(lost, err)
			return nil
		}
		return err
	}
	// The server comes first, so that a stuck mount cannot keep everything else from being saved.
	if err := flush(); err != nil {
		return err
	}
	if err := syncMounts(g.ctx, server); err != nil {
		return errors.Join(err, lost)
	}
	if err := syncRemoteMounts(g.ctx, g); err != nil {
		return errors.Join(err, lost)
	}
	if err := flush(); err != nil { // for what the mounts have sent
		return errors.Join(err, lost)
	}
	result := "all that was written is durable"
	if c.Copies {
		left, err := awaitBacklog(g, server)
		if err != nil {
			return errors.Join(err, lost)
		}
		// Even if no backlog was seen, the last copy may have been recorded after the first flush.
		if err := flush(); err != nil {
			return errors.Join(err, lost)
		}
		if left.BehindBytes > 0 {
			result += ", with its permanent copies; " + behindLine(left)
		} else {
			result += ", with all its copies"
		}
	}
	if lost != nil {
		return lost
	}
	return g.out.done(api.Empty{}, "%s", result)
}

// awaitBacklog returns the server's backlog once it has no copies left to write.
func awaitBacklog(g *globals, server *client.Client) (api.Backlog, error) {
	bar := newProgress(g)
	defer bar.clear()
	for first := int64(0); ; {
		w, err := client.Invoke(g.ctx, server, apiv1.ShowJournal, api.Empty{})
		if err != nil {
			return w.Backlog, err
		}
		left := w.Backlog.Segments + w.Backlog.Paths
		if left == 0 {
			return w.Backlog, nil
		}
		first = max(first, left)
		bar.show("copies", first-left, first, count)
		if err := clock.Sleep(g.ctx, clock.Real, 500*time.Millisecond); err != nil {
			return w.Backlog, err
		}
	}
}

// syncMounts flushes the kernel's dirty pages for the server's mounts on this machine. Servers before 0.26.0 do not
// do that in their flush.
func syncMounts(ctx context.Context, server *client.Client) error {
	l, err := client.Invoke(ctx, server, apiv1.ListDoors, api.Empty{})
	if err != nil {
		return err
	}
	here := volumeMounts("/")
	for _, d := range l.Doors {
		for _, m := range d.Mounts {
			dir, err := filepath.EvalSymlinks(m.Dir)
			if err != nil || !slices.Contains(here, dir) { // a mount of another machine, or one that has ended
				continue
			}
			if err := transfer.NewLocal(dir).Sync(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}
