package main

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type fsckCmd struct {
	inGroup
	configFlags
	Shallow    bool     `help:"Check records and presence only; do not read every stored byte."`
	Repair     bool     `help:"Repair what can be repaired without losing data."`
	Deep       bool     `help:"With --rebuild: also read every stored byte, and list damaged data. A check without --rebuild does that unless --shallow is given."`
	Rebuild    bool     `help:"Rebuild the metadata from the drives alone; needs no server."`
	Drive      []string `help:"With --rebuild: a drive to read, the path of its directory or the URL of its bucket; may be given several times (default: those inside the data directory and in the configuration, or else those on the mounted disks)." aliases:"from" placeholder:"DIR|URL" sep:"none"`
	AcceptLoss bool     `help:"Go on from the last consistent state if the metadata journal has a gap, and save later files in /lost+found. For a store in a bucket, or with --rebuild."`
	DryRun     bool     `help:"With --accept-loss, for a store in a bucket: show what would be lost, and change nothing."`
	ServerGone bool     `help:"With --rebuild: the old server is destroyed or switched off: wait 25 seconds for a sign of it in a bucket, instead of up to 6 minutes."`
	Online     bool     `help:"Ask the running server instead of opening the data directory."`
}

func (c *fsckCmd) Run(g *globals) error {
	v := &checkPrinter{g: g, bar: newProgress(g), restored: c.Rebuild && !c.Deep}
	defer v.bar.clear()
	if c.DryRun && (!c.AcceptLoss || c.Rebuild) {
		return fsapi.Errorf(fsapi.Invalid, "--dry-run is for --accept-loss of a store in a bucket: to try a rebuild, run 'strake meta restore --drive DIR --dry-run'")
	}
	if c.Online || g.Server != "" {
		if c.AcceptLoss {
			return fsapi.Errorf(fsapi.Invalid, "--accept-loss is for a store that does not start: "+
				"a running server closes a gap without loss, with 'strake fsck --online --repair'")
		}
		if c.Rebuild {
			return fsapi.Errorf(fsapi.Invalid, "--rebuild does not work with --online or --server: stop the server, and run it on that machine")
		}
		return v.end(client.Stream(g.ctx, g.client(), apiv1.Fsck, c.request(), v.event))
	}
	return c.runOffline(g, v)
}

func (c *fsckCmd) request() api.Fsck { return api.Fsck{Deep: !c.Shallow, Repair: c.Repair} }

// checkPrinter prints the events of a consistency check, and keeps the final one for the exit code.
type checkPrinter struct {
	g    *globals
	bar  *progress
	last api.FsckEvent
	// restored means that the check follows a restore, and reads no content although the user has not asked for a shallow one.
	restored bool
}

func (v *checkPrinter) event(e api.FsckEvent) error {
	if e.End {
		v.last = e
	}
	if v.g.JSON {
		return json.NewEncoder(v.g.out.w).Encode(e)
	}
	switch {
	case e.Problem != "":
		v.bar.clear()
		suffix := ""
		if e.Repaired {
			suffix = " (mended)"
		}
		inert.Fprintf(v.g.out.w, "problem: %s%s\n", e.Problem, suffix)
	case e.AsOf != nil:
		v.bar.clear()
		fmt.Fprintf(v.g.out.w, "the drives have the metadata as of %s; content written later is in lost+found\n", e.AsOf.Format(time.RFC3339))
	case e.Phase != "" && e.Unit == api.UnitBytes:
		v.bar.show(e.Phase, e.Done, e.Total, size)
	case e.Phase != "":
		v.bar.show(e.Phase, e.Done, e.Total, count)
	}
	return nil
}

// end prints the outcome of the check. It succeeds only if a final event has reported a clean store, so a stream
// that was cut short does not pass.
func (v *checkPrinter) end(err error) error {
	v.bar.clear()
	if err == nil && v.restored && v.last.Clean && !v.g.JSON {
		fmt.Fprintln(v.g.out.w, "the records were checked, but the files' content was not read: 'strake fsck --online' does that once the server runs")
	}
	switch {
	case err != nil:
		return err
	case v.last.Error != "":
		return fmt.Errorf("%s", v.last.Error)
	case !v.last.Clean:
		fmt.Fprintf(os.Stderr, "strake: %s\n", number(v.last.Problems, "problem"))
		if n := v.last.UncheckedBytes; n > 0 {
			fmt.Fprintf(os.Stderr, "strake: %s were not checked\n", size(n))
		}
		return errProblems
	case !v.g.JSON && v.last.UncheckedBytes > 0:
		fmt.Fprintf(v.g.out.w, "clean\nthis covers only the drives that were found: %s of copies on the others were not checked\n", size(v.last.UncheckedBytes))
	case !v.g.JSON:
		fmt.Fprintln(v.g.out.w, "clean")
	}
	return nil
}
