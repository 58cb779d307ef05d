//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/daemon"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/store/datadir"
)

// hasServer reports whether this build can run a server and serve mounts.
const hasServer = true

func (c *serveCmd) Run(g *globals) error {
	keeper.Revive()
	if err := c.bucketArgument(); err != nil {
		return err
	}
	cfg, err := c.loadToServe(g)
	if err != nil {
		return err
	}
	daemon.CloseInherited(cfg.Data.Dir)
	cfg.Engine.ReadOnly = cfg.Engine.ReadOnly || c.ReadOnly
	cfg.Fuse.Mount = cmp.Or(c.Mount, cfg.Fuse.Mount)
	cfg.Fuse.Volume = cmp.Or(c.Volume, cfg.Fuse.Volume)
	cfg.Fuse.Options = cmp.Or(c.Options, cfg.Fuse.Options)
	if err := c.drives(&cfg); err != nil {
		return err
	}
	if c.Listen != "" {
		cfg.Rest.Listen = c.Listen
		cfg.SetFlag("rest.listen")
	}
	switch {
	case c.AllowOther != nil:
		cfg.Fuse.AllowOther = *c.AllowOther
	case cfg.Fuse.Mount != "" && cfg.Fuse.AllowOther && !mayAllowOther(os.Getuid()):
		cfg.Fuse.AllowOther = false
		how := "put user_allow_other into " + fuseConf
		if runtime.GOOS == "darwin" {
			how = "add --allow-other"
		}
		fmt.Fprintln(os.Stderr, "strake: only you will see the files in the mount; to let others in, "+how)
	}
	if err := cfg.Validate(); err != nil {
		return err
	}
	if c.WaitForWriter && cfg.Engine.Bucket() && !cfg.Engine.ReadOnly && !cfg.Engine.Lease { // a lease refuses a second writer
		node := datadir.New(cfg, slog.New(slog.DiscardHandler))
		waiting := func() { fmt.Fprintln(os.Stderr, "waiting for another server to stop writing to", cfg.Engine.URL) }
		unlock, err := node.LockWriter(g.ctx, max(c.WriterTimeout, time.Second), waiting)
		if err != nil {
			return err
		}
		defer unlock()
	} else if err := confirmTakeover(g, cfg); err != nil {
		return err
	}
	return runServer(g, cfg)
}

// serverUser returns the uid of the local server, taken from its socket, or 0 if there is no local server.
func serverUser(g *globals) int {
	var st syscall.Stat_t
	if g.Server != "" || syscall.Stat(client.Socket(g.Data), &st) != nil {
		return 0
	}
	return int(st.Uid)
}

// loadToCreate is load for a command that makes a new store or node. That belongs to the owner of a data directory which exists
// already, and never to the owner of a directory above it.
func (f configFlags) loadToCreate(g *globals) (config.Config, error) {
	cfg, err := f.loadToServe(g)
	if _, missing := os.Stat(cfg.Data.Dir); err == nil && missing == nil {
		createForStoreOwner(cfg.Data.Dir)
	}
	return cfg, err
}

func (c *initCmd) Run(g *globals) error {
	cfg, err := c.loadToCreate(g)
	if err != nil {
		return err
	}
	if c.Unencrypted {
		cfg.Volume.Cipher = "none"
	}
	if err := refuseTakeover(g, cfg, "the store exists already"); err != nil {
		return err
	}
	if err := daemon.Init(g.ctx, cfg, os.Stdout); err != nil {
		return err
	}
	return g.out.done(map[string]string{"data": cfg.Data.Dir}, "made %s; start it with: %s", cfg.Data.Dir, c.startCommand(&cfg))
}

func createForStoreOwner(data string) { datadir.Layout{Path: data}.CreateForOwner() }
