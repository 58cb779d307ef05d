package rest

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of one request of a search, which then answers with what it has and a token.
const (
	findTime  = time.Second
	findBytes = 4 << 20 // of the paths in an answer
)

const (
	// findTimeout ends a request that is stuck in one step, as in a huge directory of which the caller sees nothing.
	findTimeout = time.Minute
	// maxFinds is how many requests search at a time. Others wait.
	maxFinds = 4
	// findBatch is how many entries of a directory are read at a time.
	findBatch = 256
	// findKept is how many levels keep their batch while the search is below them. Deeper ones read it again.
	findKept = 32
)

// findEndpoints are the routes of the search.
func (d *Door) findEndpoints() []Endpoint {
	const route = "/v1/find/{path...}"
	get := raw[api.Find, api.Found]("GET", route, RoleRead, "A page of the names below a directory that match. It may be empty and still have a next.", exchange{}, d.find)
	post := newEndpoint[api.Find, api.Found]("POST", route, RoleRead, "The same as GET, for deep trees, where after can be too long for a URL.")
	post.serve = func(w http.ResponseWriter, r *http.Request) error {
		var q api.Find
		if err := readRequest(r, &q); err != nil {
			return err
		}
		return d.find(w, r, q)
	}
	return []Endpoint{get.InVolume().ThroughView(), post.InVolume().ThroughView()}
}

// find answers a page of a search. The token is the path of the last entry that was looked at, so the server keeps
// nothing between pages, and a search goes on rightly while names come and go.
func (d *Door) find(w http.ResponseWriter, r *http.Request, q api.Find) error {
	t, err := d.target(r, q.Volume)
	if err != nil {
		return err
	}
	top, err := t.directory(r.Context())
	if err != nil {
		return err
	}
	s := search{target: t, levels: []level{{dir: top}}, internal: q.Internal, cred: &fsapi.Cred{Door: door, NoTime: true}}
	if s.pattern, err = patternOf(q.Name); err != nil {
		return fsapi.InField("name", err)
	}
	limit, err := limitOf(q.Limit)
	if err != nil {
		return err
	}
	found, err := d.inTurn(r.Context(), func(ctx context.Context) (api.Found, error) {
		if err := s.resume(ctx, q.After); err != nil {
			return api.Found{}, err
		}
		return s.page(ctx, limit)
	})
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, found)
}

// inTurn runs a search when fewer than maxFinds do. A client that is slow to take its answer holds no turn.
func (d *Door) inTurn(ctx context.Context, fn func(context.Context) (api.Found, error)) (api.Found, error) {
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	select {
	case d.finds <- struct{}{}:
		defer func() { <-d.finds }()
		return fn(ctx)
	case <-ctx.Done():
		return api.Found{}, vfs.Interrupted(ctx)
	}
}

// search walks a tree depth first, each directory in the order of its names. It follows no symlink.
type search struct {
	target
	cred     *fsapi.Cred
	pattern  pattern
	internal bool
	levels   []level // from the top directory to the one that is being read
}

// level is the position in one directory.
type level struct {
	dir   fsapi.Ino
	last  string         // the name that was looked at last
	batch []fsapi.Dirent // those after it
	ended bool           // none follows the batch
}

// resume goes to the position of a token, as far as its directories still exist.
func (s *search) resume(ctx context.Context, token string) error {
	position, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return badToken(token)
	}
	if token == "" {
		return nil
	}
	for name := range strings.SplitSeq(string(position), "/") {
		if name == "" || name == "." || name == ".." {
			return badToken(token)
		}
		at := &s.levels[len(s.levels)-1]
		at.last = name
		a, err := s.fs.Lookup(ctx, s.cred, at.dir, name)
		if err != nil && !passedOver(err) {
			return err
		}
		if err != nil || a.Type != fsapi.TypeDirectory || s.skips(name) {
			break
		}
		if err := vfs.Interrupted(ctx); err != nil {
			return err
		}
		s.levels = append(s.levels, level{dir: a.Ino})
	}
	return nil
}

// passedOver reports whether an error says that something is gone, or not for this caller.
func passedOver(err error) bool {
	return errors.Is(err, fsapi.Access) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale)
}

func (s *search) skips(name string) bool {
	return !s.internal && (strings.HasPrefix(name, vfs.S3Prefix) || httpdoor.Temporary(name))
}

func (s *search) page(ctx context.Context, limit int) (api.Found, error) {
	found, size, end := api.Found{Entries: []api.Meta{}}, 0, time.Now().Add(findTime)
	for {
		e, err := s.next(ctx)
		if e == nil || err != nil {
			return found, err
		}
		if found.Searched++; !s.skips(e.Name) && s.pattern.matches(e.Name) {
			m, err := s.describe(ctx, e)
			if err != nil && !passedOver(err) {
				return found, err
			}
			m.Path = path.Join("/", s.path, s.position())
			m.RawPath = api.Raw(m.Path)
			found.Entries, size = append(found.Entries, m), size+len(m.Path)
		}
		if len(found.Entries) == limit || size > findBytes || time.Now().After(end) {
			found.Next = base64.RawURLEncoding.EncodeToString([]byte(s.position()))
			return found, nil
		}
		if e.Attr.Type == fsapi.TypeDirectory && !s.skips(e.Name) {
			if at := &s.levels[len(s.levels)-1]; len(s.levels) > findKept {
				at.ended, at.batch = at.ended && len(at.batch) == 0, nil
			}
			s.levels = append(s.levels, level{dir: e.Attr.Ino})
		}
	}
}

// position is the path of the last entry from the top directory.
func (s *search) position() string {
	names := make([]string, len(s.levels))
	for i := range s.levels {
		names[i] = s.levels[i].last
	}
	return strings.Join(names, "/")
}

// next returns the next entry, or nil at the end. Only the top directory must be readable.
func (s *search) next(ctx context.Context) (*fsapi.Dirent, error) {
	for ; len(s.levels) > 0; s.levels = s.levels[:len(s.levels)-1] {
		at := &s.levels[len(s.levels)-1]
		if len(at.batch) == 0 && !at.ended {
			if err := s.read(ctx, at); err != nil && (len(s.levels) == 1 || !passedOver(err)) {
				return nil, err
			}
		}
		if len(at.batch) > 0 {
			e := &at.batch[0]
			at.last, at.batch = e.Name, at.batch[1:]
			return e, nil
		}
	}
	return nil, nil //nolint:nilnil // the end
}

func (s *search) read(ctx context.Context, at *level) error {
	if err := vfs.Interrupted(ctx); err != nil {
		return err
	}
	dh, err := s.fs.OpenDir(ctx, s.cred, at.dir)
	if err != nil {
		return err
	}
	defer dh.Close()
	at.batch = nil
	err = dh.ReadNames(vfs.WithNamesWanted(ctx, findBatch), at.last, "", func(e fsapi.Dirent, _ []byte) bool {
		at.batch = append(at.batch, e)
		return len(at.batch) < findBatch
	})
	at.ended = len(at.batch) < findBatch
	return err
}
