package httpdoor

import (
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ZipNotes names the file at the top of a zip archive that lists the entries that were left out or renamed. An
// archive without such entries does not have it.
const ZipNotes = "strake-notes.txt"

// maxZipNotes bounds the lines of ZipNotes, which are held in memory. Further ones are counted.
const maxZipNotes = 10_000

const whyDenied = "you may not read it"

// portableName replaces backslashes, which Windows would treat as separators (APPNOTE.TXT, 4.4.17.1).
func portableName(name string) string { return strings.ReplaceAll(name, `\`, "_") }

// pathOf returns the path in the zip file for the entry name of dir, whose path there is parent. No two entries get
// the same, and only those that had to change need memory.
func (z *zipper) pathOf(dir fsapi.Ino, parent, name string) string {
	old := parent + name
	if portableName(name) == name && !z.given[old] {
		return old
	}
	if z.renamed[old] == "" {
		p := parent + freeName(portableName(name), func(name string) bool { return z.isTaken(dir, parent, name) })
		z.renamed[old], z.given[p] = p, true
		z.note("renamed: %q is %q here", old, p)
	}
	return z.renamed[old]
}

// isTaken reports whether dir has an entry name, or one that got this name in the zip file. If the lookup fails
// although the entry exists, pathOf renames that entry when it meets it.
func (z *zipper) isTaken(dir fsapi.Ino, parent, name string) bool {
	_, err := z.fs.Lookup(z.ctx, z.cred, dir, name)
	return err == nil || z.given[parent+name]
}

// freeName returns wanted, or if that is taken a name such as "letter (2).txt".
func freeName(wanted string, taken func(name string) bool) string {
	name, ext := wanted, path.Ext(wanted)
	for n := 2; taken(name); n++ {
		name = fmt.Sprintf("%s (%d)%s", strings.TrimSuffix(wanted, ext), n, ext)
	}
	return name
}

// outermost cleans and sorts paths, and drops those that another one repeats or contains.
func outermost(paths iter.Seq[string]) (list []string) {
	var all []string
	for p := range paths {
		all = append(all, path.Clean("/" + p)[1:]+"/") // with the slash, a directory's paths follow it directly
	}
	slices.Sort(all)
	for _, p := range all {
		if len(list) == 0 || !strings.HasPrefix(p, list[len(list)-1]+"/") {
			list = append(list, strings.TrimSuffix(p, "/"))
		}
	}
	return list
}

func (z *zipper) note(format string, args ...any) {
	if z.noted++; z.noted <= maxZipNotes {
		z.notes = append(z.notes, fmt.Sprintf(format+"\n", args...))
	}
}

// omit notes an entry that is left out, and returns an error only if the download has been cancelled.
func (z *zipper) omit(path, why string) error {
	if z.ctx.Err() != nil {
		return contextError(z.ctx)
	}
	z.note("left out: %q: %s", path, why)
	return nil
}

// close adds ZipNotes under a name that is not taken, and ends the archive.
func (z *zipper) close(taken func(name string) bool) error {
	if more := z.noted - len(z.notes); more > 0 {
		z.notes = append(z.notes, fmt.Sprintf("and %d more\n", more))
	}
	if z.noted > 0 {
		a := &fsapi.Attr{Type: fsapi.TypeRegular, Mtime: time.Now()}
		if err := z.text(a, freeName(ZipNotes, taken), strings.Join(z.notes, "")); err != nil {
			return err
		}
	}
	return z.out.Close()
}
