package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

type lockCmd struct {
	List    lockListCmd    `cmd:"" help:"List the locks that are held now."`
	Release lockReleaseCmd `cmd:"" help:"Release the locks of an NFS or WebDAV client, or of a machine that is gone. It also ends the sessions of that machine's mounts."`
}

type lockListCmd struct {
	Volume string `help:"Only those in this volume." short:"V"`
}

func (c *lockListCmd) Run(g *globals) error {
	return report(g, apiv1.ListLocks, api.Named{Name: c.Volume}, func(w io.Writer, l api.Locks) {
		var t [][]any
		for _, k := range l.Locks {
			t = append(t, []any{k.Volume, cmp.Or(k.Path, "(deleted)"), lockType(&k), lockedBytes(&k), lockedBy(&k)})
		}
		rows(w, []any{"VOLUME", "PATH", "LOCK", "BYTES", "HELD BY"}, t)
	})
}

func lockType(k *api.Lock) string {
	switch k.Kind {
	case api.LockDelegation:
		return k.Type + " delegation"
	case api.LockShare:
		return "deny " + k.Type
	case api.LockGrace:
		return "grace period"
	}
	return k.Type
}

// lockedBytes formats the byte range of a lock.
func lockedBytes(k *api.Lock) string {
	switch {
	case k.Flock:
		return "flock"
	case k.End < 0 && k.Start == 0:
		return "all"
	case k.End < 0:
		return fmt.Sprintf("%d-", k.Start)
	}
	return fmt.Sprintf("%d-%d", k.Start, k.End)
}

// lockedBy describes the holder of a lock.
func lockedBy(k *api.Lock) string {
	by := k.Door
	if k.Client != "" {
		by += " " + k.Client
	}
	if k.Pid != 0 {
		by += fmt.Sprintf(", process %d", k.Pid)
	}
	if !k.Expires.IsZero() {
		by += ", until " + when(k.Expires)
	}
	return by
}

type lockReleaseCmd struct {
	Client string `arg:"" help:"Address or name of the client, as 'strake lock list' shows it; for WebDAV, the name of the user."`
}

func (c *lockReleaseCmd) Run(g *globals) error {
	f, err := client.Invoke(g.ctx, g.client(), apiv1.FreeLocks, api.Named{Name: c.Client})
	if err != nil {
		return err
	}
	return g.out.done(f, "freed %s of %s", number(int64(f.Freed), "lock"), c.Client)
}
