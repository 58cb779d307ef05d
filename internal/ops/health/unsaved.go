package health

import (
	"fmt"
	"strings"
)

// Unsaved describes the changes that would be lost if the process ended now.
type Unsaved struct {
	Files   int
	Bytes   int64
	Paths   []string // some of the files
	Batches uint64   // of metadata changes, where those are in a bucket
	Failed  error    // of the last attempt to store one of the files; nil: none failed
	Why     error    // everything that blocks saving; nil: it is in progress
	// LoggedIn is the path of the intent log if that has all this, and otherwise empty.
	LoggedIn string

	LostFiles int      // files that already lack writes, which no waiting brings back
	LostPaths []string // some of them
	NewLoss   bool     // one of them has lost writes under this server
}

// Nothing reports whether everything is saved.
func (u *Unsaved) Nothing() bool { return u.Files == 0 && u.Batches == 0 }

// String formats u for people: "1234 bytes of 2 files (/a, /b)".
func (u *Unsaved) String() string {
	var parts []string
	if u.Files > 0 {
		parts = append(parts, fmt.Sprintf("%d bytes of %d files%s", u.Bytes, u.Files, someOf(u.Paths, u.Files)))
	}
	if u.Batches > 0 {
		parts = append(parts, fmt.Sprintf("%d batches of metadata changes", u.Batches))
	}
	return strings.Join(parts, " and ")
}

// Losses describes the files that lack writes, or returns "" if there are none.
func (u *Unsaved) Losses() string {
	if u.LostFiles == 0 {
		return ""
	}
	return fmt.Sprintf("%d files%s lack writes that were refused, or lost when a node failed", u.LostFiles, someOf(u.LostPaths, u.LostFiles))
}

// someOf formats some paths of total files: " (/a, /b and 3 more)".
func someOf(paths []string, total int) string {
	if len(paths) == 0 {
		return ""
	}
	names := strings.Join(paths, ", ")
	if more := total - len(paths); more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return " (" + names + ")"
}
