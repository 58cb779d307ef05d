//go:build linux

package model

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
)

// checkAccess compares the scene with the model after a step: first as the operator sees it, and then through each
// credential and link, at each door of each node that runs. The nodes take turns for lists, which cost most.
// It changes nothing, unless the product allows too much.
func checkAccess(w *world, s step) error {
	sc := w.scene
	if err := cmp.Or(learnVersions(w), checkCaller(w.operator(), s, true)); err != nil {
		return labelled(err, "the operator")
	}
	var checks []func() error
	nodes := w.running()
	for n, name := range sorted(sc.credentials)[1:] {
		c := sc.credentials[name]
		if err := checkLocked(w, c, s); err != nil {
			return fmt.Errorf("the open file of %s: %w", name, err)
		}
		for _, door := range c.doors() {
			for i, m := range nodes {
				at, inTurn := caller{credential: c, w: w, door: door, node: m}, i == (n+sc.now)%len(nodes)
				if door != ownMount || inTurn {
					checks = append(checks, func() error { return labelled(checkCaller(at, s, inTurn), "%s", at) })
				}
			}
		}
	}
	for _, name := range sorted(sc.links) {
		for _, m := range nodes {
			checks = append(checks, func() error {
				return labelled(checkLink(caller{w: w, door: "rest", node: m}, sc.links[name]), "the link %s at %s", name, m.name)
			})
		}
	}
	paths := except(sc.tree("/")[1:], homeDir)
	for _, p := range slices.Compact([]string{cmp.Or(s.to, s.path), paths[sc.now%len(paths)]}) {
		if slices.Contains(paths, p) {
			checks = append(checks, func() error { return labelled(checkGrants(w, p), "who reaches %s", p) })
		}
	}
	errs := make([]error, len(checks))
	var all sync.WaitGroup
	for i, check := range checks {
		all.Go(func() { errs[i] = check() })
	}
	all.Wait()
	return cmp.Or(errs...)
}

func labelled(err error, format string, args ...any) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err)
}

func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return m.server == nil })
}

// checkCaller checks the files, and with lists also the directories and the history.
func checkCaller(c caller, s step, lists bool) error {
	if !c.works() {
		return checkStopped(c, s)
	}
	err := checkFiles(c)
	if err == nil && c.door == "s3" {
		err = checkS3Versions(c)
	}
	if err == nil && lists {
		err = checkListings(c)
	}
	if err == nil && lists && c.door == "rest" {
		err = cmp.Or(checkAdministration(c), checkTrash(c), checkEarlier(c))
	}
	return err
}

// checkStopped checks that a credential cannot sign in. Each refusal costs the server a password hash, so that is left
// out after changes of files.
func checkStopped(c caller, s step) error {
	if s.changesFiles() || c.door == ownMount && c.mount.client == nil {
		return nil
	}
	p := teamDir
	if c.user != nil {
		p = homeDir + "/" + c.user.name
	}
	_, err := c.readDir(p)
	if c.door == ownMount {
		for _, p := range c.w.scene.files() { // the mount has read these before
			if _, readErr := c.read(p); readErr == nil {
				err = nil
			}
		}
		c.unmount() // its session has ended, also if the credential works again
	}
	return expect(false, err)
}

// expectContent compares the result of a read with the model.
func expectContent(allowed bool, want, got []byte, err error) error {
	if err := expect(allowed, err); err != nil {
		return err
	}
	if allowed && !bytes.Equal(got, want) {
		return violated("content", "it has %s", difference(got, want))
	}
	return nil
}

// checkFiles reads and writes each file.
func checkFiles(c caller) error {
	sc := c.w.scene
	for _, p := range sc.files() {
		data, err := c.read(p)
		if err := expectContent(sc.may(c.credential, reading, p), sc.at(p).data, data, err); err != nil {
			return labelled(err, "read %s", p)
		}
		switch err = nil; {
		case c.door == ownMount && sc.writesSomeNames(c.credential, p):
		case !sc.may(c.credential, writing, p):
			err = expect(false, c.damage(p))
		case c.kind != socket:
			err = expect(true, c.beginWrite(p))
		}
		if err != nil {
			return labelled(err, "write %s", p)
		}
	}
	return nil
}

func checkListings(c caller) error {
	for _, dir := range except(c.w.scene.dirs(), homeDir) {
		if err := checkListing(c, dir); err != nil {
			return labelled(err, "list %s", dir)
		}
	}
	return nil
}

// checkListing lists a directory. One that may not be read shows at most the way to those that may.
func checkListing(c caller, dir string) error {
	sc := c.w.scene
	names, err := c.readDir(dir)
	if slices.Sort(names); sc.may(c.credential, reading, dir) {
		want := slices.DeleteFunc(sorted(sc.at(dir).entries), func(name string) bool { // S3 need not show a directory without files
			return c.door == "s3" && !slices.Contains(names, name) && !slices.ContainsFunc(sc.files(), func(p string) bool { return below(p, dir+"/"+name) })
		})
		if err == nil && !slices.Equal(names, want) {
			return violated("listing", "it has %q, want %q", names, want)
		}
		return expect(true, err)
	}
	for _, name := range names {
		if p := dir + "/" + name; sc.at(p) == nil || !slices.ContainsFunc(sc.tree(p), func(p string) bool { return sc.may(c.credential, reading, p) }) {
			return violated("access", "it shows %s", name)
		}
	}
	if isRefused(err) {
		return nil
	}
	return err
}

func checkAdministration(c caller) error {
	return labelled(expect(c.administers(), c.get("/v1/admin/users", new(api.Empty))), "list users")
}

// trashLine describes an entry of the trash.
func trashLine(p string, dir, hardLink bool, size int) string {
	switch {
	case dir:
		return p + "/"
	case hardLink:
		return p + " (hard link)"
	}
	return fmt.Sprintf("%s (%d bytes)", p, size)
}

func (d *deletion) String() string {
	return trashLine(d.path(), d.node.isDir(), d.hardLink, len(d.node.data))
}

// listTrash returns a line for each deleted tree of the scene, and how many entries these have in all.
func listTrash(c caller) (lines []string, count int, err error) {
	var trash api.Trash
	err = c.get("/v1/admin/trash?thrown=true", &trash)
	for _, e := range trash.Entries {
		if path.Dir(e.Path) != "/" {
			lines, count = append(lines, trashLine(e.Path, e.Type == "directory", e.Link, int(e.Size))), count+1+int(e.Entries)
		}
	}
	return lines, count, err
}

func checkTrash(c caller) error {
	lines, count, err := listTrash(c)
	if err != nil {
		return labelled(expect(true, err), "list the trash")
	}
	sc := c.w.scene
	var want []string
	optional := 0 // removed names that cannot be restored
	for _, d := range sc.deleted {
		if !sc.seesDeleted(c.credential, d) {
			continue
		}
		want = append(want, d.String())
		if may, sure := sc.mayRelink(c.credential, d, d.path()); !may || !sure {
			optional++
		}
	}
	if len(except(lines, want...)) > 0 || count > len(want) {
		return violated("history", "the trash shows %d entries as %q, want only %q", count, lines, want)
	}
	if count < len(want)-optional {
		return violated("denied", "the trash shows %d entries as %q, want %q", count, lines, want)
	}
	return nil
}

// learnVersions asks for the ids of new S3 versions. Each is the newest noncurrent one of its key.
func learnVersions(w *world) error {
	for _, v := range w.scene.earlier {
		if v.id != "" {
			continue
		}
		var page struct{ Version []version }
		body, _, err := s3Door{w}.do(http.MethodGet, docsDir+"?versions=", nil, nil)
		if err = errors.Join(err, xml.Unmarshal(body, &page)); err != nil {
			return err
		}
		i := slices.IndexFunc(page.Version, func(e version) bool { return docsDir+"/"+e.Key == v.then.path && !e.IsLatest })
		if i < 0 {
			return violated("versions", "%s has no earlier version: %+v", v.then.path, page)
		}
		v.id = s3Version + page.Version[i].ID
	}
	return nil
}

// checkEarlier reads each earlier version, and lists those of each path.
func checkEarlier(c caller) error {
	sc := c.w.scene
	sizes := map[string][]int{} // that the lists must have
	for _, v := range sc.earlier {
		p, sees := v.then.path, sc.seesEarlier(c.credential, v)
		data, err := c.send(http.MethodGet, "/v1/versions/content?path="+p+"&id="+v.id, nil)
		if isRefused(err) && strings.HasPrefix(v.id, s3Version) && sc.at(path.Dir(p)) == nil { // only S3 reaches it without its directory
			continue
		}
		if err := expectContent(sees, v.data, data, err); err != nil {
			return labelled(err, "read the version %s of %s", v.id, p)
		}
		want := sizes[p]
		if sees {
			want = append(want, len(v.data))
		}
		sizes[p] = want
	}
	for _, p := range sorted(sizes) {
		var list api.FileVersions
		if err := c.get("/v1/versions?path="+p, &list); err != nil && !isRefused(err) {
			return err
		}
		var listed, current []int
		for _, v := range list.Versions {
			if v.Path == "" {
				listed = append(listed, int(v.Size))
			} else if !slices.ContainsFunc(sc.earlier, func(e *earlierVersion) bool {
				return e.id == snapshotVersion+v.Snapshot && e.then.path == v.Path && len(e.data) == int(v.Size) && e.then.allows(c.credential, reading)
			}) {
				return violated("history", "%s has the version %+v, which they could not read there", p, v)
			}
		}
		if n := sc.at(p); n != nil { // a version that equals the file may be left out
			current = []int{len(n.data)}
		}
		if len(except(listed, sizes[p]...)) > 0 || len(except(sizes[p], append(listed, current...)...)) > 0 {
			return violated("history", "the versions of %s have the sizes %v, want %v", p, listed, sizes[p])
		}
	}
	return nil
}

func checkS3Versions(c caller) error {
	for _, v := range c.w.scene.earlier {
		id, ok := strings.CutPrefix(v.id, s3Version)
		if !ok {
			continue
		}
		data, err := c.read(v.then.path + "?versionId=" + id)
		if err := expectContent(c.w.scene.seesEarlier(c.credential, v), v.data, data, err); err != nil {
			return labelled(err, "read the version of %s with %d bytes", v.then.path, len(v.data))
		}
	}
	return nil
}

// checkLink visits a link.
func checkLink(c caller, l *publicLink) error {
	sc := c.w.scene
	if l.vague {
		data, err := c.send(http.MethodGet, l.url, nil)
		if err == nil && l.usable() && slices.ContainsFunc(sc.files(), func(p string) bool { return bytes.Equal(sc.at(p).data, data) && sc.offers(l, reading, p) }) {
			return nil
		}
		return expect(false, err)
	}
	names := sc.names(l.target)
	offers := func(r right) bool { return len(names) > 0 && sc.offers(l, r, names[0]) }
	if !l.target.isDir() {
		data, err := c.send(http.MethodGet, l.url, nil)
		return cmp.Or(expectContent(offers(reading), l.target.data, data, err), checkThumbnail(c, l.url, offers(reading)))
	}
	_, err := c.send(http.MethodGet, l.url+"/", nil)
	if err := expect(offers(reading), err); err != nil {
		return err
	}
	for _, p := range sc.files() {
		if len(names) > 0 && below(p, names[0]) {
			data, err := c.send(http.MethodGet, l.url+strings.TrimPrefix(p, names[0]), nil)
			if err := expectContent(offers(reading), sc.at(p).data, data, err); err != nil {
				return labelled(err, "read %s", p)
			}
		}
	}
	return labelled(checkUpload(c, l, l.upload && offers(writing)), "upload")
}

// checkThumbnail asks a link for a thumbnail. No file here is a picture, which only a visitor who may read it is told.
func checkThumbnail(c caller, url string, readable bool) error {
	_, err := c.send(http.MethodGet, url+"?thumbnail", nil)
	if status, ok := errors.AsType[*statusError](err); ok && status.code == http.StatusUnprocessableEntity {
		err = nil
	}
	return labelled(expect(readable, err), "thumbnail")
}

// checkUpload sends a link a file. One that accepts files gets too large a one, so that nothing changes.
func checkUpload(c caller, l *publicLink, accepts bool) error {
	data := make([]byte, uploadLimit)
	if accepts {
		data = append(data, 0)
	}
	_, err := c.send(http.MethodPut, l.url+"/upload", data)
	if accepts && hasStatus(err, http.StatusRequestEntityTooLarge) || !l.upload && hasStatus(err, http.StatusMethodNotAllowed) {
		return nil
	}
	return expect(accepts, err)
}

// checkLocked checks a computer's locked file. The lock lasts while the computer may write, and is free once its
// right to read was revoked. Without the right to write, the open file takes no writes.
func checkLocked(w *world, c *credential, s step) error {
	if c.locked == nil {
		return nil
	}
	names := w.scene.names(c.locked.node)
	if len(names) == 0 || w.scene.writesSomeNames(c, names[0]) {
		c.closeLocked()
		return nil
	}
	may := func(r right) bool {
		return slices.ContainsFunc(names, func(p string) bool { return w.scene.may(c, r, p) })
	}
	if may(writing) || !may(reading) && !s.changesFiles() {
		h, err := w.doors["mount1"].(opener).open(names[0])
		if err != nil {
			return err
		}
		got, err := h.tryLock()
		if err = errors.Join(err, h.Close()); err != nil || got == may(writing) {
			return violated("locks", "it may write: %v, and the operator gets its lock: %v: %v", may(writing), got, err)
		}
	}
	if may(writing) {
		return nil
	}
	defer c.unmount() // it may keep the refused bytes
	err := errors.Join(c.locked.writeAt(0, []byte("!")), c.locked.Sync())
	if errors.Is(err, syscall.EIO) { // as after any loss of a lock
		return nil
	}
	return expect(false, err)
}

// changesFiles reports whether a step in a scene is about files, and not about rights.
func (s step) changesFiles() bool { return s.door != "" || s.op == "undelete" }

// checkGrants asks who reaches a path: as the operator, and as each person.
func checkGrants(w *world, p string) error {
	sc := w.scene
	for _, name := range append(sorted(sc.people), "") {
		c := w.rest(sc.credentials[name])
		if !c.works() {
			continue
		}
		var list api.Grants
		err := expect(c.owns(p), c.get("/v1/access?path="+p, &list))
		if err == nil && c.owns(p) {
			err = matchGrants(sc, p, list.Grants)
		}
		if err != nil {
			return labelled(err, "%s", c)
		}
	}
	return nil
}

// matchGrants checks that a list has each link and share that gives access to a path, and none that has ended.
func matchGrants(sc *scene, p string, list []api.Grant) error {
	ids, folders := sc.standing()
	var listed []string
	for _, g := range list {
		switch {
		case g.Kind == api.GrantLink && slices.Contains(ids, g.ID):
			listed = append(listed, g.ID)
		case g.Kind == api.GrantShare && slices.Contains(folders, g.Path):
			listed = append(listed, g.Path)
		case g.Kind == api.GrantLink || g.Kind == api.GrantShare:
			return violated("grants", "%+v gives no access", g)
		}
	}
	for name, l := range sc.links {
		if at := sc.names(l.target); !l.vague && len(at) > 0 && below(p, at[0]) && sc.offers(l, reading, at[0]) && !slices.Contains(listed, l.id) {
			return violated("grants", "the link %s is not among %+v", name, list)
		}
	}
	for _, sh := range sc.place(p).shares {
		if dir := sc.names(sh.target)[0]; sh.works() && !slices.Contains(listed, dir) {
			return violated("grants", "the share of %s for %s is not among %+v", dir, sh.to, list)
		}
	}
	return nil
}
