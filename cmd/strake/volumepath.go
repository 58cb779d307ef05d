package main

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/volumepath"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// pathArg is a command-line word that names a path in a volume. Before a command runs, such words are resolved in
// place, so that a user may also give a local path inside a mount. The argument or flag must have the tag
// in:"volume", which TestPathsAreDeclared enforces. Options may follow, separated by commas:
//
//	last        only the last word of a list is a path in the volume
//	first       all words of a list but the last are
//	marked      the word is one only if it has the prefix strake:
//	url         the prefix strake: is optional, and an S3 URL is left alone
//	inode       an inode number is left alone
//	pattern     a glob without a slash is left alone
//	deleted     the path may be that of a deleted file
//	echo        print the full path unless it was typed, because the command's output lacks it
//	serverless  the command has no server to resolve the path with
type pathArg struct {
	word    *string
	options []string
}

func (a pathArg) has(option string) bool { return slices.Contains(a.options, option) }

// path returns the word without its strake: prefix, or "" if the word is not a path in a volume.
func (a pathArg) path() string {
	word := *a.word
	rest, marked := strings.CutPrefix(word, remoteMark)
	switch ino, _ := parseTrashRef(word); {
	case marked && (a.has("marked") || a.has("url")):
		return rest
	case a.has("marked"), a.has("url") && isBucketURL(word), a.has("inode") && ino != 0,
		a.has("pattern") && strings.ContainsAny(word, "*?[") && !strings.Contains(word, "/"):
		return ""
	}
	return word
}

// pathsOf returns the words of an argument or flag that its tag declares.
func pathsOf(v *kong.Value) (list []pathArg) {
	options := strings.Split(v.Tag.Get("in"), ",")
	if options[0] != "volume" {
		return nil
	}
	words, isList := v.Target.Interface().([]string)
	if !isList {
		return []pathArg{{v.Target.Addr().Interface().(*string), options}}
	}
	for i := range words {
		a := pathArg{&words[i], options}
		last := i == len(words)-1
		if last && !a.has("first") || !last && !a.has("last") {
			list = append(list, a)
		}
	}
	return list
}

// volumePaths resolves the paths of a command before it runs, and sets its --volume if they are in a mount of another one.
func volumePaths(g *globals, n *kong.Node) error {
	var args []pathArg
	var flag reflect.Value
	for _, v := range n.Positional {
		args = append(args, pathsOf(v)...)
	}
	for _, f := range n.Flags {
		if args = append(args, pathsOf(f.Value)...); f.Name == "volume" {
			flag = f.Target
		}
	}
	if len(args) == 0 {
		return nil
	}
	volumes, isList := flag.Addr().Interface().(*[]string)
	if !isList {
		return g.resolvePaths(flag.Addr().Interface().(*string), args...)
	} else if len(*volumes) > 0 {
		return g.resolvePaths(&(*volumes)[0], args...)
	}
	volume := ""
	err := g.resolvePaths(&volume, args...)
	if volume != "" {
		*volumes = []string{volume}
	}
	return err
}

// resolvePaths rewrites each argument to a path in the volume, and sets volume to the one that contains them. It
// fails if they are in different volumes.
func (g *globals) resolvePaths(volume *string, args ...pathArg) error {
	r, previous := volumepath.New(g.client, *volume, mountinfo.Table("self"), printWarning), ""
	for _, a := range args {
		typed := a.path()
		if typed == "" || a.has("serverless") {
			if err := r.RefuseRelative(typed); err != nil {
				return err
			}
			continue
		}
		t, err := r.Resolve(g.ctx, typed, a.has("deleted"))
		if err != nil {
			return err
		}
		if previous != "" && t.Volume != *volume {
			return fsapi.Errorf(fsapi.Invalid, "%s and %s are in different volumes, and a command works in one: "+
				"give both by their paths in one mount, or name the volume with --volume", previous, typed)
		}
		if a.has("echo") && (t.Path != typed || !path.IsAbs(typed)) {
			g.announce(*a.word+" is", t.Volume, t.Path)
		}
		*a.word = strings.TrimSuffix(*a.word, typed) + t.Path // keeps a strake: prefix
		*volume = t.Volume
		previous = typed
	}
	return nil
}

// confirmOmitted precedes a command that deletes or rolls back all below a resolved path. If that is the whole volume, the
// user may have meant only the current directory: the path was omitted, or is a dot outside a mount. A terminal is then
// asked, and a script is warned.
func (g *globals) confirmOmitted(volume, resolved, question string) error {
	if strings.Trim(resolved, "/") != "" || g.JSON {
		return nil
	}
	printWarning("this command acts on the whole volume (" + volumepath.Target{Volume: volume, Path: "/"}.String() + "), whatever the current directory is")
	if interactive(g) && !askYesNo(g, question) {
		return errors.New("nothing was changed")
	}
	return nil
}

// announce names the full path that a command publishes, restores or deletes. It uses standard error, as scripts read the output.
func (g *globals) announce(action, volume, p string) {
	if !g.JSON {
		inert.Fprintf(os.Stderr, "%s %s\n", action, volumepath.Target{Volume: volume, Path: p}.String())
	}
}

// realPath resolves the symlinks in the longest existing prefix of a local path.
func realPath(p string) string {
	for dir, rest := filepath.Clean(p), ""; ; dir, rest = filepath.Dir(dir), filepath.Join(filepath.Base(dir), rest) {
		if _, err := os.Lstat(dir); err == nil || dir == "/" {
			if at, err := filepath.EvalSymlinks(dir); err == nil {
				dir = at
			}
			return filepath.Join(dir, rest)
		}
	}
}
