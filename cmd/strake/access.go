package main

import (
	"cmp"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

type accessCmd struct {
	Path   string `arg:"" in:"volume" help:"The file or folder."`
	Volume string `help:"Volume." short:"V"`
}

func (c *accessCmd) Run(g *globals) error {
	return report(g, apiv1.ShowAccess, api.PathReq{Volume: c.Volume, Path: c.Path}, func(w io.Writer, l api.Grants) {
		var t [][]any
		for _, one := range l.Grants {
			t = append(t, []any{string(one.Kind), grantee(&one), one.Access, one.Path, one.Why})
		}
		rows(w, []any{"KIND", "WHO", "MAY", "AT", "WHY"}, t)
	})
}

// grantee returns the name under which the list command of the grant's kind shows its holder.
func grantee(g *api.Grant) string {
	name := cmp.Or(g.Name, g.ID)
	if g.Kind == api.GrantKey {
		name = g.ID
	}
	if g.User == "" || g.Kind == api.GrantShare {
		return name
	}
	return name + " of " + g.User
}

// printGrants lists rights below a heading, if there are any.
func printGrants(w io.Writer, heading string, list []api.Grant) {
	if len(list) > 0 {
		fmt.Fprintln(w, heading)
	}
	for _, g := range list {
		switch g.Kind {
		case api.GrantShare:
			inert.Fprintf(w, "  share of %s with %s\n", g.Path, g.Name)
		case api.GrantLink:
			inert.Fprintf(w, "  link %s to %s\n", grantee(&g), g.Path)
		default:
			inert.Fprintf(w, "  %s %s\n", string(g.Kind), grantee(&g))
		}
	}
}

const alsoEnded = "these have ended with it:"

// keepFlag is for commands that delete a credential.
type keepFlag struct {
	Keep bool `help:"Keep the clients, folder shares and links that were created with it, as if you had created them. Do not use this after a theft."`
}

// confirmRevocation lists the grants that would be revoked along with a credential, and asks whether to continue.
// It asks only on a terminal. advice explains how to keep the grants.
func confirmRevocation(g *globals, list []api.Grant, advice string) error {
	if len(list) == 0 || !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil
	}
	printGrants(onTerminal(os.Stderr), "These were made with it, and would end, too:", list)
	if !askYesNo(g, advice+" End them?") {
		return fsapi.Errorf(fsapi.Interrupted, "nothing was revoked")
	}
	return nil
}

// revoke deletes a token, access key or user, and lists the grants that were revoked with it. format is the
// confirmation, with one %s for the name.
func (k keepFlag) revoke(g *globals, route apiv1.JSON[api.Revoke, api.Revoked], what api.MadeWithReq, format string) error {
	name := cmp.Or(what.User, what.Key, what.Token)
	if !k.Keep && term.IsTerminal(int(os.Stdin.Fd())) {
		made, _ := client.Invoke(g.ctx, g.client(), apiv1.MadeWith, what) // an earlier release has no such route
		if err := confirmRevocation(g, made.Ended, "--keep would keep them."); err != nil {
			return err
		}
	}
	done, err := client.Invoke(g.ctx, g.client(), route, api.Revoke{Name: name, Keep: k.Keep})
	if err != nil {
		return err
	}
	return g.out.value(struct {
		api.Named
		api.Revoked
	}{api.Named{Name: name}, done}, func(w io.Writer) {
		inert.Fprintf(w, format+"\n", name)
		printGrants(w, alsoEnded, done.Ended)
	})
}
