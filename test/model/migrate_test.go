//go:build linux

package model

import (
	"cmp"
	"os"
	"path"
)

// migrate runs strake migrate into the directory of s.path on the next node. Its source now has only that file: what
// earlier runs brought goes, and all else stays.
func migrate(w *world, s step) error {
	source, dir := w.root+"/migrated", path.Dir(s.path)
	before, _ := os.ReadDir(source) // none at the first run
	if err := cmp.Or(os.RemoveAll(source), os.Mkdir(source, 0o755)); err != nil {
		return err
	}
	for _, e := range before {
		delete(w.files, dir+"/"+e.Name())
	}
	clear(w.trash)
	data := content(s.salt, s.size)
	w.write(s.path, data, true)
	if err := os.WriteFile(source+"/"+path.Base(s.path), data, 0o644); err != nil {
		return err
	}
	if err := w.nextNode().command("migrate", "--volume", w.volumeName, "--delete", "--verify", "--journal", source+".journal", source+"/", dir); err != nil {
		return err
	}
	return readAll(w, step{door: s.via})
}
