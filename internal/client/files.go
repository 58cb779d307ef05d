package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxSymlinks is how many symlinks Stat follows, as on Linux.
const maxSymlinks = 40

// Stat is Meta, but follows a symlink at the end of the path. It returns fsapi.Loop if there are too many.
func (c *Client) Stat(ctx context.Context, volume, p string) (api.Meta, error) {
	return c.follow(ctx, volume, path.Join("/", p), new(maxSymlinks))
}

// follow is Stat of a clean absolute path. left counts down the symlinks that it may still follow.
func (c *Client) follow(ctx context.Context, volume, p string, left *int) (api.Meta, error) {
	m, err := c.Meta(ctx, volume, p)
	if err != nil || m.Type != "symlink" {
		return m, err
	}
	if *left--; *left < 0 {
		return api.Meta{}, fsapi.Errorf(fsapi.Loop, "%s leads through too many symlinks", p)
	}
	target := api.TextOrRaw(m.Target, m.RawTarget)
	if p = path.Dir(p); path.IsAbs(target) {
		p = "/"
	}
	for element := range strings.SplitSeq(target, "/") {
		if element == ".." { // the parent of the real directory, which p may reach through symlinks
			dir, err := c.follow(ctx, volume, p, left)
			if err != nil {
				return api.Meta{}, err
			}
			p = cmp.Or(api.TextOrRaw(dir.Path, dir.RawPath), p)
		}
		p = path.Join(p, element)
	}
	return c.follow(ctx, volume, p, left)
}

// Page selects a page of a directory.
type Page struct {
	After  string // Next of the previous page; "": the first
	Limit  int    // entries; 0: the server's default
	Packed bool   // in the faster form of api.PackedListing, and with extended attributes
}

// ListPage returns one page of a directory. It returns fsapi.Corrupt for a name that would lead out of the directory.
func (c *Client) ListPage(ctx context.Context, volume, dir string, p Page) (page api.Listing, err error) {
	req, header := apiv1.ListQuery{Volume: volume, Xattrs: p.Packed}, http.Header{}
	if p.Limit > 0 {
		req.Limit = &p.Limit
	}
	if p.Packed {
		header.Set("Accept", api.PackedListing)
	}
	q := query(req)
	q.Set("after", p.After) // also if it is empty
	body, respHeader, err := c.Fetch(ctx, FilePath(apiv1.ListDir.Root(), dir), q, header)
	if err != nil {
		return page, err
	}
	if respHeader.Get("Content-Type") == api.PackedListing {
		page, err = api.UnpackListing(body)
	} else { // a server before 0.14.0 always sends JSON
		err = json.Unmarshal(body, &page)
	}
	if err != nil {
		return api.Listing{}, fsapi.Wrap(fsapi.IO, err, "read the server's answer")
	}
	for i := range page.Entries {
		name := api.TextOrRaw(page.Entries[i].Name, page.Entries[i].RawName)
		if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00") {
			return api.Listing{}, fsapi.Errorf(fsapi.Corrupt, "%s: the server lists %q, which is not a valid name", dir, name)
		}
	}
	return page, nil
}

// List yields the entries of a directory in order of name, and holds one page at a time. An error is the last value.
func (c *Client) List(ctx context.Context, volume, dir string) iter.Seq2[*api.Meta, error] {
	return func(yield func(*api.Meta, error) bool) {
		for after := ""; ; {
			page, err := c.ListPage(ctx, volume, dir, Page{After: after})
			if err != nil {
				yield(nil, err)
				return
			}
			for i := range page.Entries {
				if !yield(&page.Entries[i], nil) {
					return
				}
			}
			if after = page.Next; after == "" {
				return
			}
		}
	}
}

// Content is one version of a file as it is downloaded (D23). The caller closes it.
type Content struct {
	io.ReadCloser
	Size  int64 // bytes; -1: unknown
	ETag  string
	Mtime *time.Time // nil: the server is of a release whose downloads may mix versions
}

// Open downloads the current version of a file.
func (c *Client) Open(ctx context.Context, volume, path string) (*Content, error) {
	header := http.Header{"Accept-Encoding": {"identity"}} // compression by a proxy would hide the length
	//nolint:bodyclose // the caller closes Content
	resp, err := Send(ctx, c, apiv1.ReadFile, path, apiv1.VolumeQuery{Volume: volume}, header, nil)
	if err != nil {
		return nil, err
	}
	content := &Content{ReadCloser: resp.Body, Size: resp.ContentLength, ETag: resp.Header.Get("ETag")}
	if mtime, err := api.ParseTime(resp.Header.Get(api.MtimeHeader)); err == nil {
		content.Mtime = &mtime
	}
	return content, nil
}

// OpenRange downloads n > 0 bytes at off of the version that etag names. It returns fsapi.Precondition if the file has
// another version now.
func (c *Client) OpenRange(ctx context.Context, volume, path, etag string, off, n int64) (io.ReadCloser, error) {
	header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", off, off+n-1)}, "If-Match": {etag}}
	resp, err := Send(ctx, c, apiv1.ReadFile, path, apiv1.VolumeQuery{Volume: volume}, header, nil)
	if err != nil {
		return nil, err
	}
	if whole := off == 0 && resp.ContentLength == n; !whole && !hasRange(resp, off, off+n-1) {
		_ = resp.Body.Close()
		return nil, fsapi.Errorf(fsapi.NotSupported,
			"%s sent other bytes than were requested: if that is a proxy, let it pass the header Range", c.name)
	}
	return resp.Body, nil
}

// hasRange reports whether a response holds the bytes from first to last. A proxy may ignore Range.
func hasRange(resp *http.Response, first, last int64) bool {
	return strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-%d/", first, last))
}

// Upload holds the options of Put.
type Upload struct {
	Mode     *uint32    // nil: that of the replaced file, or the server's default
	Mtime    *time.Time // nil: now
	IfMatch  string     // an ETag; "": no condition
	IfAbsent bool
	// Size, unless 0, is the expected size in bytes. The server then deletes nothing from the trash for a body that cannot fit.
	Size int64
	// Expect waits for the server to accept the request before the body is sent. A server that refuses a large body
	// otherwise cuts the connection, and its reason may be lost.
	Expect bool
}

// Put creates or replaces a file atomically and durably, with its missing parents. It sends one request: see Repeat.
func (c *Client) Put(ctx context.Context, volume, path string, body io.Reader, u Upload) (m api.Meta, err error) {
	q, header := apiv1.PutQuery{Volume: volume}, http.Header{}
	if u.Mode != nil {
		q.Mode = strconv.FormatUint(uint64(*u.Mode), 8)
	}
	if u.Mtime != nil {
		header.Set(api.MtimeHeader, api.TimeText(*u.Mtime))
	}
	if u.IfMatch != "" {
		header.Set("If-Match", u.IfMatch)
	}
	if u.IfAbsent {
		header.Set("If-None-Match", "*")
	}
	if u.Size > 0 {
		header.Set(api.ExpectedLengthHeader, strconv.FormatInt(u.Size, 10))
	}
	if u.Expect {
		header.Set("Expect", "100-continue")
	}
	resp, err := Send(ctx, c, apiv1.PutFile, path, q, header, body)
	if err != nil {
		return m, err
	}
	defer resp.Body.Close()
	if !isREST(resp.Header) { // such as a redirect, which cannot be followed with a body that was read
		return m, c.wrongServerError(resp.Header, resp.Status)
	}
	if err := json.NewDecoder(resp.Body).Decode(&m); err != nil {
		return m, unknownOutcome(c.readError(err))
	}
	_, _ = io.Copy(io.Discard, resp.Body) // so that the connection is used again
	return m, nil
}

// Remove removes a file or an empty directory or, if recursive is set, any tree. It goes to the trash if its
// policy has one. After a failover, a retrying client sends it again only if it never started, so that it cannot
// remove a file that another client has created there meanwhile.
func (c *Client) Remove(ctx context.Context, volume, path string, recursive bool) error {
	route, q := apiv1.DeleteFile, query(apiv1.DeleteQuery{Volume: volume, Recursive: recursive})
	wasInterrupted := false
	err := c.exchangeWith(ctx, retryUnlessBegun, func(id string) (*http.Response, error) {
		header := http.Header{}
		if id != "" {
			header.Set(api.CommandHeader, id)
		}
		resp, err := c.do(ctx, route.Method, FilePath(route.Root(), path), q, header, nil)
		if wasInterrupted && errors.Is(err, fsapi.NotExist) { // a leader of an earlier release removes it without a record
			return nil, errAnswerLost
		}
		wasInterrupted = wasInterrupted || interrupted(err)
		return resp, err
	}, func(*http.Response) (bool, error) { return false, nil })
	if errors.Is(err, errAnswerLost) {
		return nil
	}
	return err
}
