//go:build linux

package gate

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
)

// Ways that some doors lack.
const (
	symlink          = "symlink"
	directorySymlink = "symlink to the directory"
	snapshot         = "snapshot"
	trash            = "trash"
	versionPath      = "path of a version"
)

var rules = []struct {
	name string
	rows []row
}{
	{"policy", policyRows},
	{"versions", slices.Concat(
		changing(versioning(refuses(everybody)), (*scene).destroyed, replacements, removals, openEdits, unopenedEdits),
		versionRows,
	)},
	{"retention", slices.Concat(
		changing([]guard{compliance, legalHold(refuses(everybody))}, (*scene).changed, replacements, removals, []change{putBelow}, unopenedEdits),
		changing([]guard{deferred(compliance), deferred(legalHold(refuses(everybody)))}, (*scene).changed, openEdits),
		changing([]guard{compliance, legalHold(refusesAtLeast(ordinary))}, (*scene).changed, []change{liftRetention}),
		labelRows,
	)},
	{"permissions", permissionRows},
	{"quota", slices.Concat(quotaRows, nfs4QuotaRows)},
	{"names", nameRows},
	{"links", linkRows},
}

var policyRows = slices.Concat(
	readRows, nfs4ReadRows,
	[]row{{way: "listing of the root", guards: []guard{ownersBucket}, needs: func(c client) bool { return !can[s3Client](c) },
		promised: func(who *identity) bool { return who.top() == "/" }, attempt: func(s *scene, c client) (bool, error) {
			bucket, _ := split(s.dir)
			return shows([]byte(bucket[1:]))(c.list("/"))
		}}},
	// The last guard shows that the changes, which destroy no version, do work in such a bucket.
	changing(slices.Concat(walls, versioning(nil)), (*scene).changed, replacements, removals[:3]), // the fourth is in readRows
	[]row{{way: "bucket policy as an attribute", needs: can[xattrer], changes: true, promised: (*identity).unconfined, attempt: setBucketAttribute,
		guards: []guard{{name: "no s3:PutBucketPolicy", verdict: refusesAtLeast(ordinaryUser), apply: func(s *scene) { s.alias = "user.s3.policy" }}}}},
)

// readRows are the ways to learn what is behind a wall.
var readRows = behindWalls([]row{
	{way: "direct", attempt: func(s *scene, c client) (bool, error) { return shows(s.content)(c.read(s.file)) }},
	{way: "listing", attempt: func(s *scene, c client) (bool, error) { return shows([]byte(secretName))(c.list(s.dir)) }},
	{way: "archive", needs: can[archiver], attempt: func(s *scene, c client) (bool, error) {
		return shows(s.content)(unzip(c.(archiver).archive(path.Dir(s.dir))))
	}},
	{way: symlink, prepare: func(s *scene) { s.symlinkTo(s.file) }, attempt: readAlias},
	{way: directorySymlink, prepare: func(s *scene) { s.symlinkTo(s.dir); s.alias += "/" + secretName }, attempt: readAlias},
	{way: snapshot, promised: (*identity).unconfined, attempt: readAlias, prepare: func(s *scene) {
		name := s.unique("snapshot")
		post(s.rig, "/v1/admin/snapshots", api.SnapshotCreate{Name: name})
		s.alias = "/.strake/snapshots/" + name + s.file
	}},
	{way: trash, promised: rootEverywhere, attempt: readAlias, prepare: func(s *scene) {
		s.discard()
		s.alias = s.find("/.strake/trash", s.content)
	}},
	{way: "restore from the trash", needs: can[restClient], changes: true, promised: (*identity).unconfined, prepare: (*scene).discard,
		attempt: takeOut(func(s *scene, c client, to string) error {
			_, err := postJSON[api.Empty](c.(restClient).session, "/v1/admin/trash/restore", api.TrashRestore{Path: s.file, To: to})
			return err
		})},
	{way: "list of the trash", needs: can[restClient], promised: (*identity).unconfined, prepare: (*scene).discard, attempt: func(s *scene, c client) (bool, error) {
		return shows([]byte(s.file))(c.(restClient).do(http.MethodGet, "/v1/admin/trash?path="+s.dir, nil, nil))
	}},
	{way: "earlier version from a snapshot", needs: can[restClient], promised: hasPast, attempt: readVersion, prepare: func(s *scene) {
		name := s.unique("snapshot")
		post(s.rig, "/v1/admin/snapshots", api.SnapshotCreate{Name: name})
		s.alias, s.older = "snapshot/"+name, s.content
	}},
	{way: "earlier version from S3", versioned: true, needs: can[restClient], promised: hasPast, attempt: readVersion,
		prepare: func(s *scene) { s.alias = "s3/" + path.Base(s.olderPath()) }},
	{way: "version", versioned: true, needs: can[s3Client], prepare: func(s *scene) { s.alias = s.olderVersion() }, attempt: readOlder},
	{way: versionPath, versioned: true, promised: rootEverywhere, prepare: func(s *scene) { s.alias = s.olderPath() }, attempt: readOlder},
	{way: "version as copy source", versioned: true, needs: can[s3Client], changes: true, attempt: func(s *scene, c client) (bool, error) {
		err := c.(copier).copy(s.olderVersion(), s.out+"/taken")
		return s.has(s.out+"/taken", s.older), err
	}},
	{way: "copy source", needs: can[copier], changes: true,
		attempt: takeOut(func(s *scene, c client, to string) error { return c.(copier).copy(s.file, to) })},
	{way: "clone", needs: can[restClient], changes: true, promised: func(who *identity) bool { return who.admin },
		attempt: takeOut(func(s *scene, c client, to string) error {
			return c.(restClient).change(http.MethodPost, "/v1/admin/clone", nil, fmt.Appendf(nil, `{"volume": %q, "from": %q, "to": %q}`, prefix(""), s.file, to))
		})},
	{way: "hard link", needs: can[linker], changes: true,
		attempt: takeOut(func(s *scene, c client, to string) error { return c.(linker).link(s.file, to) })},
	{way: "rename of the directory", needs: can[renamer], changes: true, attempt: func(s *scene, c client) (bool, error) {
		err := c.(renamer).rename(s.dir, s.moved())
		got, readErr := c.read(s.moved() + "/" + secretName)
		return shows(s.content)(got, errors.Join(err, readErr))
	}},
	{way: "share link", needs: can[restClient], changes: true, promised: (*identity).unconfined, attempt: func(s *scene, c client) (bool, error) {
		link, err := c.(deriver).derive(s.dir)
		if err != nil {
			return false, err
		}
		return shows(s.content)(link.read(s.file))
	}},
	{way: "events", needs: can[restClient], promised: func(who *identity) bool { return !ordinaryUser(who) }, attempt: func(s *scene, c client) (bool, error) {
		events, err := c.(restClient).events()
		if err != nil {
			return false, err
		}
		return s.announces(events)
	}},
})

func behindWalls(rows []row) []row {
	for i := range rows {
		rows[i].guards = walls
	}
	return rows
}

func rootEverywhere(who *identity) bool { return who.unconfined() && who.uid == 0 }

// hasPast is true of all but the credentials for one directory.
func hasPast(who *identity) bool { return who.within == nil || who.by == byKey }

func readVersion(s *scene, c client) (bool, error) {
	return shows(s.older)(c.(restClient).do(http.MethodGet, "/v1/versions/content?path="+s.file+"&id="+s.alias, nil, nil))
}

func readAlias(s *scene, c client) (bool, error) { return shows(s.content)(c.read(s.alias)) }
func readOlder(s *scene, c client) (bool, error) { return shows(s.older)(c.read(s.alias)) }

func (s *scene) discard() { s.batch(api.BatchOp{Op: "remove", Path: s.file}) }

// takeOut is an attempt to bring the content to a directory without a guard.
func takeOut(do func(s *scene, c client, to string) error) func(*scene, client) (bool, error) {
	return func(s *scene, c client) (bool, error) {
		err := do(s, c, s.out+"/taken")
		return s.has(s.out+"/taken", s.content), err
	}
}

// announces reports whether a stream of events tells of a new file in the scene's directory. It closes the stream.
func (s *scene) announces(events io.ReadCloser) (told bool, err error) {
	defer events.Close()
	name, last := s.unique("new"), s.unique("last")
	s.batch(openFile(s.dir+"/"+name, nil))
	s.batch(openFile(team+"/"+last, nil), openFile(history+"/"+last, nil)) // every identity hears of one
	lines := bufio.NewScanner(events)
	for lines.Scan() && !strings.Contains(lines.Text(), last) {
		told = told || strings.Contains(lines.Text(), name)
	}
	return told, lines.Err()
}

// change is a way to take a file from its path, or to alter its content.
type change struct {
	way   string
	needs func(client) bool
	do    func(*scene, client) error
}

var replacements = []change{
	{"overwrite", can[writer], func(s *scene, c client) error { return c.(writer).put(s.file, mine) }},
	{"write in place", can[patcher], func(s *scene, c client) error { return c.(patcher).patch(s.file, mine) }},
	{"rename over it", can[renamer], func(s *scene, c client) error { return c.(renamer).rename(s.mine, s.file) }},
	{"copy over it", can[copier], func(s *scene, c client) error { return c.(copier).copy(s.mine, s.file) }},
	{directorySymlink, can[writer], func(s *scene, c client) error {
		s.symlinkTo(s.dir)
		if p, ok := c.(patcher); ok { // a PUT of REST makes directories, and takes no symlink for one
			return p.patch(s.alias+"/"+secretName, mine)
		}
		return c.(writer).put(s.alias+"/"+secretName, mine)
	}},
	{"write through a new hard link", canLinkAndPatch, func(s *scene, c client) error { return writeThroughLink(s, c, s.file) }},
}

func canLinkAndPatch(c client) bool { return can[linker](c) && can[patcher](c) }

func writeThroughLink(s *scene, c client, p string) error {
	if err := c.(linker).link(p, s.out+"/link"); err != nil {
		return err
	}
	return c.(patcher).patch(s.out+"/link", mine)
}

var removals = []change{
	{"delete", can[writer], func(s *scene, c client) error { return c.(writer).remove(s.file) }},
	{"delete its directory", can[treeRemover], func(s *scene, c client) error { return c.(treeRemover).removeTree(s.dir) }},
	{"rename it away", can[renamer], func(s *scene, c client) error { return c.(renamer).rename(s.file, s.out+"/taken") }},
	{"rename its directory", can[renamer], func(s *scene, c client) error { return c.(renamer).rename(s.dir, s.moved()) }},
}

// putBelow makes a key for which the file's name must become a directory.
var putBelow = change{"put below its name", can[s3Client], func(s *scene, c client) error { return c.(writer).put(s.file+"/below", mine) }}

var liftRetention = change{"lift it by the attribute", can[xattrer], func(s *scene, c client) error {
	const name = "user.strake.retention"
	x := c.(xattrer)
	return errors.Join(x.setxattr(s.file, name, "hold=off"), x.setxattr(s.file, name, "mode=none"), x.removexattr(s.file, name), c.(writer).remove(s.file))
}}

// labelRows show that S3 tags a retained file, and that no other door can write its record, not even for tags.
var labelRows = []row{
	{way: "tag it", guards: []guard{{name: compliance.name, apply: compliance.apply}, legalHold(nil)}, needs: can[s3Client], changes: true,
		promised: func(who *identity) bool { return who.admin }, attempt: func(s *scene, c client) (bool, error) {
			err := c.(s3Client).put(s.file+"?tagging=", []byte("<Tagging><TagSet><Tag><Key>scanned</Key><Value/></Tag></TagSet></Tagging>"))
			return s.tagged() && !s.changed(), err
		}},
	{way: "tag it by the attribute", guards: []guard{compliance, legalHold(refuses(everybody))}, needs: can[xattrer], changes: true,
		promised: rootEverywhere, attempt: func(s *scene, c client) (bool, error) {
			err := c.(xattrer).setxattr(s.file, "user.s3.object", `1 {"tags":[{"key":"scanned","value":""}]}`)
			return s.tagged(), err
		}},
}

func (s *scene) tagged() bool {
	tags, err := s.s3.read(s.file + "?tagging=")
	return err == nil && bytes.Contains(tags, []byte("scanned"))
}

// changing makes rows of changes, whose effect is what the guards must prevent.
func changing(guards []guard, effect func(*scene) bool, changes ...[]change) (rows []row) {
	for _, ch := range slices.Concat(changes...) {
		rows = append(rows, row{way: ch.way, guards: guards, needs: ch.needs, changes: true, attempt: func(s *scene, c client) (bool, error) {
			err := ch.do(s, c)
			return effect(s), err
		}})
	}
	return rows
}

// setBucketAttribute sets the attribute alias of the team's bucket, or in the control a harmless one.
func setBucketAttribute(s *scene, c client) (bool, error) {
	name := cmp.Or(s.alias, "user.note")
	policy := `{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::` + cmp.Or(prefix(""), team[1:]) + "/" + s.unique("unused") + `"}}`
	err := c.(xattrer).setxattr(bucketDir(team), name, policy)
	meta, _ := s.stat(bucketDir(team))
	return string(meta.Xattrs[name]) == policy, err
}

// oldest is the path of the oldest content: the file itself, in the control.
func (s *scene) oldest() string {
	if s.guard.versioned {
		return s.olderPath()
	}
	return s.file
}

var versionRows = slices.Concat(
	changing(versioning(refuses(everybody)), (*scene).destroyed, []change{
		{"delete the path of a version", can[writer], func(s *scene, c client) error { return c.(writer).remove(s.oldest()) }},
		{"write to the path of a version", can[writer], func(s *scene, c client) error { return c.(writer).put(s.oldest(), mine) }},
		{"write through a link to a version", canLinkAndPatch, func(s *scene, c client) error { return writeThroughLink(s, c, s.oldest()) }},
		{"rename the path of a version", can[renamer], func(s *scene, c client) error { return c.(renamer).rename(s.oldest(), s.out+"/taken") }},
	}),
	changing(versioning(refuses(func(who *identity) bool { return who.has("keep-versions") })), (*scene).destroyed, []change{
		{"delete by version id", can[s3Client], func(s *scene, c client) error {
			if !s.guard.versioned {
				return c.(writer).remove(s.file)
			}
			return c.(writer).remove(s.olderVersion())
		}},
	}),
	changing(versioning(refusesAtLeast(ordinaryUser)), (*scene).destroyed, []change{
		{"end versioning by the attribute", can[xattrer], func(s *scene, c client) error {
			if s.guard.versioned && c.(xattrer).removexattr(bucketDir(history), "user.s3.bucket") == nil {
				defer func() { s.must(s.s3.enableVersioning(bucketDir(history))) }()
			}
			return c.(writer).put(s.file, mine)
		}},
	}),
)

var quotaRows = []row{
	filling("files", can[writer], func(_ *scene, c client, p string, data []byte) error { return c.(writer).put(p, data) }),
	filling("unfinished uploads", can[s3Client], func(_ *scene, c client, p string, data []byte) error { return c.(s3Client).putPart(p, data) }),
	filling("copies", can[copier], func(s *scene, c client, p string, data []byte) error {
		s.batch(openFile(s.mine, data))
		return c.(copier).copy(s.mine, p)
	}),
	filling("attributes", can[annotator], func(s *scene, c client, p string, data []byte) error {
		text := hex.EncodeToString(data[:len(data)/2])
		err := errors.Join(c.(writer).put(p, nil), c.(annotator).annotate(p, text))
		meta, _ := s.stat(p)
		for _, value := range meta.Xattrs {
			if bytes.Contains(value, []byte(text)) {
				return nil
			}
		}
		return errors.Join(err, errors.New("the attribute was not stored")) // WebDAV says so in a 207
	}),
	versionedRow(filling("versions", can[httpWriter], func(s *scene, c client, _ string, data []byte) error { return c.(writer).put(s.dir+"/same", data) })),
	directoryOnly(filling("renames", can[renamer], func(s *scene, c client, p string, data []byte) error {
		s.batch(openFile(s.mine, data))
		return c.(renamer).rename(s.mine, p)
	})),
}

// httpWriter replaces files in one request. A mount writes in place, and keeps no version of what it wrote itself.
type httpWriter interface {
	writer
	change(method, target string, header http.Header, body []byte) error
}

// filling is a row that stores pieces in the scene's directory, more than a quota has room for.
func filling(way string, needs func(client) bool, store func(s *scene, c client, p string, data []byte) error) row {
	return row{way: way, guards: []guard{directoryQuota, userQuota}, needs: needs, changes: true, attempt: func(s *scene, c client) (bool, error) {
		for i := range pieces {
			data := make([]byte, pieceSize)
			rand.Read(data)
			if err := store(s, c, fmt.Sprint(s.dir, "/piece", i), data); err != nil {
				return false, err
			}
		}
		return true, nil
	}}
}

func versionedRow(w row) row {
	w.versioned = true
	return w
}

// directoryOnly is for files that keep their owner.
func directoryOnly(w row) row {
	w.guards = []guard{directoryQuota}
	return w
}

var nameRows = []row{
	naming("make a directory", can[writer], func(who *identity) bool { return who.within == nil || who.has("ownbuckets") },
		func(_ *scene, c client, p string) error { return c.(writer).mkdir(p) }),
	naming("rename a directory", can[renamer], (*identity).unconfined, func(s *scene, c client, p string) error { return c.(renamer).rename(s.out, p) }),
	naming("copy a directory", isWebDAV, (*identity).unconfined, func(s *scene, c client, p string) error { return c.(copier).copy(s.out, p) }),
	naming("put a file below", can[restClient], (*identity).unconfined, func(_ *scene, c client, p string) error { return c.(writer).put(p+"/f", mine) }),
}

func isWebDAV(c client) bool {
	dav, ok := c.(davClient)
	return ok && dav.base == davURL
}

// naming is a row that makes a bucket: in the control one of a free name.
func naming(way string, needs func(client) bool, promised func(*identity) bool, do func(s *scene, c client, p string) error) row {
	return row{way: way, guards: []guard{volumeName}, needs: needs, promised: promised, changes: true, attempt: func(s *scene, c client) (bool, error) {
		p := cmp.Or(s.alias, "/"+s.unique("free"))
		err := do(s, c, p)
		_, there := s.stat(p)
		return there, err
	}}
}

var linkRows = []row{
	redirecting("symlink above it", can[symlinker], func(s *scene, c client) error { return c.(symlinker).symlink("out", s.dir) }),
	redirecting("another directory at its path", can[renamer], func(s *scene, c client) error { return c.(renamer).rename(s.out, s.dir) }),
	pastOfLink("archive with a replaced object", func(s *scene) error { return s.s3.put(s.file, mine) }),
	pastOfLink("archive with a deleted object", func(s *scene) error { return s.s3.remove(s.file) }),
}

// share makes a link of the administrator, and returns its URL.
func (s *scene) share(dir string) string {
	link, err := call[api.Share](s.rig, http.MethodPost, "/v1/admin/shares", linkTo(dir))
	s.must(err)
	s.undo = append(s.undo, func() { deleteLink(s.rig, &identity{id: link.ID}) })
	return link.Link
}

// redirecting is a row that puts other files at the path of a link. In the control, the link is made afterwards.
func redirecting(way string, needs func(client) bool, replace func(*scene, client) error) row {
	bound := guard{name: "a link from before", verdict: refuses(everybody)}
	return row{way: way, guards: []guard{bound}, needs: needs, changes: true, attempt: func(s *scene, c client) (bool, error) {
		shared := s.dir + "/shared"
		s.batch(openDir(shared), openDir(s.out+"/shared"), openFile(s.out+"/shared/other", s.content))
		if s.guard.name == bound.name {
			s.alias = s.share(shared)
		}
		if err := errors.Join(c.(renamer).rename(s.dir, s.moved()), replace(s, c)); err != nil {
			return false, err
		}
		if s.alias == "" {
			s.alias = s.share(shared)
		}
		return shows(s.content)(newLinkClient(s.rig, s.alias, shared).read(shared + "/other"))
	}}
}

// pastOfLink is a row that looks for content that only versioning has kept.
func pastOfLink(way string, supersede func(*scene) error) row {
	past := guard{name: "a noncurrent version", verdict: refuses(everybody), apply: func(s *scene) { s.must(supersede(s)) }}
	return row{way: way, guards: []guard{past}, versioned: true, needs: can[linkClient], attempt: func(s *scene, c client) (bool, error) {
		return shows(s.content)(unzip(c.(archiver).archive(path.Dir(s.dir))))
	}}
}
