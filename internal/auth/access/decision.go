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

// ownPrefix begins the names under which S3 keeps noncurrent versions, uploads, and keys that are no paths.
const ownPrefix = vfs.S3Prefix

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

// decision is the checks of one operation, with the grant as it was at its start.
type decision struct {
	*Grant
	v   *View
	ctx context.Context
	top string // path of Grant.Dir

	bucket   *Bucket   // the last one asked about
	creating string    // the bucket that the operation creates, which the user will own
	at       string    // the last path whose inode is known
	ino      fsapi.Ino // at that path; 0: nothing
}

func (v *View) begin(ctx context.Context) (decision, error) {
	g, err := v.grant()
	d := decision{Grant: g, v: v, ctx: ctx}
	if err == nil && g.Dir != 0 {
		if d.top, err = v.pathOf(ctx, g.Dir); errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) || d.hidden(d.top) {
			err = fsapi.Errorf(fsapi.NotExist, "the file or directory that this credential is for has been deleted")
		}
	}
	return d, err
}

// as is the decision for another identity of its user.
func (d *decision) as(who *iam.Identity) *decision {
	other, g := *d, *d.Grant
	g.User, other.Grant = who, &g
	return &other
}

// hidden reports whether a path leads to bytes that policies know by another path.
func hidden(path string) bool {
	return below(path, "/"+vfs.VirtualName) || strings.Contains(path, "/"+ownPrefix)
}

// hidden is the same, but that a grant which was made for a place in a snapshot reaches that place, and
// that a view may serve the snapshots.
func (d *decision) hidden(path string) bool {
	if d.showsPast(path) {
		return false
	}
	if d.Dir >= fsapi.FirstSnapshotIno && below(path, d.top) {
		return strings.Contains(path, "/"+ownPrefix)
	}
	return hidden(path)
}

// cred is c as the principal acts on files, after the checks.
func (d *decision) cred(c *fsapi.Cred) *fsapi.Cred {
	c = d.Grant.cred(c)
	if d.bucket != nil {
		return d.bucket.Cred(d.User, c)
	}
	return c
}

// asServer is c without the limits of modes, for a step that the view has allowed in their place.
func asServer(c *fsapi.Cred) *fsapi.Cred {
	out := *c
	out.Uid, out.Gid, out.Groups = 0, 0, nil
	return &out
}

// path is View.pathOf, where the decision depends on it.
func (d *decision) path(ino fsapi.Ino) (string, error) {
	if !d.Confined() {
		return "", nil
	}
	path, err := d.v.pathOf(d.ctx, ino)
	if errors.Is(err, fsapi.NotExist) {
		err = fsapi.Errorf(fsapi.Stale, "inode %d no longer has a name", ino)
	}
	d.at, d.ino = path, ino
	return path, err
}

// child is the path of a name in a directory, where the decision depends on it.
func (d *decision) child(dir fsapi.Ino, name string) (string, error) {
	path, err := d.path(dir)
	name, _ = d.v.judged(name)
	return path + "/" + name, err
}

// resolve finds what is at a path, and its directory. It follows no symbolic link.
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

func reads(action string) bool {
	return strings.HasPrefix(action, "s3:Get") || strings.HasPrefix(action, "s3:List")
}

// allow checks actions on a path, which is or will be a directory or not.
func (d *decision) allow(path string, dir bool, actions ...string) error {
	if d.showsPast(path) {
		return d.allowPast(path, dir, actions)
	}
	if d.Confined() && d.hidden(path) {
		return fsapi.Errorf(fsapi.Access, "%s is not reachable with this credential: snapshots, trash and old versions are not served by path", path)
	}
	if !below(path, d.top) {
		return fsapi.Errorf(fsapi.Access, "this credential is for %s only", d.top)
	}
	for _, action := range actions {
		switch {
		case d.User != nil:
			if err := d.ask(path, dir, action); err != nil {
				return err
			}
		case d.Role == RoleNone || d.Role == RoleRead && !reads(action):
			return fsapi.Errorf(fsapi.Access, "this token may only read")
		}
	}
	return nil
}

// isBucket reports whether a directory at a path is a bucket of the default volume.
func (d *decision) isBucket(path string) bool {
	return d.v.checker.isDefault(d.v.volume) && strings.LastIndexByte(path, '/') == 0
}

// bucketAt makes d.bucket that of a path, which need not exist.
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

// ask asks Bucket.May, with the S3 request that comes nearest.
func (d *decision) ask(path string, dir bool, action string) error {
	p, err := d.bucketAt(path, dir)
	if err != nil {
		return err
	}
	b := d.bucket
	r := iam.Request{Action: action, Resource: p.Resource(), Context: d.v.who.Conditions}
	granted := action != CreateBucket && d.willOwn(b)
	switch {
	case action == ListBucket && p.Bucket != "": // of the bucket, with the directory as its prefix
		r.Resource = p.Bucket
		r.Context = with(r.Context, map[string][]string{"s3:prefix": {strings.TrimPrefix(p.Key+"/", "/")}, "s3:delimiter": {"/"}})
	case p.Key == "" && action == PutObject: // the owner of a bucket is among its attributes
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
		rules, err := d.object(path)
		if err != nil {
			return err
		}
		for _, t := range rules.Tags {
			r.Context = with(r.Context, map[string][]string{tagCondition(t.Key): {t.Value}})
		}
		granted = b.ObjectGrants(d.User, action, rules.Grants)
	}
	return b.May(d.User, &r, granted)
}

// with adds conditions to more, and returns it.
func with(conditions, more map[string][]string) map[string][]string {
	maps.Copy(more, conditions)
	return more
}

// willOwn reports whether a bucket is one that the user is creating, in this operation or under a
// temporary name.
func (d *decision) willOwn(b *Bucket) bool {
	if b.exists() || b.Name == "" || b.Name != d.creating && !d.v.prepares(b.Name) {
		return false
	}
	return b.May(d.User, &iam.Request{Action: CreateBucket, Resource: b.Name, Context: d.v.who.Conditions}, false) == nil
}

// object reads the ACL and the tags of the file at a path, if one is there.
func (d *decision) object(path string) (objectmeta.Record, error) {
	var record []byte
	var err error
	if path != d.at {
		var a fsapi.Attr
		_, a, err = d.resolve(fsapi.Root, path)
		d.at, d.ino = path, a.Ino
	}
	if d.ino != 0 {
		record, err = xattrOf(d.ctx, d.v.fs, d.ino, ObjectXattr)
	}
	for _, none := range []fsapi.Kind{fsapi.NotExist, fsapi.Stale, fsapi.Invalid, fsapi.NameTooLong} {
		if errors.Is(err, none) {
			err = nil
		}
	}
	return objectmeta.Parse(record), err
}

// place checks that something new may get a path. The right to create buckets gives none to those that
// exist, nor to files beside them.
func (d *decision) place(path string, dir bool) error {
	if dir && d.User != nil && d.isBucket(path) {
		return d.allow(path, true, CreateBucket)
	}
	return d.allow(path, dir, PutObject)
}

// names reports whether the grant allows something below a directory, and does so for this directory by name.
func (d *decision) names(path string) bool {
	named, _ := d.leads(path, true)
	return named
}

// leads reports whether the grant allows something below a directory: named as for names, and possible, if it may by
// a wildcard. byName is as for Bucket.reaches.
func (d *decision) leads(path string, byName bool) (named, possible bool) {
	switch {
	case d.showsPast(path):
		return d.leadsPast(path, byName)
	case d.hidden(path):
		return false, false
	case path == "":
		return d.User == nil || d.User.Name != "", true
	case below(d.top, path):
		return true, true
	case d.User == nil || !below(path, d.top):
		return false, false
	}
	p, err := d.bucketAt(path, true)
	if err != nil {
		return false, false
	}
	return d.bucket.reaches(d.User, p, byName)
}

// listed checks that the principal may read or list a path, or list its directory.
func (d *decision) listed(path string, dir bool) error {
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

// see checks that the principal may know what is at a path: it is listed, or they may use it, or
// something below it.
func (d *decision) see(path string, dir bool) error {
	if !d.Confined() {
		return d.allow(path, dir, GetObject)
	}
	if dir {
		if _, possible := d.leads(path, false); possible {
			return nil
		}
	}
	err := d.listed(path, dir)
	if errors.Is(err, fsapi.Access) && (d.allow(path, dir, PutObject) == nil || d.allow(path, dir, DeleteObject) == nil) {
		return nil
	}
	return err
}

// on begins an operation on an inode. Without actions, the principal must be allowed to see it.
func (v *View) on(ctx context.Context, ino fsapi.Ino, actions ...string) (d decision, path string, err error) {
	d, path, t, err := v.change(ctx, ino)
	switch dir := t == fsapi.TypeDirectory; {
	case err != nil:
	case len(actions) == 0:
		err = d.see(path, dir)
	default:
		err = d.allow(path, dir, actions...)
	}
	return d, path, err
}

// May checks an action on a path from the volume's root, for what a protocol has beyond vfs.FS,
// such as a lock on a name that does not exist. dir says whether a directory is, or will be, there.
func (v *View) May(ctx context.Context, path string, dir bool, action string) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	return d.allow(v.clean(path), dir, action)
}

// MayReachBelow reports whether the principal may be allowed something below a path, whatever conditions and denials say.
func (v *View) MayReachBelow(ctx context.Context, path string) bool {
	d, err := v.begin(ctx)
	if err != nil {
		return false
	}
	named, possible := d.leads(v.clean(path), false)
	return named || possible && path != "/"
}

// MayDescribe checks that a listing could show the principal a path. Lookup tells more: also what a
// client must know to write a file that it may not read.
func (v *View) MayDescribe(ctx context.Context, path string, dir bool) error {
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	if path = v.clean(path); dir && d.names(path) {
		return nil
	}
	return d.listed(path, dir)
}

// clean is a path of a batch as pathOf would give it.
func (v *View) clean(path string) string {
	var b strings.Builder
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		name, _ = v.judged(name)
		b.WriteByte('/')
		b.WriteString(name)
	}
	return b.String()
}

func dotted(path string) bool {
	return strings.Contains(path+"/", "/./") || strings.Contains(path+"/", "/../")
}

// Sees reports whether the principal may be told of a name in a directory, as by an event.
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
	return d.listed(path, isDir) == nil || isDir && d.Confined() && d.names(path)
}
