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

// pathArg is a word of the command line that names a path in a volume. Its argument or flag has the tag in:"volume", which
// TestPathsAreDeclared demands. Options may follow, after commas:
//
//	last, first  of a list only the last word, or all but that
//	marked       only with strake: in front
//	url          strake: may stand in front, and a bucket's URL is no path
//	inode        a number is no path
//	deleted      the path may be that of a deleted file
//	pattern      a pattern for names is no path
//	echo         print the full path unless that was typed, as the command's output lacks it
//	serverless   the command cannot ask a server
type pathArg struct {
	word    *string
	options []string
}

func (a pathArg) has(option string) bool { return slices.Contains(a.options, option) }

// path returns the end of the word that is the path; "" if it has none.
func (a pathArg) path() string {
	word := *a.word
	rest, marked := strings.CutPrefix(word, remoteMark)
	switch ino, _ := deleted(word); {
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
		if a, last := (pathArg{&words[i], options}), i == len(words)-1; last && !a.has("first") || !last && !a.has("last") {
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

// resolvePaths replaces each word by the path that the server takes, and volume by the one that has them all.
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
			return fsapi.Errorf(fsapi.Invalid, "%s and %s are in different volumes, and a command works in one: give both by their paths in one mount, or name the volume with --volume", previous, typed)
		}
		if a.has("echo") && (t.Path != typed || !path.IsAbs(typed)) {
			g.announce(*a.word+" is", t.Volume, t.Path)
		}
		*a.word, *volume, previous = strings.TrimSuffix(*a.word, typed)+t.Path, t.Volume, typed
	}
	return nil
}

// confirmOmitted asks a person in a folder of a mount who gave no path, and may have meant only that folder.
func (g *globals) confirmOmitted(volume, typed, question string) error {
	if typed != "" || !attended(g) {
		return nil
	}
	top, here := volumepath.Target{Volume: volume, Path: "/"}, volumepath.Target{Volume: volume, Path: "."}
	if err := g.resolvePaths(&here.Volume, pathArg{word: &here.Path}); err != nil || here != top {
		printWarning("without a path, this command acts on " + top.String() + ", whatever the current directory is")
		if !agrees(g, question) {
			return errors.New("nothing was changed")
		}
	}
	return nil
}

// announce names the full path that a command publishes, restores or deletes. It uses standard error, as scripts read the output.
func (g *globals) announce(action, volume, p string) {
	if !g.JSON {
		inert.Fprintf(os.Stderr, "%s %s\n", action, volumepath.Target{Volume: volume, Path: p}.String())
	}
}

// realPath is a path of this machine without symlinks, as far as it exists.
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
