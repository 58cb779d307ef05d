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
}

// Nothing reports whether everything is saved.
func (u *Unsaved) Nothing() bool { return u.Files == 0 && u.Batches == 0 }

// String formats u for people: "1234 bytes of 2 files (/a, /b)".
func (u *Unsaved) String() string {
	var parts []string
	if u.Files > 0 {
		names := strings.Join(u.Paths, ", ")
		if more := u.Files - len(u.Paths); more > 0 && names != "" {
			names += fmt.Sprintf(" and %d more", more)
		}
		if names != "" {
			names = " (" + names + ")"
		}
		parts = append(parts, fmt.Sprintf("%d bytes of %d files%s", u.Bytes, u.Files, names))
	}
	if u.Batches > 0 {
		parts = append(parts, fmt.Sprintf("%d batches of metadata changes", u.Batches))
	}
	return strings.Join(parts, " and ")
}
