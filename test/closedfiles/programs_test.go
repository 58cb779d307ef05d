//go:build linux

package closedfiles

// program is a command line that people type.
type program struct {
	name string
	// script runs in the source directory, with the destination as $0. It prints each file's name before it writes the file,
	// and again on standard error if that fails.
	script string

	moves     bool // it acknowledges a file by removing the source
	preserves bool // it sets the mode, owner and mtime of the source
	edits     bool // it replaces "old" with "new" in existing files
	atomic    bool // it writes a temporary file and renames that, so even a crash leaves the old or the new version (D2)
}

var programs = []program{
	{name: "mv", moves: true, preserves: true, script: `exec stdbuf -oL mv -fv -- * "$0/"`},
	{name: "cp-r", script: `exec stdbuf -oL cp -rv -- * "$0/"`},
	{name: "tar", preserves: true, script: `tar -c -- * | stdbuf -oL tar -xpv -C "$0"`},
	{name: "rsync", moves: true, preserves: true, atomic: true, script: `exec rsync -av --outbuf=L --remove-source-files -- * "$0/"`},
	// vim moves the old version to NAME~, writes the new one, and removes NAME~. Its fsync is off, as in many editors.
	{name: "vim", edits: true, script: forEachFile(`vim -u NONE -i NONE -Nnes -c 'set nofsync backupcopy=no backupskip= backupdir=.' -c '1s/^old/new/ | wq' -c cq`)},
	{name: "sed-i", edits: true, atomic: true, script: forEachFile(`sed -i 1s/^old/new/`)},
}

func forEachFile(command string) string {
	return `status=0; for f in *; do echo "$f"; ` + command + ` "$0/$f" || { echo "$f is not saved" >&2; status=1; }; done; exit $status`
}
