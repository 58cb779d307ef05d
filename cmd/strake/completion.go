package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/manual"
	"github.com/strakefs/strake/internal/client/volumepath"
	"github.com/strakefs/strake/internal/core/api"
)

type completionCmd struct {
	Shell string `arg:"" help:"bash, zsh or fish." enum:"bash,zsh,fish"`
}

func (c *completionCmd) Run(g *globals) error {
	k, err := newParser(&cli{})
	if err != nil {
		return err
	}
	writers := map[string]func(io.Writer, *kong.Application, []manual.Alias){"bash": manual.BashCompletion, "zsh": manual.ZshCompletion, "fish": manual.FishCompletion}
	writers[c.Shell](g.out.w, k.Model, aliases)
	return nil
}

// completeCmd lists the paths that begin like one, for the scripts below. It is silent
// where it knows none.
type completeCmd struct {
	Prefix string `arg:"" optional:"" help:"What was typed."`
	Volume string `help:"Volume." short:"V"`
}

// completeWithin bounds how long a shell waits.
const completeWithin = 3 * time.Second

func (c *completeCmd) Run(g *globals) error {
	if strings.Contains(c.Prefix, "/") && volumepath.IsRelative(c.Prefix) {
		return nil // the shell completes it from the current directory
	}
	saved, _ := g.connected() // nil on an error
	if _, err := os.Stat(client.Socket(g.Data)); err != nil && g.Server == "" && saved == nil {
		return nil // nobody is to be asked for anything here
	}
	ctx, cancel := context.WithTimeout(g.ctx, completeWithin)
	defer cancel()
	dir := c.Prefix[:strings.LastIndexByte(c.Prefix, '/')+1]
	_ = g.remote(c.Volume).list(ctx, dir, func(m api.Meta) error {
		name := dir + nameOf(m)
		if m.Type == "directory" {
			name += "/"
		}
		if strings.HasPrefix(name, c.Prefix) && !strings.Contains(name, "\n") {
			fmt.Fprintln(g.out.w, name)
		}
		return nil
	})
	return nil
}
