package main

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/strakefs/strake/internal/client/manual"
)

// notVolumePaths are the arguments and flags that look like a path in a volume, by the reason why they have no tag.
var notVolumePaths = map[string][]string{
	"a path of a machine": {
		"serve drive", "setup disk", "setup nas", "drive add path", "drive set path", "drive replace path", "recover kit", "extract kit",
		"meta dump file", "meta load file", "csi endpoint",
	},
	"a local path in the mount, also without a server": {"offline add folders", "offline remove folders"},
	"resolved by Run, as the kind of job decides":      {"job start args"},
	"no path": {
		"mount options",
		"serve listen", "setup prefix", "setup person", "connect code", "connect address", "audit text", "drive add domain", "policy set policy",
		"versions restore", "snapshot diff from", "snapshot diff to", "drill without", "trace layer", "replica forget as",
	},
}

// No command bypasses volumePaths: a string whose name or help speaks of a path says which kind of path it is.
func TestPathsAreDeclared(t *testing.T) {
	k, err := newParser(&cli{})
	if err != nil {
		t.Fatal(err)
	}
	var exempt []string
	for _, list := range notVolumePaths {
		exempt = append(exempt, list...)
	}
	pathLike := regexp.MustCompile(`(?i)\b(path|dir|directory|directories|folder|file|destination)s?\b`)
	valid := regexp.MustCompile(`^volume(,(last|first|marked|url|inode|deleted|pattern|echo|serverless))*$`)
	manual.Walk(k.Model.Node, "", func(command string, n *kong.Node) {
		values := slices.Clone(n.Positional)
		for _, f := range n.Flags {
			values = append(values, f.Value)
		}
		hasVolume := slices.ContainsFunc(n.Flags, func(f *kong.Flag) bool { return f.Name == "volume" })
		for _, v := range values {
			name, typ := command+" "+v.Name, v.Target.Type()
			if typ.Kind() == reflect.Slice || typ.Kind() == reflect.Pointer {
				typ = typ.Elem()
			}
			local := v.Tag.Type != "" || v.Tag.PlaceHolder == "FILE" || strings.HasSuffix(v.Tag.PlaceHolder, "URL")
			switch in := v.Tag.Get("in"); {
			case in != "":
				if pathsOf(v); !valid.MatchString(in) || !hasVolume || local || len(n.Children) > 0 {
					t.Errorf("%s: in:%q needs known options, no other type, and a last command with --volume", name, in)
				}
			case typ.Kind() != reflect.String || local || v.Enum != "" || slices.Contains([]string{"name", "user", "group", "volume"}, v.Name):
			case slices.Contains(exempt, name):
			case pathLike.MatchString(v.Name+" "+v.Tag.PlaceHolder+" "+v.Help) || hasVolume && v.Flag == nil:
				t.Errorf(`%s may be a path: tag it in:"volume" or type:"path", or add it to notVolumePaths`, name)
			}
		}
	})
}
