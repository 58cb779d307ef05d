package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/core/units"
)

type drillCmd struct {
	Without      []string   `help:"What to treat as lost: a drive with its disk, a node, 'tikv', or 'machine' for the server's data directory and own disks. May be given several times." placeholder:"DRIVE|NODE|machine" sep:"none"`
	Keep         []string   `help:"A drive to treat as surviving although it would be lost with the others, such as a USB disk. May be given several times." placeholder:"DRIVE" sep:"none"`
	Alone        bool       `help:"Lose only what is named, and not what shares its disk, failure domain or machine."`
	All          bool       `help:"Read every file instead of a sample." xor:"amount"`
	Sample       units.Size `help:"About how much to read (default: drill.sample of the configuration)." placeholder:"SIZE" xor:"amount"`
	PasswordFile string     `help:"File with your copy of the password (default: STRAKE_PASSWORD, else the server's keys that would be left, else ask)." type:"path" placeholder:"FILE" env:"STRAKE_PASSWORD_FILE"`
	KeyFile      string     `help:"Your copy of the key file, instead of a password." type:"path" placeholder:"FILE"`
	Kit          string     `help:"Your recovery kit, instead of a password." type:"path" placeholder:"FILE"`
	Last         bool       `help:"Show the result of the last drill, and run none."`
}

func (c *drillCmd) Run(g *globals) error {
	switch {
	case c.Last && len(c.Without) > 0:
		return fsapi.Errorf(fsapi.Invalid, "--last runs no drill: leave out either it or --without")
	case c.Last:
		return lastDrill(g)
	}
	req, err := c.request()
	if err != nil {
		return err
	}
	p := &drillPrinter{g: g, bar: newProgress(g), files: []api.DrillFile{}}
	end, err := p.follow(req)
	if err == nil && end.NeedsKey && term.IsTerminal(int(os.Stdin.Fd())) {
		fmt.Fprintln(os.Stderr, "A recovery needs your own copy of the password. If you have a recovery kit instead, press Ctrl-C and add --kit FILE.")
		if req.Password, err = readPassword("", "Password of the store: ", "--password-file"); err == nil {
			end, err = p.follow(req)
		}
	}
	switch {
	case g.ctx.Err() != nil:
		return fsapi.Wrap(fsapi.Interrupted, g.ctx.Err(), "drill")
	case err != nil:
		return err
	case end.Error != "":
		return errors.New(end.Error)
	case end.Result == nil:
		return fsapi.Errorf(fsapi.IO, "the server stopped before the drill had ended: run it again")
	}
	end.Result.Losses = p.files
	return drillVerdict(end.Result, g.out.value(end.Result, func(w io.Writer) { printDrillResult(w, end.Result) }))
}

func (c *drillCmd) request() (req api.Drill, err error) {
	req = api.Drill{DrillLoss: api.DrillLoss{Failed: c.Without, Spared: c.Keep, OnlyNamed: c.Alone}, ReadAll: c.All, SampleBytes: int64(c.Sample)}
	switch {
	case c.Kit != "":
		req.Key, err = readKit(c.Kit) // the server would take a mistyped kit for a key file
	case c.KeyFile != "":
		if req.Key, err = textfile.Read(c.KeyFile); err == nil && len(req.Key) == 0 {
			err = fsapi.Errorf(fsapi.Invalid, "the key file %s is empty", c.KeyFile)
		}
	case c.PasswordFile != "":
		if req.Password, err = readExactPassword(c.PasswordFile, "", ""); err == nil && req.Password == "" {
			err = fsapi.Errorf(fsapi.Invalid, "the password file %s is empty", c.PasswordFile)
		}
	default:
		req.Password = os.Getenv("STRAKE_PASSWORD")
	}
	return req, err
}

func lastDrill(g *globals) error {
	r, err := client.Invoke(g.ctx, g.client(), apiv1.LastDrill, api.Empty{})
	if err != nil {
		return err
	}
	return drillVerdict(&r, g.out.value(r, func(w io.Writer) {
		fmt.Fprintln(w, drillText(&r.DrillSummary))
		if r.Error != "" {
			return
		}
		printDrillPlan(w, &r.DrillPlan)
		for i := range r.Losses {
			printDrillFile(g, &r.Losses[i])
		}
		if more := r.LostFiles - int64(len(r.Losses)); more > 0 {
			fmt.Fprintf(w, "and %d more: run the drill again to list all\n", more)
		}
		printDrillResult(w, &r)
	}))
}

// drillVerdict returns the command's error: that of printing the result, or errProblems if the drill failed.
func drillVerdict(r *api.DrillResult, printErr error) error {
	if printErr == nil && !r.OK {
		return errProblems
	}
	return printErr
}

// drillPrinter prints the events of a drill, or gathers them for JSON.
type drillPrinter struct {
	g       *globals
	bar     *progress
	planned bool // the plan was printed
	files   []api.DrillFile
}

// follow runs a drill, and returns its last event.
func (p *drillPrinter) follow(req api.Drill) (end api.DrillEvent, err error) {
	defer p.bar.clear()
	p.files = p.files[:0]
	err = client.Stream(p.g.ctx, p.g.client(), apiv1.RunDrill, req, func(e api.DrillEvent) error {
		switch {
		case e.End:
			end = e
		case p.g.JSON && e.File != nil:
			p.files = append(p.files, *e.File)
		case p.g.JSON:
		case e.File != nil:
			p.bar.clear()
			printDrillFile(p.g, e.File)
		case e.Plan != nil && !p.planned:
			p.bar.clear()
			printDrillPlan(p.g.out.w, e.Plan)
			p.planned = true
		case e.Unit == api.UnitBytes:
			p.bar.show(e.Phase, e.Done, e.Total, size)
		case e.Phase != "":
			p.bar.show(e.Phase, e.Done, e.Total, count)
		}
		return nil
	})
	return end, err
}

func printDrillPlan(w io.Writer, p *api.DrillPlan) {
	side := func(title string, places []api.DrillPlace) {
		var lines []string
		for _, at := range places {
			line := at.Kind + " " + at.Name + " at " + at.Location
			switch {
			case at.Kind == "data" && at.Name != "":
				line = "the data directory of node " + at.Name
			case at.Kind == "data":
				line = "the data directory " + at.Location
			case at.Kind == "metadata":
				line = "the metadata in " + at.Location
			case at.Kind == "backup":
				line = "the metadata backup in " + at.Name
			}
			if at.Why != "" {
				line += " (" + at.Why + ")"
			}
			lines = append(lines, line)
		}
		if len(lines) == 0 {
			lines = []string{"nothing"}
		}
		fmt.Fprintf(w, "%s  %s\n", title, strings.Join(lines, "\n               "))
	}
	side("taken as lost", p.Lost)
	if slices.ContainsFunc(p.Lost, func(at api.DrillPlace) bool { return strings.HasPrefix(at.Why, "on the same disk") }) {
		fmt.Fprintln(w, "               (--alone loses only what you name)")
	}
	side("taken as left", p.Surviving)
	fmt.Fprintln(w)
}

func printDrillFile(g *globals, f *api.DrillFile) {
	why := f.Reason
	switch f.Reason {
	case api.DrillNoCopy:
		why = "no copy would be left"
	case api.DrillUnreadable:
		why = "the remaining copy cannot be read"
	case api.DrillNewer:
		why = "newer than the metadata copy"
	case api.DrillNoMetadata:
		why = "no metadata would be left"
	}
	if f.Detail != "" {
		why += ": " + f.Detail
	}
	if f.Trashed {
		why = "in the trash; " + why
	}
	fmt.Fprintf(g.out.w, "lost: %s:%s (%s)\n", f.Volume, g.out.name(f.Path), why)
}

func printDrillResult(w io.Writer, r *api.DrillResult) {
	if r.LostFiles > 0 {
		fmt.Fprintln(w)
	}
	if r.Keyring != "" {
		fmt.Fprintf(w, "keys      %s\n", r.Keyring)
	}
	asOf := ""
	if r.AsOf != nil {
		asOf = ", as of " + when(*r.AsOf)
	}
	fmt.Fprintf(w, "metadata  %s%s\n", r.Metadata, asOf)
	fmt.Fprintf(w, "files     %d checked; %s read back and verified\n", r.Files, size(r.ReadBytes))
	for _, note := range r.Notes {
		inert.Fprintf(w, "note      %s\n", note)
	}
	if r.NewerFiles > 0 {
		fmt.Fprintln(w, "note      the metadata is copied every few seconds: 'strake flush' does it now")
	}
	if r.Verdict != nil {
		fmt.Fprintf(w, "status    %s\n", verdictLine(r.Verdict))
	}
	if r.Fault != "" {
		inert.Fprintf(w, "problem   %s\n", r.Fault)
	}
	fmt.Fprintln(w, drillOutcome(&r.DrillSummary))
}

// drillOutcome summarizes the result of a drill in one phrase.
func drillOutcome(d *api.DrillSummary) string {
	switch {
	case d.Error != "":
		return "it could not be completed: " + d.Error
	case d.LostFiles > 0 && d.LostFiles == d.NewerFiles:
		return fmt.Sprintf("only the latest changes would be lost: %s (%s)", number(d.LostFiles, "file"), size(d.LostBytes))
	case d.LostFiles > 0 && len(d.Unreachable) > 0:
		return fmt.Sprintf("%s (%s) would be lost, not counting copies on %s (unreachable during the drill)",
			number(d.LostFiles, "file"), size(d.LostBytes), strings.Join(d.Unreachable, " and "))
	case d.LostFiles > 0:
		return fmt.Sprintf("%s (%s) would be lost", number(d.LostFiles, "file"), size(d.LostBytes))
	case d.Fault != "":
		return "no file would be lost, but the drill found a problem"
	case d.Verdict != nil && d.Verdict.Outcome == api.OutcomeLoss:
		return "nothing would be lost of the files that are there now, but the store does not survive this failure"
	case d.Limited:
		return "nothing would be lost by the records, but drill.download kept it from reading all that it should"
	case d.ReadBytes < d.Bytes:
		return fmt.Sprintf("nothing would be lost, by all records and a sample of %s of %s", size(d.ReadBytes), size(d.Bytes))
	}
	return "nothing would be lost"
}

// drillText formats the last drill for status. d is nil if none has run.
func drillText(d *api.DrillSummary) string {
	if d == nil {
		return "not yet; 'strake drill --without machine' tries a recovery"
	}
	return fmt.Sprintf("without %s at %s: %s", strings.Join(d.Failed, " and "), when(d.Ended), drillOutcome(d))
}
