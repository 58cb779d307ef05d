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

// Ticket reserves a part of a link's upload limits for one file. It need not be safe for concurrent use.
type Ticket interface {
	// Take reserves more bytes. Beyond the link's limit it returns fsapi.TooBig with a message for the visitor.
	Take(bytes int64) error
	// Store charges the file and its bytes to the link, and then calls name, which gives the file its final
	// name. If name fails, Store undoes the charge.
	Store(ctx context.Context, name func() error) error
	// Close releases the reservation, unless Store has charged it.
	Close()
}

const (
	// maxUploadName is the longest name in bytes. It leaves space for the suffix that makes a duplicate name unique.
	maxUploadName = fsapi.MaxName - 15
	// maxNumbered is the highest numeric suffix. Further duplicates get a random one, which bounds the search.
	maxNumbered = 50
	// stallTimeout ends an upload that sends nothing, as it holds a part of the link's limits.
	stallTimeout = 2 * time.Minute
)

// checkName returns a message for the visitor if name is not acceptable, and otherwise "". It refuses names
// that would hide the file, or that have a special meaning to programs or to Strake.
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
func (d *Door) upload(w http.ResponseWriter, r *http.Request, p *resource, name string) {
	wrong := checkName(name)
	if r.Header.Get("Content-Range") != "" || r.Header.Get("Content-Encoding") != "" {
		wrong = "Send the whole file as it is, without Content-Range or Content-Encoding."
	}
	if wrong != "" {
		http.Error(w, wrong, http.StatusBadRequest)
		return
	}
	u := upload{resource: p, ctx: r.Context(), wanted: name}
	if err := u.store(w, r, d.o.Access.FileMode()); err != nil {
		d.refuseUpload(w, err)
		return
	}
	text := name + " was received"
	if u.name != name && !p.link.uploadOnly() { // an upload-only link must not reveal which names exist
		text += " as " + u.name
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusCreated)
	_, _ = fmt.Fprintln(w, text) // the visitor may have gone
}

// refuseUpload responds with an error that reveals no paths, quotas or drives to the visitor.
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

// limitError wraps a refusal by the link's limits, whose text may be shown to the visitor.
type limitError struct{ error }

func limited(err error) error {
	if errors.Is(err, fsapi.TooBig) {
		return &limitError{err}
	}
	return err
}

// upload is the state of one upload. It never replaces a file, and gets its name only when it is complete and
// durable.
type upload struct {
	*resource
	ctx    context.Context
	wanted string
	name   string // the candidate name, which was unused when last checked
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
		err = ticket.Store(u.ctx, func() error { return u.commit(temp) })
	}
	if err == nil {
		return errors.Join(f.Close(), u.fs.SyncDir(u.ctx, cred, dir))
	}
	return errors.Join(err, f.Close(), u.fs.Discard(u.ctx, cred, dir, temp))
}

// findName advances u.name to the next unused name: "a.txt", "a (2).txt" and so on.
func (u *upload) findName() error {
	ext := path.Ext(u.wanted)
	for stem := strings.TrimSuffix(u.wanted, ext); ; {
		switch u.tried++; {
		case u.tried == 1:
			u.name = u.wanted
		case u.tried <= maxNumbered:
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

// commit renames the temporary file to u.name, or to the next unused name if that has been taken meanwhile.
func (u *upload) commit(temp string) error {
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

// meter reads a request body, and reserves the bytes that exceed the reservation so far.
type meter struct {
	body    io.Reader
	conn    *http.ResponseController
	ticket  Ticket
	ahead   int64 // bytes reserved but not yet read
	refused error
}

// Read implements io.Reader.
func (m *meter) Read(p []byte) (int, error) {
	_ = m.conn.SetReadDeadline(time.Now().Add(stallTimeout)) // not every connection has deadlines
	n, err := m.body.Read(p)
	if errors.Is(err, io.EOF) {
		_ = m.conn.SetReadDeadline(time.Time{}) // storing may take longer
	}
	m.ahead -= int64(n)
	if m.ahead < 0 {
		m.refused = limited(m.ticket.Take(-m.ahead))
		m.ahead = 0
		if m.refused != nil {
			return 0, m.refused
		}
	}
	return n, err
}
