package rest

import (
	"cmp"
	"context"
	"crypto/rand"
	"mime"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// serveArchive streams a directory, or a selection in it, as a zip file. An error aborts the connection, so that a
// truncated archive never looks complete.
func (d *Door) serveArchive(w http.ResponseWriter, r *http.Request, q apiv1.ZipQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	a, err := vfs.Walk(r.Context(), t.fs, cred, t.path, true)
	if err != nil {
		return err
	}
	if a.Type != fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotDir, "%s is not a directory: GET /v1/files/%s reads it", t.path, t.path)
	}
	paths, found := d.selections.get(q.Selection)
	if q.Selection != "" && !found {
		return fsapi.Errorf(fsapi.NotExist, "the selection has expired: start the download again")
	}
	name := cmp.Or(baseName(strings.TrimRight(t.path, "/")), t.volume)
	w.Header().Set("Content-Type", "application/zip")
	w.Header().Set("Content-Disposition",
		mime.FormatMediaType("attachment", map[string]string{"filename": strings.ToValidUTF8(name, "_") + ".zip"}))
	if r.Method == http.MethodHead {
		return nil
	}
	if found {
		err = httpdoor.ZipSelection(r.Context(), w, t.fs, cred, t.path, strings.SplitSeq(paths, "\x00"))
	} else {
		err = httpdoor.Zip(r.Context(), w, t.fs, cred, a.Ino, name)
	}
	if err != nil {
		return &abortError{err}
	}
	return nil
}

func (d *Door) storeSelection(_ context.Context, req apiv1.Selection) (apiv1.StoredSelection, error) {
	paths, err := decodePaths(req.Paths...)
	if err != nil {
		return apiv1.StoredSelection{}, err
	}
	return apiv1.StoredSelection{ID: d.selections.add(strings.Join(paths, "\x00"))}, nil
}

// maxSelections bounds the number of stored selections. Together they have at most maxBody bytes.
const maxSelections = 256

// selectionStore keeps the latest selections in memory: a browser streams a download to disk only from a URL, which is
// too short for many names. An id grants nothing, since the download has its own caller's rights.
type selectionStore struct {
	mu    sync.Mutex
	list  []selectionEntry // the oldest first
	bytes int
}

type selectionEntry struct {
	id    string
	paths string // separated by NUL
}

func (s *selectionStore) add(paths string) (id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.bytes += len(paths); len(s.list) >= maxSelections || len(s.list) > 0 && s.bytes > maxBody; {
		s.bytes -= len(s.list[0].paths)
		s.list = slices.Delete(s.list, 0, 1)
	}
	id = rand.Text()
	s.list = append(s.list, selectionEntry{id, paths})
	return id
}

func (s *selectionStore) get(id string) (paths string, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.list {
		if e.id == id {
			return e.paths, true
		}
	}
	return "", false
}
