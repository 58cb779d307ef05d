package api

import (
	_ "embed"
	"runtime/debug"
	"strings"
)

// release is the version number. The packages and the container image read the same file.
//
//go:embed VERSION
var release string

// Version returns the version of this program, with its commit if the build recorded one: "v0.8.0 6d73e42a1b2c". Use
// it only for display and equality; member.Level decides which nodes can work together.
func Version() string {
	info, _ := debug.ReadBuildInfo()
	return version(info)
}

func version(info *debug.BuildInfo) string {
	v := "v" + strings.TrimSpace(release)
	if info == nil {
		return v
	}
	var commit, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision" && len(s.Value) >= 12:
			commit = s.Value[:12]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "+dirty"
		}
	}
	switch module := info.Main.Version; {
	case commit != "":
		return v + " " + commit + dirty
	case module != v && strings.HasPrefix(module, "v"): // go install of a commit: only its pseudo-version names it
		return v + " " + module
	}
	return v
}
