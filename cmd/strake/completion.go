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
	writers := map[string]func(io.Writer, *kong.Application, []manual.Alias){
		"bash": manual.BashCompletion, "zsh": manual.ZshCompletion, "fish": manual.FishCompletion,
	}
	writers[c.Shell](g.out.w, k.Model, aliases)
	return nil
}

// completeCmd lists the volume's paths that start with a prefix, for the shell completion scripts. It ignores
// errors, since a message would garble the user's command line.
type completeCmd struct {
	Prefix string `arg:"" optional:"" help:"What was typed."`
	Volume string `help:"Volume." short:"V"`
}

// completeTimeout bounds how long the shell waits for completions.
const completeTimeout = 3 * time.Second

func (c *completeCmd) Run(g *globals) error {
	if strings.Contains(c.Prefix, "/") && volumepath.IsRelative(c.Prefix) {
		return nil // the shell completes it from the current directory
	}
	saved, _ := g.connected() // nil on an error
	if _, err := os.Stat(client.Socket(g.Data)); err != nil && g.Server == "" && saved == nil {
		return nil // discovering a server might prompt the user
	}
	ctx, cancel := context.WithTimeout(g.ctx, completeTimeout)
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
