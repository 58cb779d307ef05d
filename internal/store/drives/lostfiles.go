package drives

import (
	"fmt"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
)

// MaxFilesInMessage is how many files a message names.
const MaxFilesInMessage = 20

// FileLines lists lost files for a message, each on a new line. command lists all of them.
func FileLines(lost *api.LostFiles, command string) inert.Lines {
	var b strings.Builder
	for _, f := range lost.Files {
		b.WriteString("\n  " + inert.Line(f.String()))
	}
	switch {
	case lost.More:
		b.WriteString("\n  and more: '" + command + "' lists them")
	case len(lost.Files) == 0:
		b.WriteString("\n  only data of deleted files, which 'strake gc --now' releases")
	}
	return inert.Lines(b.String())
}

// GivenUpText returns a message that names the files which lost data to --lose. retained is the note about
// files under retention. It is appended if the list is truncated, and returned alone if the list is empty.
func GivenUpText(lost *api.LostFiles, retained string) string {
	if len(lost.Files) == 0 {
		return retained
	}
	text := "these files have lost data:" + string(FileLines(lost, "strake fsck --online"))
	if lost.More {
		return problem.Lines(text, retained)
	}
	return text
}

// GivenUpLosses returns the warning to show before the data in only is discarded, or nil if there is no such
// data. what names the drive or node that is being removed.
func GivenUpLosses(only *api.LostFiles, what string) []string {
	if only.Segments == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s of data have no copy without %s, and are given up.", units.FormatSize(only.Bytes), what)}
}
