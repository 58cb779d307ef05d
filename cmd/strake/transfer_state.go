package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/textfile"
)

// copyState is what migrate and sync remember in the user's cache between the runs of one copy. Without it, a run acts
// like the first.
type copyState struct {
	Mounts [][]byte  `json:"mounts,omitempty"` // of the local side; not strings, since JSON would replace bytes that are not UTF-8
	Synced time.Time `json:"synced,omitzero"`  // when the last sync ended

	file string // "": there is no cache
}

// describeCopy identifies a copy by its sources and its destination.
func describeCopy(o *transfer.Options) string {
	what := o.Dest.String()
	for _, s := range o.Sources {
		what += "\n" + s.Tree.String() + "\n" + s.Into
	}
	return what
}

// loadState reads the state of the copy o, and makes its local trees expect the mounts of earlier runs. It fails if one
// that holds a whole tree is gone.
func (f *copyFlags) loadState(o *transfer.Options) (*copyState, error) {
	s := &copyState{}
	if cache, err := os.UserCacheDir(); err == nil {
		sum := sha256.Sum256([]byte(describeCopy(o)))
		s.file = filepath.Join(cache, "strake", fmt.Sprintf("copy-%x.json", sum[:12]))
		if text, err := textfile.Read(s.file); err == nil && json.Unmarshal(text, s) != nil {
			printWarning(printable(s.file) + " is damaged, so this run does not know what earlier runs found mounted")
		}
	}
	known := len(s.Mounts)
	if f.ForgetMounts {
		s.Mounts = nil
	}
	var points []string
	added := s.addMounts(o)
	for _, at := range s.Mounts {
		points = append(points, string(at))
	}
	for tree := range localTrees(o) {
		expecting, err := (*tree).(*transfer.Local).Expecting(points)
		if err != nil {
			return nil, err
		}
		*tree = expecting
	}
	if added || len(s.Mounts) != known { // before the copy, which may be killed
		s.save(o)
	}
	return s, nil
}

// localTrees returns the local trees of o, each with its path in the destination.
func localTrees(o *transfer.Options) map[*transfer.Tree]string {
	if _, ok := o.Dest.(*transfer.Local); ok {
		return map[*transfer.Tree]string{&o.Dest: ""}
	}
	trees := map[*transfer.Tree]string{}
	for i := range o.Sources {
		trees[&o.Sources[i].Tree] = o.Sources[i].Into
	}
	return trees
}

// addMounts records the present mounts of the local side, and reports whether any is new.
func (s *copyState) addMounts(o *transfer.Options) (added bool) {
	for tree, into := range localTrees(o) {
		excluded := func(dir string) bool { return o.Exclude.Match(path.Join(into, dir), true) }
		for _, at := range (*tree).(*transfer.Local).MountPoints(excluded) {
			if !slices.ContainsFunc(s.Mounts, func(known []byte) bool { return string(known) == at }) {
				s.Mounts, added = append(s.Mounts, []byte(at)), true
			}
		}
	}
	return added
}

// save does nothing in a dry run. A failure does not stop the copy, and is worth a warning only if the next run could
// delete by mistake.
func (s *copyState) save(o *transfer.Options) {
	if o.DryRun {
		return
	}
	text, err := json.Marshal(s)
	if s.file == "" {
		err = errors.New("neither HOME nor XDG_CACHE_HOME is set")
	}
	if err == nil {
		err = os.MkdirAll(filepath.Dir(s.file), 0o700)
	}
	if err == nil {
		err = transfer.NewLocal(filepath.Dir(s.file)).Replace(filepath.Base(s.file), text)
	}
	if err != nil && o.Delete && len(s.Mounts) > 0 {
		printWarning(fmt.Sprintf("the next run will not notice if %s is no longer mounted: %v", printable(string(s.Mounts[0])), err))
	}
}
