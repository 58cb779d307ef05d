package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

// yesFlag is for commands that may lower protection.
type yesFlag struct {
	Yes bool `short:"y" help:"Do not ask on a terminal before a change that lowers protection. The warning is still printed."`
}

// attended reports whether a person would see a question, and could answer it.
func attended(g *globals) bool {
	return !g.JSON && term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd()))
}

// warned is a pointer to an answer that embeds api.Warned.
type warned[T any] interface {
	*T
	Warnings() *api.Warned
}

// postConfirmed posts a change that may lower protection (D25). The server says what would be lost: a person is asked
// first, and a script gets a warning on standard error.
func postConfirmed[Req, T any, P warned[T]](g *globals, f yesFlag, route apiv1.JSON[Req, T], req Req) (T, error) {
	ask := !f.Yes && attended(g)
	if ask {
		v, err := client.Invoke(client.AskFirst(g.ctx), g.client(), route, req)
		if !client.NeedsConsent(err) {
			printWarning(P(&v).Warnings().Warning)
			return v, err
		}
		if printWarning(err.Error()); !agrees(g, "Go on?") {
			return v, errors.New("nothing was changed")
		}
	}
	v, err := client.Invoke(g.ctx, g.client(), route, req)
	if !ask {
		printWarning(P(&v).Warnings().Warning)
	}
	return v, err
}

// reportConfirmed is report for postConfirmed.
func reportConfirmed[Req, T any, P warned[T]](g *globals, f yesFlag, route apiv1.JSON[Req, T], req Req, text func(io.Writer, T)) error {
	v, err := postConfirmed[Req, T, P](g, f, route, req)
	if err != nil {
		return err
	}
	return g.out.value(v, func(w io.Writer) { text(w, v) })
}

func printWarning(text string) {
	for line := range strings.Lines(text) {
		inert.Fprintf(onTerminal(os.Stderr), "warning: %s\n", strings.TrimSuffix(line, "\n"))
	}
}

// printSurplus lists the copies that are in their grace period.
func printSurplus(w io.Writer, list []api.Surplus) {
	for _, s := range list {
		of := "volume " + s.Volume
		if s.Path != "" {
			of = s.Path + " in " + of
		}
		inert.Fprintf(w, "surplus: the copies %s (on %s) of %s are no longer asked for, and are removed after %s\n", s.Copies, strings.Join(s.Drives, ", "), of, when(s.Until))
		if s.Undo != "" {
			inert.Fprintf(w, "  to keep them:        %s\n", s.Undo)
		}
	}
	if len(list) > 0 {
		fmt.Fprintln(w, "  to remove them now:  strake gc --surplus")
	}
}
