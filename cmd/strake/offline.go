package main

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
)

type offlineCmd struct {
	List   offlineListCmd   `cmd:"" default:"1" help:"List the offline folders, and how much of each this computer has."`
	Add    offlineAddCmd    `cmd:"" help:"Keep folders or files readable without a network, and wait until they are downloaded."`
	Remove offlineRemoveCmd `cmd:"" help:"Free the space of offline folders on this computer. They stay on the server."`
	Limit  offlineLimitCmd  `cmd:"" help:"Set how much space the offline folders may take on this computer (10 GiB at first)."`
}

type offlineListCmd struct{}

type offlineAddCmd struct {
	Folders []string `arg:"" help:"Paths in the directory of strake connect."`
}

type offlineRemoveCmd struct {
	Folders []string `arg:"" help:"Paths in the directory of strake connect, or as strake offline lists them."`
}

type offlineLimitCmd struct {
	Size sizeFlag `arg:"" help:"The limit, such as 50GiB."`
}

// printOffline lists the offline folders of the mount at dir.
func printOffline(w io.Writer, dir string, s *api.OfflineStatus) {
	var used int64
	for _, f := range s.Folders {
		used += f.Bytes
		inert.Fprintf(w, "offline: %s has %s, %s", filepath.Join(dir, f.Path), number(int64(f.Files), "file"), size(f.Bytes))
		if f.Missing > 0 {
			inert.Fprintf(w, "; %d missing: %s", f.Missing, f.Problem)
		}
		fmt.Fprintln(w)
	}
	if len(s.Folders) > 0 {
		fmt.Fprintf(w, "offline folders take %s of %s, as of %s\n", size(used), size(s.Limit), when(s.Refreshed))
	}
}

// printUnsent lists the changes that the mount at dir has not saved, or has saved as conflict copies. It reports
// whether the server lacks any. refused is set if the server rejects this computer's key.
func printUnsent(w io.Writer, dir string, s *api.OfflineStatus, refused bool) bool {
	if s.UnsentFiles > 0 {
		fmt.Fprintf(w, "not saved on the server yet: %s, %s. %s\n", number(int64(s.UnsentFiles), "file"), size(s.UnsentBytes), unsentOutlook(s, refused))
	}
	for _, name := range s.UnsentPaths {
		inert.Fprintf(w, "  unsent: %q\n", filepath.Join(dir, name))
	}
	if more := s.UnsentFiles - len(s.UnsentPaths); more > 0 && len(s.UnsentPaths) > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
	if s.DiskError != "" {
		inert.Fprintf(w, "free some space before you log out: %s\n", s.DiskError)
	}
	if s.UnsentError != "" {
		inert.Fprintf(w, "the last attempt failed: %s\n", s.UnsentError)
	}
	for _, name := range s.Refused {
		inert.Fprintf(w, "the server refused what was written to a file, or never got it: move it elsewhere from %q\n", name)
	}
	for _, name := range s.LostFiles {
		inert.Fprintf(w, "changes of %q are lost: check the file, and write it again\n", filepath.Join(dir, name))
	}
	for _, name := range s.Lost {
		inert.Fprintf(w, "some changes were not saved, and may be lost: read %q, check your files, and then delete that report\n", name)
	}
	printConflicts(w, dir, s)
	return s.UnsentFiles+len(s.Refused)+len(s.Lost)+len(s.LostFiles) > 0 || s.UnsentError != ""
}

// printConflicts lists the conflict copies that the mount at dir has made.
func printConflicts(w io.Writer, dir string, s *api.OfflineStatus) {
	for _, name := range s.Conflicts {
		inert.Fprintf(w, "a file was changed on the server meanwhile, so this computer's changes are in %q. Check it: "+
			"if only a part of a large file was written here, the rest is the server's\n", filepath.Join(dir, name))
	}
}

// unsentOutlook tells the user what will happen to the unsent files.
func unsentOutlook(s *api.OfflineStatus, refused bool) string {
	switch {
	case s.DiskError != "":
		return "They are only in memory, and are lost if the mount ends"
	case refused:
		return "They cannot be sent while the server refuses this computer: 'strake disconnect' leaves them in a folder here"
	}
	return "This computer keeps them until the mount can send them"
}
