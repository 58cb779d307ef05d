package manual

import (
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// exits are the exit codes and their meaning.
var exits = [][2]string{
	{"0", "done"}, {"1", "it failed"}, {"2", "the command line or configuration is wrong"},
	{"3", "a check, such as fsck or drill, found problems"}, {"130", "interrupted"},
}

// Markdown writes the reference: an index by task, the global flags, the aliases, and every command.
func Markdown(w io.Writer, app *kong.Application, aliases []Alias) {
	fmt.Fprint(w, "# Command line\n\n`strake help COMMAND` shows a command with examples. `make docs` generates this page from the code.\n"+
		"After the index come the [global flags and exit codes](#global-flags-and-exit-codes), the [aliases](#aliases), "+
		"and every command.\n\n## Commands by task\n")
	for _, t := range tasks(app) {
		fmt.Fprintf(w, "\n| %s | |\n|---|---|\n", t.title)
		for _, n := range t.commands {
			fmt.Fprintf(w, "| [`%s`](%s) | %s |\n", n.Name, anchor(n.Name), Summary(n))
		}
	}
	fmt.Fprint(w, "\n## Global flags and exit codes\n\nEvery command takes:\n\n")
	flags(w, app.Flags)
	var codes []string
	for _, e := range exits {
		codes = append(codes, e[0]+" "+e[1])
	}
	fmt.Fprintf(w, "\nExit codes: %s.\n", strings.Join(codes, "; "))
	fmt.Fprintf(w, "\n## Aliases\n\n%s\n\n| Alias | Command |\n|---|---|\n", aboutAliases)
	for _, a := range aliases {
		fmt.Fprintf(w, "| `strake %s` | [`strake %s`](%s) |\n", a.Old, a.New, anchor(a.Command()))
	}
	Walk(app.Node, "", func(path string, n *kong.Node) {
		if path == "" {
			return
		}
		fmt.Fprintf(w, "\n## strake %s\n\n%s\n", path, n.Help)
		if len(n.Positional) == 0 && len(n.Flags) == 0 {
			return
		}
		fmt.Fprintln(w)
		for _, p := range n.Positional {
			fmt.Fprintf(w, "- `%s` — %s\n", p.Summary(), p.Help)
		}
		flags(w, n.Flags)
	})
}

// anchor returns the URL fragment of a command's section.
func anchor(path string) string { return "#strake-" + strings.ReplaceAll(path, " ", "-") }

func flags(w io.Writer, fs []*kong.Flag) {
	for _, f := range fs {
		if f.Hidden || f.Name == "help" {
			continue
		}
		word, text := flagText(f)
		fmt.Fprintf(w, "- `%s` — %s\n", word, text)
	}
}

// flagText returns the syntax of a flag and its description in Markdown, including the default and any
// environment variables.
func flagText(f *kong.Flag) (word, text string) {
	word, text = f.String(), f.Help
	if f.Group != nil {
		text = f.Group.Title + " " + text
	}
	if f.Name == "data" { // f.Default depends on the user who generates the page
		word = "--data=DIR"
		text += " Default: `$XDG_DATA_HOME/strake` if that is set, otherwise `~/.local/share/strake`, or `/var/lib/strake` for root."
	} else if f.HasDefault && f.Default != "" {
		text += fmt.Sprintf(" Default: `%s`.", f.Default)
	}
	if len(f.Envs) > 0 {
		text += fmt.Sprintf(" Environment: `%s`.", strings.Join(f.Envs, "`, `"))
	}
	return word, text
}
