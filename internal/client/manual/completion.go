package manual

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

// words returns the subcommands and flags of a command, separated by spaces.
func words(n *kong.Node) string {
	var w []string
	for _, c := range n.Children {
		if !c.Hidden {
			w = append(w, c.Name)
		}
	}
	for _, group := range n.AllFlags(true) {
		for _, f := range group {
			w = append(w, "--"+f.Name)
		}
	}
	return strings.Join(w, " ")
}

// pathCommands returns all commands that take a path in a volume as an argument. remote is the subset whose
// arguments do not start with a local path. Both follow from the "in" tags of the positional arguments.
func pathCommands(app *kong.Application) (all, remote []string) {
	Walk(app.Node, "", func(path string, n *kong.Node) {
		tags := ""
		for _, v := range n.Positional {
			tags += v.Tag.Get("in")
		}
		if tags != "" && !strings.Contains(tags, "marked") {
			if all = append(all, path); !strings.Contains(tags, "last") {
				remote = append(remote, path)
			}
		}
	})
	return all, remote
}

// valuedFlags returns the long and short names of the flags that take a value and may precede a subcommand. The
// scripts must not mistake such a value for a subcommand.
func valuedFlags(app *kong.Application) (list []string) {
	Walk(app.Node, "", func(_ string, n *kong.Node) {
		for _, f := range n.Flags {
			if len(n.Children) == 0 || f.IsBool() || f.IsCounter() {
				continue
			}
			if list = append(list, "--"+f.Name); f.Short != 0 {
				list = append(list, "-"+string(f.Short))
			}
		}
	})
	slices.Sort(list)
	return slices.Compact(list)
}

// BashCompletion writes the completion script for bash. It offers no alias, but completes after one.
func BashCompletion(w io.Writer, app *kong.Application, aliases []Alias) {
	// Bash splits --server=http://nas:7420 at = and :, and passes those characters as separate words.
	fmt.Fprintf(w, `_strake() {
	local cur=${COMP_WORDS[COMP_CWORD]} path="" value="" i IFS=$' \t\n'
	for ((i = 1; i < COMP_CWORD; i++)); do
		case ${COMP_WORDS[i]} in
		%s) value=flag ;;
		=|:) value=${value:-part} ;;
		-*) value="" ;;
		*) [ -n "$value" ] || path="$path ${COMP_WORDS[i]}"; value="" ;;
		esac
	done
	if [ "$value" = flag ]; then
		IFS=$'\n'
		COMPREPLY=($(compgen -f -- "$cur"))
		return
	fi
	path=${path# }
	local words
	case "$path " in
`, strings.Join(valuedFlags(app), "|"))
	var cases []string
	Walk(app.Node, "", func(path string, n *kong.Node) {
		pattern := "*"
		if path != "" {
			pattern = bashPattern(spellings(path, aliases))
		}
		cases = append(cases, fmt.Sprintf("\t%s) words=%q ;;\n", pattern, words(n)))
	})
	for i := len(cases) - 1; i >= 0; i-- { // the longest path first
		fmt.Fprint(w, cases[i])
	}
	all, remote := pathCommands(app)
	fmt.Fprintf(w, `	esac
	COMPREPLY=($(compgen -W "$words" -- "$cur"))
	[ ${#COMPREPLY[@]} = 0 ] || return
	IFS=$'\n'
	case "$path " in
	%s) COMPREPLY=($(strake complete -- "$cur" 2>/dev/null)) ;;
	esac
	case "$path " in
	%s) [ ${#COMPREPLY[@]} = 0 ] || { compopt -o nospace 2>/dev/null; return; } ;;
	esac
	COMPREPLY+=($(compgen -f -- "$cur"))
}
complete -o filenames -F _strake strake
`, bashPattern(all), bashPattern(remote))
}

// bashPattern matches the command lines that begin with one of the paths.
func bashPattern(paths []string) string {
	var patterns []string
	for _, p := range paths {
		patterns = append(patterns, fmt.Sprintf("%q*", p+" "))
	}
	return strings.Join(patterns, "|")
}

// ZshCompletion writes the completion script for zsh.
func ZshCompletion(w io.Writer, app *kong.Application, aliases []Alias) {
	fmt.Fprintln(w, "#compdef strake\nautoload -U +X bashcompinit && bashcompinit")
	BashCompletion(w, app, aliases)
}

// FishCompletion writes the completion script for fish.
func FishCompletion(w io.Writer, app *kong.Application, aliases []Alias) {
	// __strake_typed matches the words so far, without flags and the values of valuedFlags, against patterns.
	fmt.Fprintf(w, `function __strake_typed
	set -l words (commandline -opc)
	set -l typed (string replace -ra -- ' (%s) \S+| -\S*' '' "$words " | string replace -r '^\S+' '')
	for pattern in $argv
		string match -q -- " $pattern" $typed; and return 0
	end
	return 1
end
`, strings.Join(valuedFlags(app), "|"))
	withPaths, _ := pathCommands(app)
	Walk(app.Node, "", func(path string, n *kong.Node) {
		typed := func(rest string) string {
			if path == "" {
				return "__strake_typed '" + rest + "'"
			}
			return "__strake_typed '" + strings.Join(spellings(path, aliases), " "+rest+"' '") + " " + rest + "'"
		}
		for _, c := range n.Children {
			if !c.Hidden {
				fmt.Fprintf(w, "complete -c strake -n %q -a %s -d %q\n", typed(""), c.Name, Summary(c))
			}
		}
		condition := typed("*")
		for _, f := range n.Flags {
			fmt.Fprintf(w, "complete -c strake -n %q -l %s -d %q\n", condition, f.Name, f.Help)
		}
		if slices.Contains(withPaths, path) {
			fmt.Fprintf(w, "complete -c strake -n %q -a '(strake complete -- (commandline -ct) 2>/dev/null)'\n", condition)
		}
	})
}
