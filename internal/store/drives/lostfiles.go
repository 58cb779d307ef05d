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

// GivenUpText names the files that --lose gave up; "": there are none. retained is the note of
// the check for retained files, which is added where the list is cut short.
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

// GivenUpLosses says, before it happens, that the data which is only on what is given up; nothing if there is none.
func GivenUpLosses(only *api.LostFiles, what string) []string {
	if only.Segments == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s of data have no copy without %s, and are given up.", units.FormatSize(only.Bytes), what)}
}
