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
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of one search request. At either, it returns the matches so far and a continuation token.
const (
	maxFindPageTime  = time.Second
	maxFindPageBytes = 4 << 20 // total length of the paths in a response
)

const (
	// findTimeout ends a request that is stuck in one step, as in a huge directory of which the caller sees nothing.
	findTimeout = time.Minute
	// maxFinds is how many requests search at a time. Others wait.
	maxFinds = 4
	// findBatch is how many entries of a directory are read at a time.
	findBatch = 256
	// findBufferedLevels is how many ancestor directories keep their batch in memory. Deeper ones read it again.
	findBufferedLevels = 32
)

func (d *Door) findEndpoints() []Endpoint {
	get := httpEndpoint(apiv1.Find, RoleRead, httpSpec{}, d.serveFind)
	post := newEndpoint[api.Find, api.Found](apiv1.FindByPost.Route, RoleRead)
	post.serve = func(w http.ResponseWriter, r *http.Request) error {
		var q api.Find
		if err := readRequest(r, &q); err != nil {
			return err
		}
		return d.serveFind(w, r, q)
	}
	return []Endpoint{get.VolumeScoped().AllowConfined(), post.VolumeScoped().AllowConfined()}
}

// serveFind returns one page of a search. The continuation token is the path of the last entry visited, so the server
// keeps no state, and concurrent changes do not make the search skip or repeat other entries.
func (d *Door) serveFind(w http.ResponseWriter, r *http.Request, q api.Find) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	top, err := t.resolveDir(r.Context())
	if err != nil {
		return err
	}
	s := search{
		target: t, levels: []dirCursor{{dir: top}}, showInternal: q.Internal,
		cred: &fsapi.Cred{Door: fsapi.ParseDoor(door), NoAtime: true},
	}
	if s.pattern, err = parsePattern(q.Name); err != nil {
		return fsapi.InField("name", err)
	}
	limit, err := pageLimit(q.Limit)
	if err != nil {
		return err
	}
	found, err := d.withSearchSlot(r.Context(), func(ctx context.Context) (api.Found, error) {
		if err := s.resume(ctx, q.After); err != nil {
			return api.Found{}, err
		}
		return s.nextPage(ctx, limit)
	})
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, found)
}

// withSearchSlot runs fn in one of maxFinds slots. The slot is free before the response is written, so a slow client
// holds none.
func (d *Door) withSearchSlot(ctx context.Context, fn func(context.Context) (api.Found, error)) (api.Found, error) {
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
	cred         *fsapi.Cred
	pattern      namePattern
	showInternal bool
	levels       []dirCursor // from the top directory to the one that is being read
}

// dirCursor is the position in one directory.
type dirCursor struct {
	dir   fsapi.Ino
	last  string         // the name visited last
	batch []fsapi.Dirent // buffered entries after it
	ended bool           // the batch reaches the end of the directory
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
		if err != nil && !isSkippable(err) {
			return err
		}
		if err != nil || a.Type != fsapi.TypeDirectory || s.isHidden(name) {
			break
		}
		if err := vfs.Interrupted(ctx); err != nil {
			return err
		}
		s.levels = append(s.levels, dirCursor{dir: a.Ino})
	}
	return nil
}

// isSkippable reports whether err means that an entry was removed or is not accessible to the caller.
func isSkippable(err error) bool {
	return errors.Is(err, fsapi.Access) || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale)
}

func (s *search) isHidden(name string) bool {
	return !s.showInternal && (strings.HasPrefix(name, vfs.S3Prefix) || httpdoor.Temporary(name))
}

func (s *search) nextPage(ctx context.Context, limit int) (api.Found, error) {
	found, size, end := api.Found{Entries: []api.Meta{}}, 0, time.Now().Add(maxFindPageTime)
	for {
		e, err := s.next(ctx)
		if e == nil || err != nil {
			return found, err
		}
		found.Searched++
		if !s.isHidden(e.Name) && s.pattern.matches(e.Name) {
			m, err := s.entryMeta(ctx, e)
			if err != nil && !isSkippable(err) {
				return found, err
			}
			m.Path = path.Join("/", s.path, s.position())
			m.RawPath = api.RawIfNotUTF8(m.Path)
			found.Entries = append(found.Entries, m)
			size += len(m.Path)
		}
		if len(found.Entries) == limit || size > maxFindPageBytes || time.Now().After(end) {
			found.Next = base64.RawURLEncoding.EncodeToString([]byte(s.position()))
			return found, nil
		}
		if e.Attr.Type == fsapi.TypeDirectory && !s.isHidden(e.Name) {
			if at := &s.levels[len(s.levels)-1]; len(s.levels) > findBufferedLevels {
				at.ended = at.ended && len(at.batch) == 0 // dropped entries must be read again
				at.batch = nil
			}
			s.levels = append(s.levels, dirCursor{dir: e.Attr.Ino})
		}
	}
}

// position returns the path of the last entry, relative to the top directory.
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
			if err := s.readBatch(ctx, at); err != nil && (len(s.levels) == 1 || !isSkippable(err)) {
				return nil, err
			}
		}
		if len(at.batch) > 0 {
			e := &at.batch[0]
			at.last, at.batch = e.Name, at.batch[1:]
			return e, nil
		}
	}
	return nil, nil
}

func (s *search) readBatch(ctx context.Context, at *dirCursor) error {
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
