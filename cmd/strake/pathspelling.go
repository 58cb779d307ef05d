package main

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/volumepath"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// declaredPaths returns the path words of a command, and the volume that its flag names.
func declaredPaths(n *kong.Node) (args []pathArg, volume string) {
	for _, v := range n.Positional {
		args = append(args, pathsOf(v)...)
	}
	for _, f := range n.Flags {
		if args = append(args, pathsOf(f.Value)...); f.Name != "volume" {
			continue
		}
		if list, ok := f.Target.Interface().([]string); !ok {
			volume = f.Target.String()
		} else if len(list) > 0 {
			volume = list[0]
		}
	}
	return args, volume
}

// preferDeletedNames makes a path of a word that looks like an inode number, if the trash has something of that name, such as the
// folder of a year. It runs before volumePaths.
func preferDeletedNames(g *globals, n *kong.Node) error {
	args, volume := declaredPaths(n)
	for _, a := range args {
		word := *a.word
		if !a.has("inode") || word == "" || a.path() != "" {
			continue
		}
		r := volumepath.New(g.client, volume, mountinfo.Table("self"), func(string) {})
		if !r.InTrash(g.ctx, word) {
			continue
		}
		if _, err := r.Resolve(g.ctx, word, true); err != nil {
			return fmt.Errorf("%w. For the inode number, write 0%s", err, word)
		}
		printWarning(fmt.Sprintf("%s means /%[1]s, which the trash has. For the inode number, write 0%[1]s", word))
		*a.word = "/" + word
	}
	return nil
}

// respellPaths gives the names in a command's paths the Unicode normal form that they have in the volume. The server compares
// bytes, and nobody sees which form a name has. It runs after volumePaths.
func respellPaths(g *globals, n *kong.Node) {
	args, volume := declaredPaths(n)
	r := volumepath.New(g.client, volume, nil, printWarning)
	var earlier []string
	for i, a := range args {
		typed, use := a.path(), volumepath.Existing
		switch {
		case typed == "" || a.has("serverless") || a.has("pattern"):
			continue
		case a.has("deleted"):
			use = volumepath.Deleted
		case a.has("last") || i > 0 && i == len(args)-1 && slices.Contains([]string{"mv", "cp", "clone", "restore"}, n.Name):
			use = volumepath.Destination
		}
		found := r.Respell(g.ctx, volumepath.Target{Volume: volume, Path: typed}, use)
		clean := path.Join("/", found)
		if use == volumepath.Destination && found != typed && slices.Contains(earlier, clean) { // a rename from one form to the other
			found = path.Join(path.Dir(clean), path.Base(typed))
		}
		*a.word, earlier = strings.TrimSuffix(*a.word, typed)+found, append(earlier, clean)
	}
}
