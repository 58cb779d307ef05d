package main

import (
	"slices"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/core/shell"
)

// typedFlag is a flag of the command line, with its value.
type typedFlag struct{ name, value string }

// serverFlags are the flags of a command line that choose the server. --token is left out: it is a secret.
func serverFlags(k *kong.Context) (list []typedFlag) {
	for _, p := range k.Path {
		if f := p.Flag; f != nil && slices.Contains([]string{"data", "server", "token-file", "ca"}, f.Name) {
			list = append(list, typedFlag{f.Name, f.Target.String()})
		}
	}
	return list
}

// advice formats a suggested command like shell.Command, and appends this invocation's server flags so that the
// suggestion reaches the same server.
func (g *globals) advice(format string, args ...any) string {
	for _, f := range g.typed {
		format, args = format+" --"+f.name+" %s", append(args, f.value)
	}
	return shell.Command(format, args...)
}
