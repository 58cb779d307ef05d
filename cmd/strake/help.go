package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/manual"
)

// everyday are the commands of the first screen of help.
var everyday = []struct {
	task     string
	commands []string
}{
	{"Run a server", []string{"serve", "setup", "status", "console", "drive"}},
	{"Work with files", []string{"mount", "ls", "put", "get", "sync"}},
	{"Give access", []string{"user", "folder", "link", "pair", "connect"}},
	{"Protect and recover", []string{"trash", "snapshot", "policy", "kit", "recover"}},
}

type helpCmd struct {
	Command []string `arg:"" optional:"" help:"Command, as in 'drive add'."`
	All     bool     `short:"a" help:"List all commands, and the flags that every command takes. With a command, show all its flags."`
}

func (c *helpCmd) Run(*globals) error {
	k, err := newParser(&cli{})
	if err != nil {
		return err
	}
	at := k.Model.Node
	path := slices.DeleteFunc(expandAlias(c.Command), func(word string) bool { return strings.HasPrefix(word, "--") })
	for i, name := range path {
		next := child(at, name)
		if next == nil {
			return unknownCommand(at, strings.Join(path[:i], " "), path[i:])
		}
		at = next
	}
	if c.All {
		if k, err = newParser(&cli{}, kong.Help(printFullHelp)); err != nil {
			return err
		}
	}
	_, err = k.Parse(append(path, "--help")) // which prints it and ends the process
	return err
}

// child returns the subcommand with a name, or nil.
func child(n *kong.Node, name string) *kong.Node {
	if i := slices.IndexFunc(n.Children, func(c *kong.Node) bool { return c.Name == name }); i >= 0 {
		return n.Children[i]
	}
	return nil
}

// printHelp prints the help of the selected command, and without one the everyday commands. It leaves out their flags for
// clusters.
func printHelp(o kong.HelpOptions, k *kong.Context) error {
	if at := k.Selected(); at != nil {
		hidden := isEveryday(at) && hideClusterFlags(at)
		err := printFullHelp(o, k)
		if err == nil && hidden {
			_, err = fmt.Fprintf(k.Stdout, "\n'strake help --all %s' also shows the flags for a cluster.\n", at.Path())
		}
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s\nUsage: strake <command> [flags]    To begin: strake serve --mount ~/strake\n\n", k.Model.Help)
	for _, group := range everyday {
		fmt.Fprintf(&b, "%s:\n", group.task)
		for _, name := range group.commands {
			fmt.Fprintf(&b, "  %-11s%s\n", name, manual.Summary(child(k.Model.Node, name)))
		}
	}
	b.WriteString("\n'strake help --all' lists all commands.\n'strake help COMMAND' shows the flags of a command, with examples.\n")
	_, err := fmt.Fprint(k.Stdout, b.String())
	return err
}

// isEveryday reports whether a command is, or is below, one of the first screen.
func isEveryday(n *kong.Node) bool {
	top, _, _ := strings.Cut(n.Path(), " ")
	for _, group := range everyday {
		if slices.Contains(group.commands, top) {
			return true
		}
	}
	return false
}

// hideClusterFlags hides the command's cluster flags from its help, and reports whether it has any.
func hideClusterFlags(n *kong.Node) (found bool) {
	for _, f := range slices.Concat(n.AllFlags(true)...) {
		if f.Group != nil && f.Group.Key == "In a cluster:" {
			f.Hidden, found = true, true
		}
	}
	return found
}

// printFullHelp prints the help of the selected command with all its flags, and without one all commands.
func printFullHelp(o kong.HelpOptions, k *kong.Context) error {
	o.FlagsLast = true
	if at := k.Selected(); at != nil {
		// Kong lists the flags from the root down, and their groups in that order.
		for _, f := range k.Model.Flags {
			f.Group = &kong.Group{Key: "global", Title: "Global flags:"}
		}
		at.Flags, k.Model.Flags = append(at.Flags, k.Model.Flags...), nil
		for ; at != nil; at = at.Parent {
			at.Group = nil // subcommands would be listed under its title
		}
		return kong.DefaultHelpPrinter(o, k)
	}
	for _, n := range k.Model.Children {
		n.Help = manual.Summary(n)
	}
	return kong.DefaultHelpPrinter(o, k)
}
