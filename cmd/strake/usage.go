package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// otherNames maps the command names of other tools to Strake's, for suggestions.
var otherNames = map[string]string{
	"copy": "cp", "move": "mv", "rename": "mv", "delete": "rm", "remove": "rm", "del": "rm", "unlink": "rm", "rmdir": "rm -r", "purge": "rm -r",
	"list": "ls", "dir": "ls", "lsf": "ls", "lsd": "ls", "tree": "ls", "md": "mkdir", "upload": "put",
	"import": "put", "download": "get", "export": "get", "copyto": "put",
	"unmount": "umount", "start": "serve", "server": "serve", "run": "serve", "daemon": "serve", "format": "init",
	"create": "init", "df": "status", "size": "du", "usage": "du",
	"check": "fsck", "verify": "fsck", "scrub": "job start scrub", "repair": "fsck", "prune": "gc",
	"forget": "snapshot remove", "snapshots": "snapshot list", "snap": "snapshot",
	"restore": "snapshot restore", "undelete": "trash restore", "passwd": "key passwd", "rsync": "sync",
	"login": "token", "about": "status", "ln": "cp", "fsync": "flush",
	"all": "help --all", "disk": "drive", "disks": "drive list", "node": "cluster", "nodes": "cluster status", "mounts": "client mounts", "people": "user list",
	"log": "notice list", "logs": "notice list", "policies": "policy",
}

// backupAdvice answers strake backup.
const backupAdvice = `A backup is a copy that outlives this machine and its disks:
  strake setup             adds a bucket, which keeps a copy of all files
  strake kit               makes the recovery kit, which you need to read that copy
  strake replica create    keeps a copy of a volume on another server
  strake drill             tries a recovery, as with --without machine
A snapshot is no backup: it undoes mistakes, but is lost with the drives that hold it.`

// unknownCommand returns the error for an unknown command, with a suggestion if there is one. at is the parent
// command, and above its name. words are the arguments after it, starting with the unknown one.
func unknownCommand(at *kong.Node, above string, words []string) error {
	name := words[0]
	typed := command("strake", above, name)
	if name == "backup" && above == "" {
		return fsapi.Errorf(fsapi.Invalid, "there is no command %s. %s", typed, inert.Lines(backupAdvice))
	}
	if meant := suggestion(at, above, words); meant != "" {
		return fsapi.Errorf(fsapi.Invalid, "there is no command %s: did you mean strake %s?", typed, meant)
	}
	return fsapi.Errorf(fsapi.Invalid, "there is no command %s: %s lists the commands", typed, command("strake help", cmp.Or(above, "--all")))
}

// suggestion returns the command that words below at are likely to mean, or "".
func suggestion(at *kong.Node, above string, words []string) string {
	if words[0] == "help" {
		return command("help", above, strings.Join(words[1:], " "))
	}
	if len(words) > 1 { // the verb may come first, as in "list users"
		if noun := child(at, strings.TrimSuffix(words[1], "s")); noun != nil {
			if verb := verbOf(noun, words[0]); verb != "" {
				return command(above, noun.Name, verb)
			}
		}
	}
	if other := otherNames[words[0]]; other != "" && above == "" {
		return other
	}
	if verb := verbOf(at, words[0]); verb != "" && above != "" {
		return command(above, verb)
	}
	return nearest(at, above, words[0])
}

// synonyms are verbs for one action. Where a noun has several of a row, the first is suggested.
var synonyms = [][]string{
	{"remove", "unset", "unshare", "release", "delete", "del", "rm", "revoke"},
	{"create", "add", "invite", "share", "new"},
	{"list", "show", "status", "ls"},
	{"show", "list", "status", "get", "info"},
	{"cancel", "stop"},
}

// verbOf returns the subcommand of a noun that is the typed verb or a synonym of it, or "".
func verbOf(noun *kong.Node, typed string) string {
	if child(noun, typed) != nil {
		return typed
	}
	for _, row := range synonyms {
		if i := slices.IndexFunc(row, func(verb string) bool { return child(noun, verb) != nil }); i >= 0 && slices.Contains(row, typed) {
			return row[i]
		}
	}
	return ""
}

// nearest returns the current spelling of the command below at that a mistyped name is closest to, or "".
func nearest(at *kong.Node, above, name string) (meant string) {
	distance := 3
	if len(name) <= 4 { // two edits turn a short word into an unrelated one
		distance = 2
	}
	try := func(word, current string) {
		if d := editDistance(name, word); d < distance && d < max(len(name), len(word)) {
			meant, distance = current, d
		}
	}
	for _, word := range names(at) {
		try(word, command(above, word))
	}
	for _, a := range aliases {
		if word := a.Old[strings.LastIndex(a.Old, " ")+1:]; a.Old == command(above, word) {
			try(word, a.New)
		}
	}
	return meant
}

// command joins the non-empty words with spaces.
func command(words ...string) string {
	return strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), " ")
}

// editDistance returns the number of insertions, deletions, substitutions and adjacent transpositions that turn a
// into b.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		d[i][0] = i
	}
	for j := range d[0] {
		d[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			d[i][j] = min(d[i-1][j]+1, d[i][j-1]+1, d[i-1][j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				d[i][j] = min(d[i][j], d[i-2][j-2]+1)
			}
		}
	}
	return d[len(a)][len(b)]
}

// usage prints a parse error with a suggestion or an example, and returns exitUsage.
func usage(w io.Writer, err error) int {
	if pe, ok := errors.AsType[*kong.ParseError](err); ok && pe.Context != nil {
		at, path := pe.Context.Model.Node, []string{}
		if s := pe.Context.Selected(); s != nil {
			at, path = s, strings.Fields(s.Path())
		}
		if p := at.Parent; p != nil && p.DefaultCmd == at { // a default subcommand takes a mistyped sibling as its argument
			if words := wordsAfter(pe.Context.Args, len(path)-1); len(words) > 0 && words[0] != at.Name {
				at, path = p, path[:len(path)-1]
			}
		}
		if len(at.Children) > 0 {
			switch words := wordsAfter(pe.Context.Args, len(path)); {
			case strings.HasPrefix(err.Error(), "unknown flag"): // the word after it may be its value
			case len(words) > 0 && child(at, words[0]) == nil:
				err = unknownCommand(at, strings.Join(path, " "), words)
			case len(words) == 0 && len(path) > 0:
				err = fmt.Errorf("strake %s needs one of: %s", strings.Join(path, " "), strings.Join(names(at), ", "))
			}
		} else if len(path) > 0 {
			name := strings.Join(path, " ")
			if missing, ok := strings.CutPrefix(err.Error(), "expected "); ok && missing[0] == '"' {
				err = fmt.Errorf("%s needs %s", name, strings.Trim(missing, `"`))
			}
			if flag, _, ok := strings.Cut(err.Error(), ": expected "); ok && strings.HasSuffix(err.Error(), "(<EOL>)") {
				err = fmt.Errorf("%s needs a value", flag)
			}
			fmt.Fprintln(w, "strake:", err)
			fmt.Fprintf(w, "Usage: strake %s\n", at.Summary())
			for _, e := range examples[name] {
				if e != "" {
					fmt.Fprintf(w, "   as in strake %s %s\n", name, e)
					break
				}
			}
			fmt.Fprintf(w, "see 'strake help %s' for more\n", name)
			return exitUsage
		}
	}
	fmt.Fprintln(w, "strake:", err)
	return exitUsage
}

// wordsAfter returns the arguments after the first n, without flags and their values.
func wordsAfter(args []string, n int) (words []string) {
	for i := 0; i < len(args); i++ {
		if a := args[i]; a != "" && a[0] != '-' {
			words = append(words, a)
		} else if takesValue(a) {
			i++
		}
	}
	return words[min(n, len(words)):]
}

func names(n *kong.Node) (list []string) {
	for _, c := range n.Children {
		if !c.Hidden {
			list = append(list, c.Name)
		}
	}
	return list
}

// translateShortFlags rewrites flags that users know from other tools. A lone -v means --version. For ls and du,
// -h means --human-readable as in coreutils, unless it is the only argument.
func translateShortFlags(args []string) []string {
	if len(args) == 1 && strings.EqualFold(args[0], "-v") {
		return []string{"--version"}
	}
	if len(args) < 2 || args[0] != "ls" && args[0] != "du" {
		return args
	}
	out := []string{args[0]}
	for i, a := range args[1:] {
		cluster := len(a) > 1 && a[0] == '-' && a[1] != '-'
		if a == "--" {
			return append(out, args[i+1:]...)
		}
		if !cluster || !strings.Contains(a, "h") || strings.Trim(a[1:], "lahsR") != "" || a == "-h" && len(args) == 2 {
			out = append(out, a)
			continue
		}
		if rest := strings.ReplaceAll(a[1:], "h", ""); rest != "" {
			out = append(out, "-"+rest)
		}
		out = append(out, "--human-readable")
	}
	return out
}
