package access

import (
	"context"
	"errors"
	"maps"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// s3Prefix begins the internal names under which the S3 door stores noncurrent versions, multipart uploads, and
// keys that are not valid paths.
const s3Prefix = vfs.S3Prefix

// The permissions of vfs.FS.Access.
const (
	mayRead   = 4
	mayWrite  = 2
	maySearch = 1
)

// below reports whether path is top or lies under it.
func below(path, top string) bool {
	rest, ok := strings.CutPrefix(path, top)
	return ok && (rest == "" || rest[0] == '/')
}

func parentOf(path string) string { return path[:max(strings.LastIndexByte(path, '/'), 0)] }

// decision holds the state for authorizing one operation. It reads the grant once, so that all checks of the
// operation see the same rights. It is not safe for concurrent use.
//
// Paths have the form "/a/b", and the root is "". They are computed only for a confined grant (Grant.Confined);
// the role alone decides for any other.
type decision struct {
	*Grant
	v         *View
	ctx       context.Context
	grantRoot string // path of Grant.Dir

	bucket     *Bucket   // the bucket of the last path that was checked
	creating   string    // the bucket that the operation creates, which the user will own
	cachedPath string    // saves objectRecord a lookup; callers set it to choose whose ACL and tags apply
	cachedIno  fsapi.Ino // the inode at cachedPath; 0 if there is none

	lockKeys map[string][]string // condition keys of the lock that the operation sets, as in S3 (D19)
}

// begin starts the checks of an operation. It fails if the credential is no longer valid for the volume.
func (v *View) begin(ctx context.Context) (decision, error) {
	g, err := v.grant()
	d := decision{Grant: g, v: v, ctx: ctx}
	if err == nil && g.Dir != 0 {
		if d.grantRoot, err = v.pathOf(ctx, g.Dir); errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) || d.hidden(d.grantRoot) {
			err = fsapi.Errorf(fsapi.NotExist, "the file or directory that this credential is for has been deleted")
		}
	}
	return d, err
}

// as returns a copy of the decision for a variant of its user, such as one with fewer shares.
func (d *decision) as(who *iam.Identity) *decision {
	other, g := *d, *d.Grant
	g.User, other.Grant = who, &g
	return &other
}

// hidden reports whether a path lies in the snapshots, the trash or S3's internal files. Policies know that
// data under other paths, so serving it here would bypass them.
func hidden(path string) bool {
	return below(path, "/"+vfs.VirtualName) || strings.Contains(path, "/"+s3Prefix)
}

// hidden applies the function hidden with two exceptions: a view may serve snapshots (see ShowSnapshots), and a
// grant that was made for a path in a snapshot reaches that path.
func (d *decision) hidden(path string) bool {
	if d.servesSnapshotPath(path) {
		return false
	}
	if d.Dir >= fsapi.FirstSnapshotIno && below(path, d.grantRoot) {
		return strings.Contains(path, "/"+s3Prefix)
	}
	return hidden(path)
}

// cred returns the POSIX credentials with which to execute the operation. Call it after the checks, which find
// the bucket.
func (d *decision) cred(c *fsapi.Cred) *fsapi.Cred {
	c = d.Grant.cred(c)
	if d.bucket != nil {
		return d.bucket.Cred(d.User, c)
	}
	return c
}

// asServer returns c with root's ids, for a step whose permission bits the view's own check overrides.
func asServer(c *fsapi.Cred) *fsapi.Cred {
	out := *c
	out.Uid, out.Gid, out.Groups = 0, 0, nil
	return &out
}

// path returns the path of an inode, or "" if the grant is not confined and so needs none.
func (d *decision) path(ino fsapi.Ino) (string, error) {
	if !d.Confined() {
		return "", nil
	}
	paths, err := d.v.pathsOf(d.ctx, ino)
	if errors.Is(err, fsapi.NotExist) {
		err = fsapi.Errorf(fsapi.Stale, "inode %d no longer has a name", ino)
	}
	path := ""
	if err == nil {
		path = d.firstVisible(paths, ino)
	}
	d.cachedPath, d.cachedIno = path, ino
	return path, err
}

// firstVisible returns the first of a file's paths that the principal may see, or else the last. A kernel does not look a
// cached name up again, so one hard link must stay usable when another moves out of reach.
func (d *decision) firstVisible(paths []string, ino fsapi.Ino) string {
	last := len(paths) - 1
	for _, path := range paths[:last] {
		d.cachedPath, d.cachedIno = path, ino
		if d.allowStat(path, false) == nil {
			return path
		}
	}
	return paths[last]
}

// child returns the path under which name in dir is checked. It is meaningful only for a confined grant.
func (d *decision) child(dir fsapi.Ino, name string) (string, error) {
	path, err := d.path(dir)
	name, _ = d.v.finalName(name)
	return path + "/" + name, err
}

// resolve looks up a path, and returns its parent directory and its attributes. It follows no symbolic link.
func (d *decision) resolve(c *fsapi.Cred, path string) (dir fsapi.Ino, a fsapi.Attr, err error) {
	a = fsapi.Attr{Ino: fsapi.RootIno, Type: fsapi.TypeDirectory}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if a.Type != fsapi.TypeDirectory {
			return 0, fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "%s is not there", path)
		}
		dir = a.Ino
		if a, err = d.v.fs.Lookup(d.ctx, c, dir, name); err != nil {
			return 0, fsapi.Attr{}, err
		}
	}
	return dir, a, nil
}

func isReadAction(action string) bool {
	return strings.HasPrefix(action, "s3:Get") || strings.HasPrefix(action, "s3:List")
}

// allow checks that all actions are allowed on path. dir is true if the path is, or will be, a directory.
func (d *decision) allow(path string, dir bool, actions ...string) error {
	if d.servesSnapshotPath(path) {
		return d.allowInSnapshot(path, dir, actions)
	}
	if d.Confined() && d.hidden(path) {
		return fsapi.Errorf(fsapi.Access, "%s is not reachable with this credential: snapshots, trash and old versions are not served by path", path)
	}
	if !below(path, d.grantRoot) {
		return fsapi.Errorf(fsapi.Access, "this credential is for %s only", d.grantRoot)
	}
	for _, action := range actions {
		switch {
		case d.User != nil:
			if err := d.checkPolicies(path, dir, action); err != nil {
				return err
			}
		case d.Role == RoleNone || d.Role == RoleRead && !isReadAction(action):
			return fsapi.Errorf(fsapi.Access, "this token may only read")
		}
	}
	return nil
}

// isBucket reports whether a directory at a path is a bucket of the default volume.
func (d *decision) isBucket(path string) bool {
	return d.v.checker.isDefault(d.v.volume) && strings.LastIndexByte(path, '/') == 0
}

// bucketAt loads the bucket of path into d.bucket. Neither the path nor the bucket has to exist.
func (d *decision) bucketAt(path string, dir bool) (Place, error) {
	if _, live, ok := d.inSnapshot(path); ok {
		path = live
	}
	p := d.v.checker.Place(d.v.volume, path, dir)
	if d.bucket != nil && d.bucket.Name == p.Bucket {
		return p, nil
	}
	b, err := d.v.checker.bucketIn(d.ctx, d.v.volume, p.Bucket)
	if errors.Is(err, fsapi.NotExist) {
		b, err = &Bucket{Name: p.Bucket}, nil
	}
	d.bucket = b
	return p, err
}

// checkPolicies translates an action on a path into the closest S3 request, and passes that to Bucket.May.
func (d *decision) checkPolicies(path string, dir bool, action string) error {
	p, err := d.bucketAt(path, dir)
	if err != nil {
		return err
	}
	b := d.bucket
	r := iam.Request{Action: action, Resource: p.Resource(), Context: d.v.who.Conditions}
	if d.lockKeys != nil {
		r.Context = mergeConditions(r.Context, d.lockKeys)
	}
	granted := action != CreateBucket && d.willOwn(b)
	switch {
	case action == ListBucket && p.Bucket != "": // S3 lists a directory as a prefix of the bucket
		r.Resource = p.Bucket
		r.Context = mergeConditions(r.Context, map[string][]string{"s3:prefix": {strings.TrimPrefix(p.Key+"/", "/")}, "s3:delimiter": {"/"}})
	case p.Key == "" && action == PutObject: // changing a bucket's attributes can change its owner
		r.Action = putBucketACL
	case p.Key == "" && action == DeleteObject:
		r.Action = DeleteBucket
	case dir && p.Key != "": // policies may name a folder with or without a slash; a denial of either holds
		slashed := r
		slashed.Resource += "/"
		if err := b.May(d.User, &slashed, b.May(d.User, &r, granted) == nil); err != nil {
			return err
		}
		granted = true
	case !dir && action == GetObject && b.exists():
		rules, err := d.objectRecord(path)
		if err != nil {
			return err
		}
		for _, t := range rules.Tags {
			r.Context = mergeConditions(r.Context, map[string][]string{tagCondition(t.Key): {t.Value}})
		}
		granted = b.ObjectGrants(d.User, action, rules.Grants)
	}
	return b.May(d.User, &r, granted)
}

// mergeConditions copies conditions into more, and returns more.
func mergeConditions(conditions, more map[string][]string) map[string][]string {
	maps.Copy(more, conditions)
	return more
}

// willOwn reports whether a bucket is one that the user is creating, in this operation or under a
// temporary name.
func (d *decision) willOwn(b *Bucket) bool {
	if b.exists() || b.Name == "" || b.Name != d.creating && !d.v.hasTempFor(b.Name) {
		return false
	}
	return b.May(d.User, &iam.Request{Action: CreateBucket, Resource: b.Name, Context: d.v.who.Conditions}, false) == nil
}

// objectRecord reads the ACL and the tags of the file at path. A missing file gives an empty record.
func (d *decision) objectRecord(path string) (objectmeta.Record, error) {
	var record []byte
	var err error
	if path != d.cachedPath {
		var a fsapi.Attr
		_, a, err = d.resolve(fsapi.Root, path)
		d.cachedPath, d.cachedIno = path, a.Ino
	}
	if d.cachedIno != 0 {
		record, err = xattrOf(d.ctx, d.v.fs, d.cachedIno, ObjectXattr)
	}
	for _, none := range []fsapi.Kind{fsapi.NotExist, fsapi.Stale, fsapi.Invalid, fsapi.NameTooLong} {
		if errors.Is(err, none) {
			err = nil
		}
	}
	return objectmeta.Parse(record), err
}

// allowNewName checks that a file or directory may be created at path, or moved there. A new bucket needs
// s3:CreateBucket, which allows nothing in existing buckets and no files in the root directory.
func (d *decision) allowNewName(path string, dir bool) error {
	if dir && d.User != nil && d.isBucket(path) {
		return d.allow(path, true, CreateBucket)
	}
	return d.allow(path, dir, PutObject)
}

// reachesByName reports whether the grant explicitly names the directory at path or something below it.
func (d *decision) reachesByName(path string) bool {
	named, _ := d.reaches(path, true)
	return named
}

// reaches reports whether the grant may allow anything below a directory. named is true if a rule spells out
// the directory; possible is also true if only a wildcard matches it. See Bucket.reaches for needNamed.
func (d *decision) reaches(path string, needNamed bool) (named, possible bool) {
	switch {
	case d.servesSnapshotPath(path):
		return d.reachesInSnapshot(path, needNamed)
	case d.hidden(path):
		return false, false
	case path == "":
		return d.User == nil || d.User.Name != "", true
	case below(d.grantRoot, path):
		return true, true
	case d.User == nil || !below(path, d.grantRoot):
		return false, false
	}
	p, err := d.bucketAt(path, true)
	if err != nil {
		return false, false
	}
	return d.bucket.reaches(d.User, p, needNamed)
}

// allowDescribe checks that the principal may read or list path, or list its parent.
func (d *decision) allowDescribe(path string, dir bool) error {
	action := GetObject
	if dir {
		action = ListBucket
	}
	err := d.allow(path, dir, action)
	if errors.Is(err, fsapi.Access) && path != "" && !d.hidden(path) && d.allow(parentOf(path), true, ListBucket) == nil {
		return nil
	}
	return err
}

// allowStat checks that the principal may look up path and read its attributes. That is so if allowDescribe
// passes, if they may write or delete it, or if they may have access to something below it.
func (d *decision) allowStat(path string, dir bool) error {
	if !d.Confined() {
		return d.allow(path, dir, GetObject)
	}
	if dir {
		if _, possible := d.reaches(path, false); possible {
			return nil
		}
	}
	err := d.allowDescribe(path, dir)
	if errors.Is(err, fsapi.Access) && (d.allow(path, dir, PutObject) == nil || d.allow(path, dir, DeleteObject) == nil) {
		return nil
	}
	return err
}

// beginChecked starts an operation on an inode and checks actions. Without actions, it applies allowStat.
func (v *View) beginChecked(ctx context.Context, ino fsapi.Ino, actions ...string) (d decision, path string, err error) {
	d, path, t, err := v.beginInode(ctx, ino)
	switch dir := t == fsapi.TypeDirectory; {
	case err != nil:
	case len(actions) == 0:
		err = d.allowStat(path, dir)
	default:
		err = d.allow(path, dir, actions...)
	}
	return d, path, err
}

// May checks an action on a path from the volume's root. Doors use it for operations that vfs.FS lacks, such as
// locking a name that does not exist. dir is true if the path is, or will be, a directory.
func (v *View) May(ctx context.Context, path string, dir bool, action string) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	return d.allow(v.clean(path), dir, action)
}

// MayReachBelow reports whether the principal might have access to anything below path. It ignores conditions
// and denials.
func (v *View) MayReachBelow(ctx context.Context, path string) bool {
	d, err := v.begin(ctx)
	if err != nil {
		return false
	}
	named, possible := d.reaches(v.clean(path), false)
	return named || possible && path != "/"
}

// MayDescribe checks that path may appear in a listing for the principal. It is stricter than Lookup, which
// must also reveal a file that a client may write but not read.
func (v *View) MayDescribe(ctx context.Context, path string, dir bool) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	if path = v.clean(path); dir && d.reachesByName(path) {
		return nil
	}
	return d.allowDescribe(path, dir)
}

// clean brings a path into the form that pathOf returns, with temporary names replaced by their final names. It
// does not resolve "." or "..".
func (v *View) clean(path string) string {
	var b strings.Builder
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		name, _ = v.finalName(name)
		b.WriteByte('/')
		b.WriteString(name)
	}
	return b.String()
}

func hasDotElement(path string) bool {
	return strings.Contains(path+"/", "/./") || strings.Contains(path+"/", "/../")
}

// Sees reports whether a name in a directory may be revealed to the principal, for example in an event.
func (v *View) Sees(ctx context.Context, dir fsapi.Ino, name string, t fsapi.FileType) bool {
	d, err := v.begin(ctx)
	if err != nil {
		return false
	}
	path, err := d.child(dir, name)
	if err != nil {
		return false
	}
	isDir := t == fsapi.TypeDirectory
	return d.allowDescribe(path, isDir) == nil || isDir && d.Confined() && d.reachesByName(path)
}
