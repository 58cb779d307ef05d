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

// interactive reports whether a user would see a prompt and could answer it.
func interactive(g *globals) bool {
	return !g.JSON && term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd()))
}

// warningReply constrains a type parameter to a pointer to a response that embeds api.Warned.
type warningReply[T any] interface {
	*T
	Warnings() *api.Warned
}

// postConfirmed sends a change that may lower protection (D25). In an interactive session the first request asks
// the server to refuse such a change and describe its effect; the request is repeated if the user agrees. In a
// script, or with --yes, the change is made at once and the warning goes to standard error.
func postConfirmed[Req, T any, P warningReply[T]](g *globals, f yesFlag, route apiv1.JSON[Req, T], req Req) (T, error) {
	ask := !f.Yes && interactive(g)
	if ask {
		v, err := client.Invoke(client.AskFirst(g.ctx), g.client(), route, req)
		if !client.NeedsConsent(err) {
			printWarning(P(&v).Warnings().Warning)
			return v, err
		}
		printWarning(err.Error())
		if !askYesNo(g, "Go on?") {
			return v, errors.New("nothing was changed")
		}
	}
	v, err := client.Invoke(g.ctx, g.client(), route, req)
	if !ask {
		printWarning(P(&v).Warnings().Warning)
	}
	return v, err
}

// reportConfirmed calls postConfirmed and prints the response as report does.
func reportConfirmed[Req, T any, P warningReply[T]](g *globals, f yesFlag, route apiv1.JSON[Req, T], req Req, text func(io.Writer, T)) error {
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
		inert.Fprintf(w, "surplus: the copies %s (on %s) of %s are no longer asked for, and are removed after %s\n",
			s.Copies, strings.Join(s.Drives, ", "), of, when(s.Until))
		if s.Undo != "" {
			inert.Fprintf(w, "  to keep them:        %s\n", s.Undo)
		}
	}
	if len(list) > 0 {
		fmt.Fprintln(w, "  to remove them now:  strake gc --surplus")
	}
}
