package share

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// Ticket is one file's part of what a link accepts. Only one goroutine uses it.
type Ticket interface {
	// Take reserves further bytes: fsapi.TooBig, with a message for the visitor, beyond the link's limit.
	Take(bytes int64) error
	// Store counts the file and its bytes against the link, and then calls name. If that fails, they
	// no longer count.
	Store(ctx context.Context, name func() error) error
	// Close frees what was reserved and not stored.
	Close()
}

const (
	// maxUploadName leaves room, in bytes, for the number that tells files of one name apart.
	maxUploadName = fsapi.MaxName - 15
	// numbered is how many names get a counter. Further ones get a random part, so that the search ends.
	numbered = 50
	// stallTimeout ends an upload that sends nothing, as it holds a part of the link's limits.
	stallTimeout = 2 * time.Minute
)

// checkName refuses names that would hide a file, or that programs and Strake give a meaning to.
func checkName(name string) string {
	switch {
	case name == "":
		return "Name the file after the link: curl -T FILE LINK/"
	case len(name) > maxUploadName:
		return fmt.Sprintf("The name has more than %d bytes. Shorten it.", maxUploadName)
	case name[0] == '.':
		return "A name cannot begin with a dot. Rename the file."
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return r == '\\' || unicode.IsControl(r) || inert.Active(r) }):
		return "The name has a backslash or a control character. Rename the file."
	}
	return ""
}

// upload answers the PUT of a new file into the directory p.
func (d *Door) upload(w http.ResponseWriter, r *http.Request, p *place, name string) {
	wrong := checkName(name)
	if r.Header.Get("Content-Range") != "" || r.Header.Get("Content-Encoding") != "" {
		wrong = "Send the whole file as it is, without Content-Range or Content-Encoding."
	}
	if wrong != "" {
		http.Error(w, wrong, http.StatusBadRequest)
		return
	}
	u := upload{place: p, ctx: r.Context(), wanted: name}
	if err := u.store(w, r, d.o.Access.FileMode()); err != nil {
		d.refuseUpload(w, err)
		return
	}
	text := name + " was received"
	if u.name != name && !p.link.blind() { // else it would tell which names are taken
		text += " as " + u.name
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusCreated)
	_, _ = fmt.Fprintln(w, text) // the visitor may have gone
}

// refuseUpload says what went wrong without paths, quotas and drives, which are not a visitor's business.
func (d *Door) refuseUpload(w http.ResponseWriter, err error) {
	kind, text := fsapi.KindOf(err), "This cannot be stored now. Try again later."
	var limit *limitError
	switch {
	case errors.As(err, &limit):
		kind, text = fsapi.TooBig, limit.Error()
	case kind == fsapi.Quota || kind == fsapi.NoSpace || kind == fsapi.FileTooBig:
		text = "The folder has no room for this file. Tell whoever gave you the link."
	case httpdoor.Status(kind) == http.StatusForbidden:
		text = "The folder does not accept this file. Tell whoever gave you the link."
	case kind == fsapi.Invalid || kind == fsapi.Interrupted || kind == fsapi.TimedOut:
		text = "The upload broke off, and nothing was stored. Try again."
	case kind == fsapi.Unauthorized || httpdoor.Status(kind) == http.StatusNotFound || kind == fsapi.NotDir:
		d.refuse(w, err)
		return
	default:
		d.o.Log.Warn("share: upload failed", "err", err)
	}
	http.Error(w, text, httpdoor.StatusOf(w.Header(), fsapi.Wrap(kind, err, "upload")))
}

// limitError is a refusal by a Ticket, which the visitor may read.
type limitError struct{ error }

func limited(err error) error {
	if errors.Is(err, fsapi.TooBig) {
		return &limitError{err}
	}
	return err
}

// upload is one file on its way into a directory.
type upload struct {
	*place
	ctx    context.Context
	wanted string
	name   string // free when last looked at
	tried  int
}

// store writes the body under a temporary name, and gives it a free one when it is durable.
func (u *upload) store(w http.ResponseWriter, r *http.Request, mode uint32) error {
	ticket, err := u.link.Admit()
	if err != nil {
		return limited(err)
	}
	defer ticket.Close()
	body := &meter{body: r.Body, conn: http.NewResponseController(w), ticket: ticket, ahead: max(r.ContentLength, 0)}
	if err := ticket.Take(body.ahead); err != nil {
		return limited(err)
	}
	if err := u.findName(); err != nil {
		return err
	}
	dir, temp := u.attr.Ino, u.fs.TempName("link", u.name)
	_, f, err := u.fs.Create(u.ctx, cred, dir, temp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: mode}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return err
	}
	if _, err = httpdoor.Receive(u.ctx, f, 0, body, r.ContentLength); body.refused != nil {
		err = body.refused
	}
	if err == nil {
		err = f.Sync(u.ctx, false)
	}
	if err == nil {
		err = ticket.Store(u.ctx, func() error { return u.claim(temp) })
	}
	if err == nil {
		return errors.Join(f.Close(), u.fs.SyncDir(u.ctx, cred, dir))
	}
	return errors.Join(err, f.Close(), u.fs.Discard(u.ctx, cred, dir, temp))
}

// findName goes on to the next name that nothing has: "a.txt", "a (2).txt" and so on.
func (u *upload) findName() error {
	ext := path.Ext(u.wanted)
	for stem := strings.TrimSuffix(u.wanted, ext); ; {
		switch u.tried++; {
		case u.tried == 1:
			u.name = u.wanted
		case u.tried <= numbered:
			u.name = stem + " (" + strconv.Itoa(u.tried) + ")" + ext
		default:
			u.name = stem + " (" + strings.ToLower(rand.Text()[:8]) + ")" + ext
		}
		if _, err := u.fs.Lookup(u.ctx, cred, u.attr.Ino, u.name); errors.Is(err, fsapi.NotExist) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// claim renames the temporary file, and replaces nothing.
func (u *upload) claim(temp string) error {
	for {
		err := u.fs.Rename(u.ctx, cred, u.attr.Ino, temp, u.attr.Ino, u.name, vfs.RenameNoReplace)
		if !errors.Is(err, fsapi.Exist) {
			return err
		}
		if err := u.findName(); err != nil {
			return err
		}
	}
}

// meter reads a body, and takes its bytes from a ticket.
type meter struct {
	body    io.Reader
	conn    *http.ResponseController
	ticket  Ticket
	ahead   int64 // bytes taken and not read yet
	refused error
}

// Read implements io.Reader.
func (m *meter) Read(p []byte) (int, error) {
	_ = m.conn.SetReadDeadline(time.Now().Add(stallTimeout)) // not every connection has deadlines
	n, err := m.body.Read(p)
	if errors.Is(err, io.EOF) {
		_ = m.conn.SetReadDeadline(time.Time{}) // storing may take longer
	}
	if m.ahead -= int64(n); m.ahead < 0 {
		if m.refused, m.ahead = limited(m.ticket.Take(-m.ahead)), 0; m.refused != nil {
			return 0, m.refused
		}
	}
	return n, err
}
