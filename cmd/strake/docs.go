package main

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/client/manual"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type docsCmd struct {
	Out string `help:"Directory to write the reference pages to, in Markdown." type:"existingdir" placeholder:"DIR"`
	Man string `help:"Directory to write the manual pages to." type:"existingdir" placeholder:"DIR"`
}

func (c *docsCmd) Run(*globals) error {
	k, err := newParser(&cli{})
	if err != nil {
		return err
	}
	if c.Man != "" {
		if err := manual.WritePages(c.Man, k.Model, aliases); err != nil || c.Out == "" {
			return err
		}
	}
	if c.Out == "" {
		return fsapi.Errorf(fsapi.Invalid, "give an output directory: --out DIR for Markdown, --man DIR for manual pages")
	}
	var b strings.Builder
	manual.Markdown(&b, k.Model, aliases)
	if err := os.WriteFile(filepath.Join(c.Out, "cli.md"), []byte(b.String()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.Out, "config.md"), []byte(config.Reference()), 0o644)
}
