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

// Prefix is where links lead: to Prefix, a secret, and within a directory the path below it.
const Prefix = "/share/"

// Link is a file or directory that visitors may use until a time.
type Link struct {
	ID      string // for people, no secret
	Volume  string
	Path    string // where it was when the link was made
	Ino     fsapi.Ino
	Expires time.Time
	// Credential grants the link's inode, as its Dir, while the link and its maker's rights last. It may
	// allow more than the link: the door only reads, and adds files where Uploads says so.
	Credential access.Credential
	Password   *Password         // nil: none
	Uploads    *api.ShareUploads // nil: none are accepted
	// Admit begins an upload, if Uploads is set: fsapi.TooBig, with a message for the visitor, if the link
	// accepts no more files.
	Admit func() (Ticket, error)
}

// blind reports whether visitors see nothing of what the link leads to.
func (l *Link) blind() bool { return l.Uploads != nil && l.Uploads.UploadOnly }

// methods are those that the link answers.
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
	// Find is the link of a secret: fsapi.NotExist where there is none, or it is over.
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

// place is what a request asks for.
type place struct {
	fs    *access.View
	link  Link
	below string // path within the link; "": what it is of
	attr  fsapi.Attr
}

// ServeHTTP serves what is below Prefix.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Referrer-Policy", "no-referrer") // the address is the secret
	h.Set("X-Robots-Tag", "noindex")
	h.Set("Cache-Control", "no-cache")
	secret, below, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, Prefix), "/")
	link, err := d.o.Find(r.Context(), secret)
	audit.Note(r.Context(), func(e *audit.Event) { // not the address, which is the secret
		e.Action, e.Resource = "read by link", link.Volume+":"+path.Join(link.Path, below)
		if r.Method == http.MethodPut {
			e.Action = "upload by link"
		}
		if e.User = "link/" + link.ID; err != nil {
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
		for err = d.serve(w, r, link, below); gone(err); err = d.serve(w, r, link, below) {
			was := link.Ino // the file may have been saved since it was found
			if link, _ = d.o.Find(r.Context(), secret); link.Ino == 0 || link.Ino == was {
				break
			}
		}
		if err != nil {
			d.refuse(w, err)
		}
	}
}

// serve answers a visitor who may use a link, unless it returns an error.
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
	var p *place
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
		panic(http.ErrAbortHandler) // nobody is to take a part for the whole
	}
	return err
}

func (d *Door) refuse(w http.ResponseWriter, err error) {
	if !gone(err) {
		d.o.Log.Warn("share: request failed", "err", err)
	}
	refuseRead(w, err)
}

// gone reports whether an error means that the link does not lead there, or no longer.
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

// find goes name by name, and not through symlinks, which may lead out of what is shared.
func (d *Door) find(ctx context.Context, who *access.Principal, link Link, below string) (*place, error) {
	g, err := who.Credential()
	if err != nil {
		return nil, err
	}
	fs, err := d.o.Access.Open(who, link.Volume)
	if err != nil {
		return nil, err
	}
	p := &place{fs: fs, link: link, below: strings.Trim(below, "/")}
	if link.blind() && p.below != "" {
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
	if !shown(&p.attr) {
		return nil, fsapi.Errorf(fsapi.NotExist, "%s is neither a file nor a directory", p.below)
	}
	return p, nil
}

func shown(a *fsapi.Attr) bool {
	return a.Type == fsapi.TypeRegular || a.Type == fsapi.TypeDirectory
}

func (p *place) name() string {
	if name := path.Base(path.Join(p.link.Path, p.below)); name != "/" {
		return name
	}
	return p.link.Volume
}

// folder answers for a directory. An error is one after the beginning of the answer.
func (p *place) folder(w http.ResponseWriter, r *http.Request) error {
	switch {
	case r.URL.Query().Has("zip") && !p.link.blind():
		w.Header().Set("Content-Type", "application/zip")
		w.Header().Set("Content-Disposition", Attachment(p.name()+".zip"))
		if r.Method == http.MethodHead {
			return nil
		}
		return httpdoor.Zip(r.Context(), w, p.fs, cred, p.attr.Ino, p.name())
	case !strings.HasSuffix(r.URL.Path, "/"): // else the links of the page lead elsewhere
		http.Redirect(w, r, (&url.URL{Path: r.URL.Path + "/"}).String(), http.StatusSeeOther)
		return nil
	}
	return p.directory(w, r)
}

// Attachment is the header Content-Disposition of a file that is to be saved under a name
// (RFC 6266).
func Attachment(name string) string {
	return mime.FormatMediaType("attachment", map[string]string{"filename": strings.ToValidUTF8(name, "_")})
}

// file answers with one version of a file. Its results are those of httpdoor.Content.Serve.
func (p *place) file(w http.ResponseWriter, r *http.Request) (sent bool, err error) {
	f, a, err := httpdoor.OpenContent(r.Context(), p.fs, cred, p.attr.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }() // reading said what went wrong
	c := httpdoor.NewContent(r.Context(), f, a.Size)
	kind := cmp.Or(httpdoor.MediaType(p.name()), "application/octet-stream")
	httpdoor.SetType(w.Header(), kind)
	if httpdoor.Active(kind) || r.URL.Query().Has("download") {
		w.Header().Set("Content-Disposition", Attachment(p.name()))
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	sent, err = c.Serve(w, r, p.name(), a.Mtime)
	if err != nil && !sent && !errors.Is(err, vfs.ErrChanged) { // the cause names drives, which are not a visitor's business
		http.Error(w, "The server cannot read this file: its data is lost or unreachable. Tell whoever gave you the link.", httpdoor.StatusOf(w.Header(), err))
		return true, nil
	}
	return sent, err
}
