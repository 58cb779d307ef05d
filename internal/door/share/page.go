package share

import (
	"bytes"
	"crypto/rand"
	_ "embed" // for page.html
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("").Parse(pageText))

// page is the data of the template page.html. It shows either the password form, or a listing, an upload form
// or both.
type page struct {
	Title string
	Nonce string
	Until string

	Locked bool
	Error  string // why the last password was refused

	Listed  bool
	Up      bool
	Entries []entry
	Grid    bool // most files are pictures or videos
	More    bool

	Room *allowance // nil: no uploads
}

// allowance is the remaining upload capacity of a link.
type allowance struct {
	Bytes, Files int64
	Size         string // Bytes, formatted for display
}

type entry struct {
	Name, Link, Size, Changed string
	Dir, Picture, Video       bool

	key []byte // for sorting
}

func (p *page) write(w http.ResponseWriter, status int) error {
	p.Nonce = rand.Text()
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; img-src 'self' data:; "+
		"script-src 'nonce-"+p.Nonce+"'; connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'")
	w.WriteHeader(status)
	return pageTemplate.Execute(w, p)
}

// maxListed bounds the entries on a page. The zip download still contains all of them.
const maxListed = 10_000

// directory answers with the page of a directory.
func (p *resource) directory(w http.ResponseWriter, r *http.Request) error {
	out := page{Title: "Send files", Until: p.link.Expires.UTC().Format("2 January 2006, 15:04 MST")}
	if u := p.link.Uploads; u != nil {
		out.Room = &allowance{Bytes: max(u.MaxBytes-u.Bytes, 0), Files: max(u.MaxFiles-u.Files, 0)}
		out.Room.Size = units.Size(out.Room.Bytes).Short()
	}
	if !p.link.uploadOnly() {
		out.Title, out.Listed, out.Up = inert.Line(p.name()), true, p.below != ""
		if err := p.list(r, &out); err != nil {
			refuseRead(w, err)
			return nil
		}
	}
	return out.write(w, http.StatusOK)
}

// list fills in the entries of a page, directories first, in natural order.
func (p *resource) list(r *http.Request, out *page) error {
	d, err := p.fs.OpenDir(r.Context(), cred, p.attr.Ino)
	if err != nil {
		return err
	}
	defer d.Close()
	var dirs, files []entry
	err = d.Read(r.Context(), 0, true, func(e fsapi.Dirent) bool {
		if e.Name == "." || e.Name == ".." || !shareable(&e.Attr) || httpdoor.Temporary(e.Name) {
			return true
		}
		if out.More = len(dirs)+len(files) == maxListed; out.More {
			return false
		}
		if one := entryOf(&e); one.Dir {
			dirs = append(dirs, one)
		} else {
			files = append(files, one)
		}
		return true
	})
	byName := func(a, b entry) int { return bytes.Compare(a.key, b.key) }
	slices.SortFunc(dirs, byName)
	slices.SortFunc(files, byName)
	out.Entries = slices.Concat(dirs, files)
	pictures := len(slices.DeleteFunc(files, func(e entry) bool { return !e.Picture && !e.Video }))
	out.Grid = 2*pictures > len(files)
	return err
}

func entryOf(e *fsapi.Dirent) entry {
	out := entry{
		Name:    inert.Line(strings.ToValidUTF8(e.Name, "\uFFFD")),
		Link:    "./" + url.PathEscape(e.Name),
		Changed: e.Attr.Mtime.UTC().Format("2006-01-02"),
		Dir:     e.Attr.Type == fsapi.TypeDirectory,
	}
	out.key = namekey.AppendNatural(nil, e.Name)
	if out.Dir {
		out.Name, out.Link = out.Name+"/", out.Link+"/"
	} else {
		out.Size = units.Size(e.Attr.Size).Short()
		out.Picture, out.Video = thumbnail.IsPicture(e.Name), thumbnail.IsVideo(e.Name)
	}
	return out
}
