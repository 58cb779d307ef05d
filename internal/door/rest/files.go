package rest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// httpEndpoint returns an endpoint whose handler reads and writes HTTP directly. Query is the struct of its query
// parameters, and Resp the type of its JSON response, if any.
func httpEndpoint[Query, Resp any](route apiv1.HTTP[Query, Resp], role Role, x httpSpec,
	fn func(w http.ResponseWriter, r *http.Request, q Query) error,
) Endpoint {
	e := newEndpoint[Query, Resp](route.Route, role)
	e.http = x
	e.http.custom = true
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		var q Query
		if err := readQuery(r, &q); err != nil {
			return err
		}
		if err := checkRequestVolume(r.Context(), &q); err != nil {
			return err
		}
		return fn(w, r, q)
	}
	return e
}

// Headers and media types that requests have in common.
const (
	bytesType = "application/octet-stream"
	textType  = "text/plain"
	jsonType  = "application/json"
)

// noContentStatuses are the documented statuses of a response without a body. 200 stays for clients generated from
// earlier OpenAPI documents.
var noContentStatuses = []int{http.StatusOK, http.StatusNoContent}

var (
	conditionalHeaders = []string{"If-Match", "If-None-Match", "If-Unmodified-Since"}
	readHeaders        = append([]string{"Range", "If-Range", "If-Modified-Since"}, conditionalHeaders...)
	writeHeaders       = append([]string{"Content-Range", "Content-MD5", "Content-Digest"}, conditionalHeaders...)
)

// readSpec describes the endpoints that send the content of a file.
var readSpec = httpSpec{
	headers: readHeaders, response: "*/*", statuses: []int{http.StatusOK, http.StatusPartialContent, http.StatusNotModified},
}

// endpoints returns the file, event and health endpoints.
func (d *Door) endpoints() []Endpoint {
	return []Endpoint{
		httpEndpoint(apiv1.ReadFile, RoleRead, readSpec, d.serveGet).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.PutFile, RoleWrite, httpSpec{
			headers: append([]string{api.MtimeHeader}, writeHeaders...), body: "*/*", statuses: []int{http.StatusOK, http.StatusCreated},
		}, d.servePut).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.PatchFile, RoleWrite,
			httpSpec{headers: writeHeaders, body: "*/*"}, d.servePatch).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.DeleteFile, RoleWrite,
			httpSpec{headers: conditionalHeaders, statuses: noContentStatuses}, d.serveDelete).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.StatFile, RoleRead, httpSpec{}, d.serveMeta).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.FileRights, RoleRead, httpSpec{}, d.serveRights).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.FileSpace, RoleRead, httpSpec{}, d.serveSpace).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.FileRanges, RoleRead, httpSpec{}, d.serveRanges).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.SetXattr, RoleWrite,
			httpSpec{headers: conditionalHeaders, body: bytesType, statuses: noContentStatuses}, d.setXattr).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.RemoveXattr, RoleWrite,
			httpSpec{headers: conditionalHeaders, statuses: noContentStatuses}, d.removeXattr).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.ListDir, RoleRead, httpSpec{headers: []string{"Prefer"}}, d.serveList).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.ZipDir, RoleRead, httpSpec{response: "application/zip"}, d.serveArchive).VolumeScoped().AllowConfined(),
		JSON(apiv1.Batch, RoleWrite, d.serveBatch).VolumeScoped().AllowConfined(),
		httpEndpoint(apiv1.Events, RoleRead, httpSpec{headers: []string{"Last-Event-ID"}, response: "text/event-stream"}, d.serveEvents).
			NeverForward().ChecksOwnVolumes().AllowConfined(),
		httpEndpoint(apiv1.OpenAPI, RoleNone, httpSpec{response: jsonType}, d.serveOpenAPI),
		httpEndpoint(apiv1.Healthz, RoleNone, httpSpec{response: textType}, d.serveHealth),
		httpEndpoint(apiv1.Readyz, RoleNone, httpSpec{response: textType}, d.serveReady),
		httpEndpoint(apiv1.Metrics, RoleNone, httpSpec{response: textType}, func(w http.ResponseWriter, r *http.Request, _ api.Empty) error {
			if !httpdoor.KnownHost(r) {
				return fsapi.Errorf(fsapi.Access,
					"%q is not a name of this server: use its address, or add the name to http.hosts in its configuration", r.Host)
			}
			d.o.Metrics.ServeHTTP(w, r)
			return nil
		}),
	}
}

// target is the volume and path that a request names.
type target struct {
	fs     *access.View
	volume string
	path   string
}

// resolveTarget opens the request's volume with the caller's permissions.
func (d *Door) resolveTarget(r *http.Request, volume string) (target, error) {
	fs, err := d.openView(r.Context(), volume)
	if err != nil {
		return target{}, err
	}
	return target{fs, fs.Volume(), r.PathValue("path")}, nil
}

func parseETag(s string) (ino fsapi.Ino, change uint64, ok bool) {
	a, b, found := strings.Cut(strings.Trim(s, `"`), "-")
	i, err1 := strconv.ParseUint(a, 16, 64)
	c, err2 := strconv.ParseUint(b, 16, 64)
	return fsapi.Ino(i), c, found && err1 == nil && err2 == nil
}

// serveGet serves GET and HEAD; http.ServeContent does ranges and conditions.
func (d *Door) serveGet(w http.ResponseWriter, r *http.Request, q apiv1.VolumeQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	flags := vfs.OpenRead
	if r.Header.Get(vfs.UncachedHeader) != "" {
		flags |= vfs.OpenUncached
	}
	return t.withOpenFile(r.Context(), flags, func(f vfs.File, a *fsapi.Attr) error { return sendFile(w, r, &t, f, a) })
}

// sendFile responds to a GET or HEAD with the open file f, whose attributes are a.
func sendFile(w http.ResponseWriter, r *http.Request, t *target, f vfs.File, a *fsapi.Attr) error {
	c := httpdoor.NewContent(r.Context(), f, a.Size)
	if err := setContentType(w.Header(), r.Method, baseName(t.path), c); err != nil {
		return readError(t.path, err)
	}
	w.Header().Set("ETag", httpdoor.ETag(a))
	w.Header().Set(api.MtimeHeader, api.TimeText(a.Mtime))
	if r.Method == http.MethodHead { // HEAD ignores Range (RFC 9110, 14.2)
		r.Header.Del("Range")
	}
	out := &errorInterceptor{ResponseWriter: w}
	switch sent, err := c.Serve(out, r, baseName(t.path), api.ClampTime(a.Mtime)); {
	case err != nil && sent:
		return &abortError{err}
	case err != nil:
		return readError(t.path, err)
	}
	return out.interceptedError(r, t, a)
}

// withCurrentAttr is vfs.ReadCurrent for the path. follow is as in vfs.Walk.
func (t *target) withCurrentAttr(ctx context.Context, follow bool, read func(*fsapi.Attr) error) error {
	return vfs.ReadCurrent(ctx, func() (fsapi.Attr, error) { return vfs.Walk(ctx, t.fs, cred, t.path, follow) }, read)
}

// withOpenFile calls use with one consistent version of the file. It retries with a newer version if that one
// disappears before anything was sent.
func (t *target) withOpenFile(ctx context.Context, flags vfs.OpenFlags, use func(vfs.File, *fsapi.Attr) error) error {
	var aborted error
	err := t.withCurrentAttr(ctx, true, func(found *fsapi.Attr) error {
		switch {
		case found.Type == fsapi.TypeDirectory:
			return fsapi.Errorf(fsapi.IsDir, "%s is a directory: 'strake ls' lists it, and so does GET /v1/ls/%s", t.path, t.path)
		case found.Type != fsapi.TypeRegular:
			return fsapi.Errorf(fsapi.NotSupported, "%s is not a regular file", t.path)
		}
		f, a, err := httpdoor.OpenContent(ctx, t.fs, cred, found.Ino, flags)
		if err != nil {
			return err
		}
		defer closeFile(f)
		err = use(f, &a)
		if _, sent := errors.AsType[*abortError](err); sent {
			aborted, err = err, nil
		}
		return err
	})
	return cmp.Or(err, aborted)
}

func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

func (d *Door) serveDelete(w http.ResponseWriter, r *http.Request, q apiv1.DeleteQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	ctx := r.Context()
	dir, name, err := vfs.WalkParent(ctx, t.fs, cred, t.path)
	if err != nil {
		return err
	}
	cond, err := parsePreconditions(r.Header)
	if err != nil {
		return err
	}
	if err := t.removeIf(ctx, cred, dir.Ino, name, &cond, q.Recursive); err != nil {
		return err
	}
	if err := vfs.SyncDir(ctx, t.fs, cred, dir.Ino); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// removeIf removes an entry atomically with the check of its preconditions. A recursive removal checks them only at the start.
func (t *target) removeIf(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, cond *preconditions, recursive bool) error {
	for {
		a, err := t.fs.Lookup(ctx, cred, dir, name)
		if err != nil {
			return err
		}
		if a.Type != fsapi.TypeDirectory && strings.HasSuffix(t.path, "/") {
			return fsapi.Errorf(fsapi.NotDir, "%s ends in a slash, and is not a directory", t.path)
		}
		if err := cond.check(t.path, &a); err != nil {
			return err
		}
		if recursive && a.Type == fsapi.TypeDirectory { // a directory that must stay is not emptied first
			if err := t.mayRemove(ctx, a.Ino); err != nil {
				return err
			}
		}
		if cond.isEmpty() || recursive && a.Type == fsapi.TypeDirectory {
			return removeEntry(ctx, t.fs, c, dir, name, &a, recursive)
		}
		op := vfs.Op{Kind: vfs.OpRemove, Path: t.path}
		cond.guardOp(&op, &a)
		if _, err = t.fs.Batch(ctx, cred, []vfs.Op{op}); !errors.Is(err, fsapi.Precondition) {
			return err
		}
		// The file has changed since the check: evaluate the preconditions again.
	}
}

// mayRemove checks that policies let the caller remove a directory itself.
func (t *target) mayRemove(ctx context.Context, dir fsapi.Ino) error {
	if !IsNonAdminUser(ctx) {
		return nil
	}
	path, err := vfs.PathOf(ctx, t.fs, dir)
	if err != nil {
		return err
	}
	return t.fs.May(ctx, path, true, access.DeleteObject)
}

// removeEntry removes an entry and, if recursive is set, its descendants.
func removeEntry(ctx context.Context, fs vfs.FS, c *fsapi.Cred, dir fsapi.Ino, name string, a *fsapi.Attr, recursive bool) error {
	if a.Type != fsapi.TypeDirectory {
		return fs.Unlink(ctx, c, dir, name)
	}
	if recursive {
		if err := removeBelow(ctx, fs, c, a.Ino); err != nil {
			return err
		}
	}
	return fs.Rmdir(ctx, c, dir, name)
}

func removeBelow(ctx context.Context, fs vfs.FS, c *fsapi.Cred, dir fsapi.Ino) error {
	const page = 256
	for {
		entries, err := firstPage(ctx, fs, dir, page)
		if err != nil || len(entries) == 0 {
			return err
		}
		for i := range entries {
			if err := removeEntry(ctx, fs, c, dir, entries[i].Name, &entries[i].Attr, true); err != nil {
				return err
			}
		}
	}
}

// firstPage returns the first entries of a directory, without "." and "..".
func firstPage(ctx context.Context, fs vfs.FS, dir fsapi.Ino, limit int) ([]fsapi.Dirent, error) {
	dh, err := fs.OpenDir(ctx, cred, dir)
	if err != nil {
		return nil, err
	}
	defer dh.Close()
	var out []fsapi.Dirent
	err = dh.Read(ctx, 0, true, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			out = append(out, e)
		}
		return len(out) < limit
	})
	return out, err
}

func (d *Door) serveHealth(w http.ResponseWriter, _ *http.Request, _ api.Empty) error {
	_, err := io.WriteString(w, "ok\n")
	return err
}

func (d *Door) serveReady(w http.ResponseWriter, r *http.Request, _ api.Empty) error {
	if err := d.o.Ready(); err != nil {
		if !httpdoor.KnownHost(r) { // the cause may name volumes
			err = fsapi.Errorf(fsapi.Closed, "not ready")
		}
		// Write the response here: a returned error would be logged at every probe.
		return writeJSON(w, http.StatusServiceUnavailable, api.Error{
			Kind: fsapi.Closed.Error(), Code: int(fsapi.Closed), Message: "not ready: " + err.Error(),
		})
	}
	_, err := io.WriteString(w, "ready\n")
	return err
}

// parseSpecialType returns the device, FIFO or socket type with a name, or 0.
func parseSpecialType(name string) fsapi.FileType {
	if t := api.TypeNamed(name); t != fsapi.TypeRegular && t != fsapi.TypeDirectory && t != fsapi.TypeSymlink {
		return t
	}
	return 0
}

func metaOf(name string, a *fsapi.Attr) api.Meta {
	return api.Meta{
		RawName: api.RawIfNotUTF8(name),
		Name:    name, Ino: a.Serial(), Type: api.TypeName(a.Type), Mode: a.Mode, Uid: a.Uid, Gid: a.Gid, Nlink: a.Nlink,
		Size: a.Size, Used: a.Used, Rdev: a.Rdev, Atime: a.Atime, Mtime: a.Mtime, Ctime: a.Ctime, Btime: a.Btime, ETag: httpdoor.ETag(a),
	}
}

// serveMeta responds with a file's attributes. Like lstat(2), it does not follow a final symlink.
func (d *Door) serveMeta(w http.ResponseWriter, r *http.Request, q apiv1.VolumeQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	return t.withCurrentAttr(r.Context(), false, func(a *fsapi.Attr) error { return d.sendMeta(r.Context(), w, &t, a) })
}

func (d *Door) sendMeta(ctx context.Context, w http.ResponseWriter, t *target, a *fsapi.Attr) (err error) {
	m := metaOf(baseName(strings.TrimRight(t.path, "/")), a)
	if m.Path, err = vfs.PathOf(ctx, t.fs, a.Ino); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	m.RawPath = api.RawIfNotUTF8(m.Path)
	if a.Type == fsapi.TypeSymlink {
		if m.Target, err = t.fs.Readlink(ctx, a.Ino); err != nil {
			return err
		}
		m.RawTarget = api.RawIfNotUTF8(m.Target)
	}
	if m.Xattrs, err = readXattrs(ctx, t.fs, a.Ino); err != nil {
		return err
	}
	if a.Type == fsapi.TypeRegular && d.o.Tiers != nil && a.Ino < fsapi.FirstVirtualIno && !d.inOtherGroup(t.volume) { // not for snapshots
		tiers, err := d.o.Tiers(ctx, t.volume, a.Ino)
		if err != nil {
			return err
		}
		m.Tiers = &tiers
	}
	w.Header().Set("ETag", m.ETag)
	w.Header().Set("Last-Modified", api.ClampTime(a.Mtime).UTC().Format(http.TimeFormat))
	return writeJSON(w, http.StatusOK, m)
}

func readXattrs(ctx context.Context, fs vfs.FS, ino fsapi.Ino) (map[string][]byte, error) {
	names, err := fs.Listxattr(ctx, cred, ino)
	if err != nil || len(names) == 0 {
		return nil, err
	}
	out := map[string][]byte{}
	for _, n := range names {
		v, err := fs.Getxattr(ctx, cred, ino, n)
		if errors.Is(err, fsapi.NoAttr) || errors.Is(err, fsapi.Access) { // removed meanwhile, or not for this caller
			continue
		}
		if err != nil {
			return nil, err
		}
		out[n] = v
	}
	return out, nil
}

// emptyType marks endpoints whose response is not JSON.
var emptyType = reflect.TypeFor[api.Empty]()
