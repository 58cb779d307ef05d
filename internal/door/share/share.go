package share

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"mime"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/vfs"
)

// Prefix starts the URL path of every link. It is followed by the link's secret and, for a directory, a path
// within it.
const Prefix = "/share/"

// Link gives visitors access to a file or directory until it expires.
type Link struct {
	ID      string // identifies the link in logs; not secret
	Volume  string
	Path    string // the target's path when the link was created
	Ino     fsapi.Ino
	Expires time.Time
	// Credential returns a grant whose Dir is the link's inode, for as long as the link and its creator's
	// rights are valid. The grant may allow more than the link does: the door itself only reads, and adds files
	// if Uploads is set.
	Credential access.Credential
	Password   *Password         // nil: none
	Uploads    *api.ShareUploads // nil: none are accepted
	// Admit starts an upload, and is called only if Uploads is set. If the link accepts no more files, it
	// returns fsapi.TooBig with a message for the visitor.
	Admit func() (Ticket, error)
}

// uploadOnly reports whether the link hides the directory's name and contents from visitors.
func (l *Link) uploadOnly() bool { return l.Uploads != nil && l.Uploads.UploadOnly }

// methods returns the HTTP methods that the link allows.
func (l *Link) methods() []string {
	list := []string{http.MethodGet, http.MethodHead}
	if l.Password != nil {
		list = append(list, http.MethodPost)
	}
	if l.Uploads != nil {
		list = append(list, http.MethodPut)
	}
	return list
}

// Options of New.
type Options struct {
	// Find returns the link with a secret, or fsapi.NotExist if it is unknown or has expired.
	Find       func(ctx context.Context, secret string) (Link, error)
	Access     *access.Checker
	Thumbnails *thumbnail.Maker
	Clock      clock.Clock
	Log        *slog.Logger
}

// Door serves links. Safe for concurrent use.
type Door struct{ o Options }

// New makes the door.
func New(o Options) *Door { return &Door{o} }

var cred = &fsapi.Cred{Door: fsapi.ParseDoor("share")}

// resource is the file or directory that a request refers to.
type resource struct {
	fs    *access.View
	link  Link
	below string // path relative to the link's target; "" for the target itself
	attr  fsapi.Attr
}

// ServeHTTP serves the paths below Prefix.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Referrer-Policy", "no-referrer") // the URL is the secret
	h.Set("X-Robots-Tag", "noindex")
	h.Set("Cache-Control", "no-cache")
	secret, below, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, Prefix), "/")
	link, err := d.o.Find(r.Context(), secret)
	audit.Note(r.Context(), func(e *audit.Event) { // the URL must not be logged
		e.Action, e.Resource = "read by link", link.Volume+":"+path.Join(link.Path, below)
		if r.Method == http.MethodPut {
			e.Action = "upload by link"
		}
		e.User = "link/" + link.ID
		if err != nil {
			e.User, e.Resource = "", ""
		}
	})
	switch methods := link.methods(); {
	case err != nil:
		d.refuse(w, err)
	case !slices.Contains(methods, r.Method):
		h.Set("Allow", strings.Join(methods, ", "))
		text := "a share link is read-only"
		if link.Uploads != nil {
			text = "this link takes new files by PUT: curl -T FILE LINK/"
		}
		http.Error(w, text, http.StatusMethodNotAllowed)
	case link.Password == nil || d.unlock(w, r, secret, link.Password):
		// A program that saves by rename may have replaced the shared file since Find. Retry while the link
		// resolves to a new inode.
		for err = d.serve(w, r, link, below); gone(err); err = d.serve(w, r, link, below) {
			was := link.Ino
			if link, _ = d.o.Find(r.Context(), secret); link.Ino == 0 || link.Ino == was {
				break
			}
		}
		if err != nil {
			d.refuse(w, err)
		}
	}
}

// serve handles a request that has passed the password check. If it returns an error, it has written no response.
func (d *Door) serve(w http.ResponseWriter, r *http.Request, link Link, below string) error {
	who := &access.Principal{Credential: link.Credential, Conditions: httpdoor.Conditions(r)}
	ctx, done := d.o.Access.Hold(r.Context(), who)
	defer done()
	defer httpdoor.AbortOnRevoke(ctx, w)()
	r = r.WithContext(ctx)
	name := ""
	if r.Method == http.MethodPut {
		below, name = path.Split(below)
	}
	var p *resource
	var failed error // after the response was begun
	err := vfs.ReadCurrent(ctx, func() (_ fsapi.Attr, err error) {
		if p, err = d.find(ctx, who, link, below); err != nil {
			return fsapi.Attr{}, err
		}
		return p.attr, nil
	}, func(*fsapi.Attr) error {
		switch {
		case r.Method == http.MethodPut:
			d.upload(w, r, p, name)
		case p.attr.Type == fsapi.TypeRegular && r.URL.Query().Has("thumbnail"):
			return d.thumbnail(w, r, p)
		case p.attr.Type == fsapi.TypeRegular:
			sent, err := p.file(w, r)
			if !sent {
				return err
			}
			failed = err
		default:
			failed = p.folder(w, r)
		}
		return nil
	})
	if failed != nil {
		d.o.Log.Warn("share: response cut short", "link", link.ID, "err", failed)
		panic(http.ErrAbortHandler) // the client must not take a truncated body for a complete one
	}
	return err
}

func (d *Door) refuse(w http.ResponseWriter, err error) {
	if !gone(err) {
		d.o.Log.Warn("share: request failed", "err", err)
	}
	refuseRead(w, err)
}

// gone reports whether err means that the target does not exist or is not accessible through the link.
func gone(err error) bool {
	return slices.Contains([]fsapi.Kind{fsapi.NotExist, fsapi.NotDir, fsapi.Stale, fsapi.Access, fsapi.Unauthorized}, fsapi.KindOf(err))
}

func refuseRead(w http.ResponseWriter, err error) {
	if gone(err) {
		http.Error(w, "This link is not valid, or has expired. Ask the sender for a new one.", http.StatusNotFound)
		return
	}
	http.Error(w, "This cannot be read now. Try again later.", httpdoor.StatusOf(w.Header(), err))
}

// find resolves a path within a link, one name at a time. It follows no symlinks, which could lead out of the
// shared tree.
func (d *Door) find(ctx context.Context, who *access.Principal, link Link, below string) (*resource, error) {
	g, err := who.Credential()
	if err != nil {
		return nil, err
	}
	fs, err := d.o.Access.Open(who, link.Volume)
	if err != nil {
		return nil, err
	}
	p := &resource{fs: fs, link: link, below: strings.Trim(below, "/")}
	if link.uploadOnly() && p.below != "" {
		return nil, fsapi.Errorf(fsapi.NotExist, "the link is for uploads only")
	}
	if p.attr, err = fs.Getattr(ctx, g.Dir); err != nil {
		return nil, err
	}
	if p.below != "" {
		for name := range strings.SplitSeq(p.below, "/") {
			if name == "" || name == "." || name == ".." || httpdoor.Temporary(name) {
				return nil, fsapi.Errorf(fsapi.NotExist, "%q is not a valid name", name)
			}
			if p.attr, err = fs.Lookup(ctx, cred, p.attr.Ino, name); err != nil {
				return nil, err
			}
		}
	}
	if !shareable(&p.attr) {
		return nil, fsapi.Errorf(fsapi.NotExist, "%s is neither a file nor a directory", p.below)
	}
	return p, nil
}

func shareable(a *fsapi.Attr) bool {
	return a.Type == fsapi.TypeRegular || a.Type == fsapi.TypeDirectory
}

func (p *resource) name() string {
	if name := path.Base(path.Join(p.link.Path, p.below)); name != "/" {
		return name
	}
	return p.link.Volume
}

// folder serves a directory as a page or a zip file. It returns only errors that occur after the response has begun.
func (p *resource) folder(w http.ResponseWriter, r *http.Request) error {
	switch {
	case r.URL.Query().Has("zip") && !p.link.uploadOnly():
		w.Header().Set("Content-Type", "application/zip")
		w.Header().Set("Content-Disposition", Attachment(p.name()+".zip"))
		if r.Method == http.MethodHead {
			return nil
		}
		return httpdoor.ZipWithoutSymlinks(r.Context(), w, p.fs, cred, p.attr.Ino, p.name())
	case !strings.HasSuffix(r.URL.Path, "/"): // the page's relative links need the trailing slash
		http.Redirect(w, r, (&url.URL{Path: r.URL.Path + "/"}).String(), http.StatusSeeOther)
		return nil
	}
	return p.directory(w, r)
}

// Attachment returns the Content-Disposition that makes a browser save a file under name (RFC 6266).
func Attachment(name string) string {
	return mime.FormatMediaType("attachment", map[string]string{"filename": strings.ToValidUTF8(name, "_")})
}

// file serves one consistent version of a file. Its results are those of httpdoor.Content.Serve.
func (p *resource) file(w http.ResponseWriter, r *http.Request) (sent bool, err error) {
	f, a, err := httpdoor.OpenContent(r.Context(), p.fs, cred, p.attr.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	c := httpdoor.NewContent(r.Context(), f, a.Size)
	kind := cmp.Or(httpdoor.MediaType(p.name()), "application/octet-stream")
	httpdoor.SetType(w.Header(), kind)
	if httpdoor.Active(kind) || r.URL.Query().Has("download") {
		w.Header().Set("Content-Disposition", Attachment(p.name()))
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	sent, err = c.Serve(w, r, p.name(), a.Mtime)
	if err != nil && !sent && !errors.Is(err, vfs.ErrChanged) { // hide the cause from the visitor, as it names drives
		http.Error(w, "The server cannot read this file: its data is lost or unreachable. Tell whoever gave you the link.", httpdoor.StatusOf(w.Header(), err))
		return true, nil
	}
	return sent, err
}
