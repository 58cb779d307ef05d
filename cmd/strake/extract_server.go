//go:build (linux || darwin) && !clientonly

package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/ops/extract"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/recovery"
)

func (c *extractCmd) Run(g *globals) error {
	p := &extractPrinter{g: g, bar: newProgress(g), log: onTerminal(os.Stderr), reported: time.Now()}
	source, err := c.source()
	if err != nil {
		return err
	}
	source.Ask = p.bar.clearBefore(datadir.AskPassword(os.Stdin, os.Stderr))
	if c.Kit == "-" {
		source.Kit = untilInterrupted(g.ctx, os.Stdin)
	} else if c.Kit != "" {
		f, err := os.Open(c.Kit)
		if err != nil {
			return err
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil && info.IsDir() {
			return fsapi.Errorf(fsapi.Invalid, "%s is a directory, not a recovery kit: name a drive with --drive", c.Kit)
		}
		source.Kit = f
	}
	// After 'strake extract --list | head', the scratch directory must still be removed.
	signal.Ignore(syscall.SIGPIPE)
	res, err := extract.Run(g.ctx, extract.Request{
		Source: source, TempDir: c.TempDir, Volume: c.Volume, Snapshot: c.Snapshot, Paths: c.Path, Versions: c.Versions,
		List: c.List, To: c.To, Overwrite: c.Overwrite, Verify: c.Verify, KeepDamaged: c.KeepDamaged,
	}, p.event)
	p.bar.clear()
	switch {
	case g.ctx.Err() != nil:
		return fsapi.Wrap(fsapi.Interrupted, g.ctx.Err(), "extract")
	case p.closed:
		return exitError{code: 1}
	case err != nil:
		return err
	}
	if err := p.summary(c, res); err != nil || res.Problems+res.Encrypted == 0 {
		return err
	}
	return errProblems
}

// source builds the location of the store from the flags. Unlike configFlags.load, it ignores the data directory,
// which may belong to another store or user.
func (c *extractCmd) source() (req recovery.SourceRequest, err error) {
	cfg, err := config.Load(c.Config, os.Getenv)
	if err != nil {
		return req, err
	}
	cfg.FitMachine(memory.ReadMachine())
	memory.LimitRuntime(int64(cfg.Memory.Limit))
	if c.Bucket != "" {
		cfg.Engine.Kind, cfg.Engine.URL = "bucket", c.Bucket
	}
	cfg.Data.PasswordFile, cfg.Keys.File = cmp.Or(c.PasswordFile, cfg.Data.PasswordFile), cmp.Or(c.KeyFile, cfg.Keys.File)
	switch {
	case c.Kit == "" && c.History == "" && len(c.Drive)+len(cfg.Drives) == 0 && !cfg.Engine.Shared():
		return req, fsapi.Errorf(fsapi.Invalid, "say where the store is: give its recovery kit, --drive or --bucket")
	case c.To == "" && (c.Overwrite || c.Verify || c.KeepDamaged):
		return req, fsapi.Errorf(fsapi.Invalid, "--overwrite, --verify and --keep-damaged need --to")
	case c.To == "" && !c.List && (len(c.Path) > 0 || c.Snapshot != ""):
		return req, fsapi.Errorf(fsapi.Invalid, "--path and --snapshot need --list or --to")
	}
	req = recovery.SourceRequest{Config: cfg, Drives: absolute(c.Drive), NoSearch: c.NoSearch}
	if c.History != "" {
		req.History = absolute([]string{c.History})[0]
	}
	req.Keys, err = c.keys()
	return req, err
}

// extractPrinter prints the events of an extraction. Listings and JSON go to standard output, and all other text
// to standard error.
type extractPrinter struct {
	g        *globals
	bar      *progress
	log      io.Writer
	reported time.Time // when progress was last printed as a line
	lacking  int64     // files that lack attributes
	settings int64     // files and directories whose settings were left out
	closed   bool      // the reader of standard output has gone
}

// maxAttributeWarnings limits the warnings about lost attributes in text output. On FAT, every file would cause one.
const maxAttributeWarnings = 10

func (p *extractPrinter) event(e extract.Event) (err error) {
	switch {
	case e.Phase != "" && p.bar.live:
		p.bar.show(e.Phase, e.Done, e.Total, size)
	case e.Phase != "" && !p.progressDue():
	case p.g.JSON:
		err = json.NewEncoder(p.g.out.w).Encode(e)
	default:
		p.bar.clear()
		err = p.text(&e)
	}
	p.closed = errors.Is(err, syscall.EPIPE)
	return err
}

func (p *extractPrinter) progressDue() bool {
	every := 10 * time.Second
	if p.g.JSON {
		every = time.Second
	}
	due := time.Since(p.reported) >= every
	if due {
		p.reported = time.Now()
	}
	return due
}

func (p *extractPrinter) text(e *extract.Event) (err error) {
	out := p.g.out
	switch {
	case e.Total > 0:
		fmt.Fprintf(p.log, "%s: %s of %s\n", e.Phase, size(e.Done), size(e.Total))
	case e.Phase != "":
		fmt.Fprintf(p.log, "%s: %s\n", e.Phase, size(e.Done))
	case e.Note != "":
		inert.Fprintf(p.log, "%s\n", e.Note)
	case e.AsOf != nil:
		what := "the metadata"
		if e.Group != 0 {
			what += fmt.Sprint(" of group ", e.Group)
		}
		fmt.Fprintf(p.log, "%s is as of %s (%s old)\n", what, when(*e.AsOf), roughly(time.Since(*e.AsOf)))
	case e.Problem != nil:
		p.finding("not extracted", e.Volume, e.Problem)
	case e.Warning != nil:
		if e.Warning.Reason == extract.Attributes {
			if p.lacking++; p.lacking > maxAttributeWarnings {
				break
			}
		}
		p.finding("warning", e.Volume, e.Warning)
	case e.Omitted != nil:
		if e.Omitted.Reason == extract.Settings {
			if p.settings++; p.settings > maxAttributeWarnings {
				break
			}
		}
		p.finding("left out", e.Volume, e.Omitted)
	case e.Contents != nil:
		_, err = fmt.Fprintf(out.w, "volume %s: %s in %s\n", out.name(e.Volume), size(e.Contents.Bytes), number(max(0, e.Contents.Inodes-1), "entry"))
		for _, s := range e.Contents.Snapshots {
			fmt.Fprintf(out.w, "  snapshot %s, taken %s\n", out.name(s.Name), when(s.Created))
		}
	case e.File != nil:
		m, name := e.File, out.name(e.Volume)+":"+out.name(e.File.Path)
		if m.Target != "" {
			name += " -> " + out.name(m.Target)
		}
		_, err = fmt.Fprintf(out.w, "%s %5d %5d %12d %s %s\n", modeString(*m), m.Uid, m.Gid, m.Size, when(m.Mtime), name)
	}
	return err
}

// roughly formats a duration in the largest unit that fits into it at least twice.
func roughly(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return number(int64(d.Hours()/24), "day")
	case d >= 2*time.Hour:
		return number(int64(d.Hours()), "hour")
	case d >= 2*time.Minute:
		return number(int64(d.Minutes()), "minute")
	}
	return number(int64(max(0, d.Seconds())), "second")
}

func (p *extractPrinter) finding(label, volume string, f *extract.Finding) {
	switch {
	case f.Path != "":
		inert.Fprintf(p.log, "%s: %s:%s (%s)\n", label, volume, printable(f.Path), f.Detail)
	case volume != "":
		inert.Fprintf(p.log, "%s: volume %s (%s)\n", label, volume, f.Detail)
	default:
		inert.Fprintf(p.log, "%s: %s\n", label, f.Detail)
	}
}

func (p *extractPrinter) summary(c *extractCmd, res extract.Result) error {
	switch {
	case p.g.JSON:
		return json.NewEncoder(p.g.out.w).Encode(struct {
			End bool `json:"end"`
			extract.Result
		}{true, res})
	case c.To != "":
		inert.Fprintf(p.g.out.w, "extracted %s (%s) to %s; %d already there\n", number(res.Files, "file"), size(res.Bytes), c.To, res.Unchanged)
	case !c.List:
		fmt.Fprintln(p.log, "add --list to see the files, or --to DIR to copy them")
	}
	if p.lacking > maxAttributeWarnings {
		fmt.Fprintf(p.log, "%s in all lack attributes\n", number(p.lacking, "file"))
	}
	if p.settings > maxAttributeWarnings {
		fmt.Fprintf(p.log, "the settings of %s in all were left out: --json lists them\n", number(p.settings, "entry"))
	}
	if res.Encrypted > 0 {
		fmt.Fprintf(p.log, "still encrypted with a client's key (SSE-C): %s, named above. To decrypt one, copy it into an S3 bucket of any "+
			"Strake server with 'strake put', and download it through S3 with that key\n", number(res.Encrypted, "file"))
	}
	if res.Problems > 0 {
		fmt.Fprintf(p.log, "the result is incomplete: see %s above\n", number(res.Problems, "problem"))
	}
	return nil
}
