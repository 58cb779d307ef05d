package manual

import (
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// Walk calls fn for each visible command of a tree, with its path ("volume create").
func Walk(n *kong.Node, path string, fn func(path string, n *kong.Node)) {
	fn(path, n)
	for _, c := range n.Children {
		if !c.Hidden {
			Walk(c, strings.TrimSpace(path+" "+c.Name), fn)
		}
	}
}

// Summary returns the first sentence of a command's help, without its full stop.
func Summary(n *kong.Node) string {
	first, _, _ := strings.Cut(n.Help, ". ")
	return strings.TrimSuffix(first, ".")
}

// task is a group of top-level commands.
type task struct {
	title    string
	commands []*kong.Node
}

// tasks returns the visible top-level commands by their group, in the order of the grammar. Each must have a group.
func tasks(app *kong.Application) (list []task) {
	for _, n := range app.Children {
		if n.Hidden {
			continue
		}
		title := strings.TrimSuffix(n.Group.Title, ":")
		i := slices.IndexFunc(list, func(t task) bool { return t.title == title })
		if i < 0 {
			i, list = len(list), append(list, task{title: title})
		}
		list[i].commands = append(list[i].commands, n)
	}
	return list
}

// Alias is an earlier spelling of a command, without the program's name. It covers the commands below it too.
// New may end in flags.
type Alias struct{ Old, New string }

// Command returns New without its flags.
func (a Alias) Command() string {
	path, _, _ := strings.Cut(a.New, " -")
	return path
}

// aboutAliases is the paragraph above the list of aliases.
const aboutAliases = "Earlier releases spelled these commands differently. " +
	"The earlier spellings keep working, with the same subcommands, flags, output and exit codes."

// spellings returns the path of a command, and the other paths that reach it.
func spellings(path string, aliases []Alias) []string {
	all := []string{path}
	for _, a := range aliases {
		if strings.HasPrefix(path+" ", a.Command()+" ") {
			all = append(all, a.Old+strings.TrimPrefix(path, a.Command()))
		}
	}
	return all
}
