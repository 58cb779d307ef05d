package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/policy"
)

type retentionCmd struct {
	Show    retentionShowCmd    `cmd:"" help:"Show the retention and legal hold of a file."`
	Set     retentionSetCmd     `cmd:"" help:"Protect a file from change and deletion until a given time."`
	Hold    retentionHoldCmd    `cmd:"" help:"Put a legal hold on a file: it cannot be changed or deleted until the hold is released."`
	Release retentionReleaseCmd `cmd:"" help:"Release a legal hold; retention until a time stays."`
}

type retentionShowCmd struct{ target }

func (c *retentionShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowRetention, c.req(), printRetention)
}

func printRetention(w io.Writer, r api.Retention) {
	state := "free: it can be changed"
	if r.Active {
		state = "held: it cannot be changed, moved or deleted"
	}
	hold := "no"
	if r.Hold {
		hold = "yes"
	}
	inert.Fprintf(w, "path        %s\nmode        %s\nuntil       %s\nlegal hold  %s\n%s\n", r.Path, cmp.Or(r.Mode, "none"), when(r.Until), hold, state)
}

type retentionSetCmd struct {
	target
	Mode      string   `help:"governance: the superuser can override it; compliance: nobody can; none: no retention until a time." enum:"governance,compliance,none" required:""`
	For       spanFlag `help:"How long from now, as in 365d." placeholder:"TIME" xor:"end"`
	Until     timeFlag `help:"Until when, as in 2027-01-31T00:00:00Z." placeholder:"TIME" xor:"end"`
	Override  bool     `help:"End governance retention sooner."`
	Recursive bool     `help:"Set it on all files below a directory, such as those that were there before its retention policy." short:"r"`
	yesFlag
}

func (c *retentionSetCmd) Run(g *globals) error {
	end := c.Until.Time
	if end.IsZero() {
		end = c.For.fromNow().Truncate(time.Second)
	}
	return c.For.sendPeriod(func(period time.Duration) error {
		req := api.RetentionSet{Volume: c.Volume, Path: c.Path, Mode: c.Mode, Until: end, For: period, Override: c.Override}
		if !c.Recursive {
			return setRetention(g, c.yesFlag, req)
		}
		var done retainedTree
		if err := done.add(g, c.yesFlag, req); err != nil {
			return err
		}
		err := g.out.done(done, "set the retention of %s below %s", number(done.Files, "file"), printable(c.Path))
		if err == nil && done.Failed > 0 {
			err = fsapi.Errorf(fsapi.IO, "could not set the retention of %s: see the errors above", number(done.Failed, "file"))
		}
		return err
	})
}

// retainedTree counts the files of 'retention set --recursive'.
type retainedTree struct {
	Files  int64 `json:"files"`
	Failed int64 `json:"failed"`
}

// add applies req to the files below the directory req.Path. It goes on after a file that refuses the change.
func (t *retainedTree) add(g *globals, yes yesFlag, req api.RetentionSet) error {
	dir := req.Path
	for m, err := range g.client().List(g.ctx, req.Volume, dir) {
		if err != nil {
			return err
		}
		req.Path = path.Join(dir, nameOf(*m))
		switch {
		case transfer.Unfinished(nameOf(*m)): // it could then neither get its name, nor be removed
		case m.Type == "directory":
			err = t.add(g, yes, req)
		case m.Type == "file":
			if _, err = postConfirmed(g, yes, apiv1.SetRetention, req); err == nil {
				t.Files++
			} else if errors.Is(err, fsapi.Immutable) || errors.Is(err, fsapi.NotPermitted) || errors.Is(err, fsapi.NotExist) {
				inert.Fprintf(onTerminal(os.Stderr), "strake: %v\n", err)
				t.Failed, err = t.Failed+1, nil
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// warnOfExistingFiles warns if a policy gives a retention rule to a directory that is not empty.
func warnOfExistingFiles(g *globals, t target, words []string) {
	for _, word := range strings.Fields(strings.Join(words, " ")) {
		p, err := policy.Parse(word)
		if err != nil || !p.Retention.On() {
			continue
		}
		for _, err := range g.client().List(g.ctx, t.Volume, t.Path) {
			if err != nil { // the policy is set all the same
				return
			}
			mode, rest, _ := strings.Cut(p.Retention.String(), ":")
			period, _, _ := strings.Cut(rest, ":")
			printWarning(fmt.Sprintf("this protects only new files. To protect those that are already there, run: %s",
				g.advice("strake retention set %s --recursive --mode %s --for %s --volume %s", t.Path, mode, period, t.Volume)))
			return
		}
	}
}

func setRetention(g *globals, yes yesFlag, req api.RetentionSet) error {
	return reportConfirmed(g, yes, apiv1.SetRetention, req, printRetention)
}

type retentionHoldCmd struct{ target }

func (c *retentionHoldCmd) Run(g *globals) error { return setHold(g, yesFlag{}, c.target, true) }

type retentionReleaseCmd struct {
	target
	yesFlag
}

func (c *retentionReleaseCmd) Run(g *globals) error { return setHold(g, c.yesFlag, c.target, false) }

func setHold(g *globals, yes yesFlag, t target, on bool) error {
	return setRetention(g, yes, api.RetentionSet{Volume: t.Volume, Path: t.Path, Hold: &on})
}
