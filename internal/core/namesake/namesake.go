// Package namesake names a file that is kept beside another of the same name.
package namesake

import (
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Mark puts a note of up to 200 bytes before the extension of a name: "essay (note).txt". It shortens the stem to stay
// within fsapi.MaxName.
func Mark(name, note string) string {
	ext := path.Ext(name)
	if ext == name || len(ext) > 16 {
		ext = ""
	}
	stem, rest := strings.TrimSuffix(name, ext), " ("+note+")"+ext
	if room := fsapi.MaxName - len(rest); len(stem) > room {
		stem = strings.ToValidUTF8(stem[:room], "")
	}
	return stem + rest
}
