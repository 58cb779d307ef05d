package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type configCmd struct {
	Check configCheckCmd `cmd:"" help:"Check a configuration file, and report each error with its line."`
	Show  configShowCmd  `cmd:"" help:"Show the effective configuration of the running server, and where each value comes from."`
	Set   configSetCmd   `cmd:"" help:"Change settings without a restart: protocols, TLS, exports, sign-in, discovery and notifications."`
	Unset configUnsetCmd `cmd:"" help:"Undo 'strake config set', so that the defaults apply again."`
}

type configSetCmd struct {
	yesFlag
	Settings []string `arg:"" optional:"" sep:"none" help:"KEY=VALUE, as in s3.listen=0.0.0.0:7421. Separate the values of a list by commas."`
	File     string   `help:"TOML file with settings, as for lists such as [[export]]. A list replaces the shared one." type:"path" placeholder:"FILE"`
}

func (c *configSetCmd) Run(g *globals) error {
	set, err := c.read()
	if err != nil {
		return err
	}
	for _, text := range c.Settings {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return fsapi.Errorf(fsapi.Invalid, "%q is not KEY=VALUE: write it as in s3.listen=0.0.0.0:7421", text)
		}
		set[key] = value
	}
	if len(set) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "there is nothing to set: give KEY=VALUE, or a file with settings with --file")
	}
	return changeSettings(g, c.yesFlag, api.SettingsChange{Set: set})
}

// read returns the settings in the file, if one is given.
func (c *configSetCmd) read() (config.Shared, error) {
	if c.File == "" {
		return config.Shared{}, nil
	}
	return config.LoadShared(c.File, os.Getenv)
}

type configUnsetCmd struct {
	yesFlag
	Keys []string `arg:"" help:"Keys such as s3.listen, or whole tables such as tls."`
}

func (c *configUnsetCmd) Run(g *globals) error {
	return changeSettings(g, c.yesFlag, api.SettingsChange{Unset: c.Keys})
}

func changeSettings(g *globals, f yesFlag, req api.SettingsChange) error {
	return reportConfirmed(g, f, apiv1.SetConfig, req, func(w io.Writer, v api.SettingsChanged) {
		switch changed := strings.Join(v.Changed, ", "); {
		case changed == "":
			fmt.Fprintln(w, "nothing changed: the shared settings were so already")
		case len(v.Nodes) == 0:
			fmt.Fprintf(w, "changed %s\n", changed)
		default:
			fmt.Fprintf(w, "changed %s on %s\n", changed, strings.Join(v.Nodes, ", "))
		}
		for _, note := range v.Notes {
			fmt.Fprintln(w, "note:", note)
		}
	})
}

// noteAll prints notes to standard error, unless the output is JSON.
func (g *globals) noteAll(notes []string) {
	for _, note := range notes {
		if !g.JSON {
			inert.Fprintf(os.Stderr, "note: %s\n", note)
		}
	}
}

type configShowCmd struct {
	All bool `help:"Also show keys that have their default value."`
}

func (c *configShowCmd) Run(g *globals) error {
	l, err := client.Invoke(g.ctx, g.client(), apiv1.ShowConfig, api.Empty{})
	if err != nil {
		return err
	}
	if !c.All {
		l.Settings = slices.DeleteFunc(l.Settings, func(s api.Setting) bool {
			return s.IsDefault && !s.Overrides && s.Origin != string(config.FromShared)
		})
	}
	return g.out.value(l, func(w io.Writer) {
		if l.File != "" {
			fmt.Fprintf(w, "# the file is %s\n", l.File)
		}
		for _, s := range l.Settings {
			origin := ""
			if s.Origin != "" { // an older server does not say
				origin = "  # " + s.Origin
			}
			if s.Overrides {
				origin += ", in place of the shared value"
			}
			fmt.Fprintf(w, "%s = %s%s\n", s.Key, s.Value, origin)
		}
	})
}

type configCheckCmd struct {
	File string `arg:"" help:"Configuration file." type:"path"`
}

// configReport is the JSON output of 'strake config check'.
type configReport struct {
	File     string          `json:"file"`
	Problems config.Problems `json:"problems"`
	Warnings config.Problems `json:"warnings,omitempty"`
}

func (c *configCheckCmd) Run(g *globals) error {
	cfg, err := config.Load(c.File, os.Getenv)
	rep := configReport{File: c.File, Problems: config.Problems{}, Warnings: cfg.Warnings}
	printWarning(cfg.Warnings.Error())
	if err != nil && !errors.As(err, &rep.Problems) {
		return err
	}
	if err == nil {
		for _, f := range []struct{ key, path string }{
			{"data.password_file", cfg.Data.PasswordFile}, {"rest.tls_cert", cfg.Rest.TLSCert}, {"rest.tls_key", cfg.Rest.TLSKey},
			{"tls.cert", cfg.TLS.Cert}, {"tls.key", cfg.TLS.Key},
		} {
			if _, err := os.Stat(f.path); f.path != "" && err != nil {
				rep.Problems = append(rep.Problems, config.Problem{File: c.File, Key: f.key, Message: f.key + ": " + err.Error()})
			}
		}
	}
	if g.JSON || len(rep.Problems) == 0 {
		if err := g.out.value(rep, func(w io.Writer) { fmt.Fprintf(w, "%s is valid\n", c.File) }); err != nil {
			return err
		}
	}
	if len(rep.Problems) > 0 {
		return rep.Problems
	}
	return nil
}
