package s3

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"hash/crc32"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/vfs"
)

// bucketXattr has the settings of a bucket.
const bucketXattr = access.BucketXattr

// bucket is an open bucket.
type bucket struct {
	name     string
	volume   string
	fs       vfs.FS
	root     fsapi.Attr // its directory
	path     string     // from the volume's root; "" for a whole volume
	settings settings
	rules    *access.Bucket // which decide about requests
}

// settings are what S3 knows of a bucket.
type settings struct {
	access.Rules
	Created    time.Time      `json:"created,omitzero"`
	Versioning string         `json:"versioning,omitempty"` // Enabled or Suspended; "": never
	Lock       *lockRule      `json:"lock,omitempty"`       // nil: objects cannot be locked
	Tags       []tag          `json:"tags,omitempty"`
	CORS       []corsRule     `json:"cors,omitempty"`
	SSE        string         `json:"sse,omitempty"` // what new objects are said to be encrypted with
	SSERule    encryptionRule `json:"sse_rule,omitzero"`
	Life       []lifeRule     `json:"life,omitempty"`
	MoveSmall  bool           `json:"move_small,omitempty"` // lifecycles move small objects to the cold tier
	MFADelete  string         `json:"mfa_delete,omitempty"` // Disabled, once a client has said so
	Hooks      []hookRule     `json:"hooks,omitempty"`
	Website    *website       `json:"website,omitempty"`
	Region     string         `json:"region,omitempty"` // that it was created in; "": the server's

	Import s3import.State `json:"import,omitzero"`
}

// lockRule is the retention that new objects get.
type lockRule struct {
	Mode  string `json:"mode,omitempty"` // GOVERNANCE or COMPLIANCE; "": none
	Days  int    `json:"days,omitempty"`
	Years int    `json:"years,omitempty"`
}

// keeps reports whether the bucket keeps versions that are replaced.
func (s *settings) keeps() bool { return s.Versioning == "Enabled" }

// noBucket has the words of S3 alone, which programs compare; the answer names the bucket.
func noBucket() error {
	return refuse("NoSuchBucket", "The specified bucket does not exist")
}

// openBucket finds a bucket.
func (q *request) openBucket(name string) (*bucket, error) {
	if strings.HasPrefix(name, ".") {
		return nil, noBucket()
	}
	found, err := q.o.Access.Bucket(q.ctx, name)
	if errors.Is(err, fsapi.NotExist) {
		return nil, noBucket()
	}
	if err != nil {
		return nil, err
	}
	b := &bucket{name: name, volume: found.Volume, fs: found.FS, root: found.Root, rules: found}
	if b.root.Ino != fsapi.RootIno {
		b.path = "/" + name
	}
	if len(found.Settings) == 0 {
		return b, nil
	}
	if err := q.parsed.read(name, found.Settings, &b.settings); err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the settings of bucket "+name)
	}
	return b, nil
}

// parsedSettings remembers what the JSON of some buckets' settings means. A request still gets the
// JSON anew, so nothing here can be out of date. Safe for concurrent use.
type parsedSettings [64]atomic.Pointer[settingsOfText]

type settingsOfText struct {
	text     []byte
	settings settings
}

// read is json.Unmarshal. What s points to is shared: a change replaces a field whole.
func (p *parsedSettings) read(bucket string, text []byte, s *settings) error {
	slot := &p[crc32.ChecksumIEEE([]byte(bucket))%uint32(len(p))]
	known := slot.Load()
	if known == nil || !bytes.Equal(known.text, text) {
		known = &settingsOfText{text: text}
		if err := json.Unmarshal(text, &known.settings); err != nil {
			return err
		}
		slot.Store(known)
	}
	*s = known.settings
	return nil
}

// lookAgain reads the settings of the bucket anew, which others may have changed since the
// request began: it may keep versions by now, or be another bucket.
func (q *request) lookAgain() error {
	now, err := q.openBucket(q.b.name)
	if err == nil && (now.root.Ino != q.b.root.Ino || now.volume != q.b.volume) {
		err = noBucket()
	}
	if err == nil {
		q.b.settings, q.b.rules = now.settings, now.rules
	}
	return err
}

// set changes the bucket's settings, durably. Others may change some of them at the same time:
// tools that set up a bucket send all at once.
func (q *request) set(change func(*settings)) error {
	done, err := q.locks.LockContext(q.ctx, "bucket/"+q.b.name)
	if err != nil {
		return err
	}
	defer done()
	if err := q.lookAgain(); err != nil {
		return err
	}
	s := q.b.settings
	change(&s)
	text, err := json.Marshal(s)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the settings of a bucket")
	}
	if err := q.b.fs.Setxattr(q.ctx, q.root, q.b.root.Ino, bucketXattr, text, 0); err != nil {
		return err
	}
	q.b.settings = s
	return q.durable()
}

// configure changes the bucket's settings, and answers with status and no body.
func (q *request) configure(status int, change func(*settings)) error {
	if err := q.set(change); err != nil {
		return err
	}
	return q.empty(status)
}

// setRules is set for a change that may take a right away: requests that used it have ended at the return.
func (q *request) setRules(change func(*settings)) error {
	return q.o.Access.Revoke(q.ctx, func() error { return q.set(change) })
}

// checkBucketName applies the rules of AWS for names of new buckets.
func checkBucketName(name string) error {
	ok := len(name) >= 3 && len(name) <= 63
	for i, c := range name {
		inner := i > 0 && i < len(name)-1
		ok = ok && (c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || inner && (c == '-' || c == '.'))
	}
	for _, pair := range []string{"..", ".-", "-."} {
		ok = ok && !strings.Contains(name, pair)
	}
	if !ok || isAddress(name) {
		return refuse("InvalidBucketName", "The specified bucket is not valid: give 3 to 63 small letters, digits, dots and hyphens, beginning and ending with a letter or digit.")
	}
	return nil
}

// isAddress reports whether a name looks like an IPv4 address.
func isAddress(name string) bool {
	parts := strings.Split(name, ".")
	for _, p := range parts {
		if p == "" || strings.Trim(p, "0123456789") != "" {
			return false
		}
	}
	return len(parts) == 4
}

// mayCreateAgain reports whether the owner's request for a bucket that exists succeeds, as in the first region of AWS.
// It must ask for nothing that the bucket lacks. MinIO's clients take success to mean that the bucket is new.
func mayCreateAgain(q *request, s *settings) bool {
	old := &q.b.settings
	more := s.Tags != nil || s.Lock != nil && old.Lock == nil || s.Ownership() != "" && s.Ownership() != old.Ownership()
	return !more && q.o.regionOf(s) == firstRegion && q.o.regionOf(old) == firstRegion && !strings.HasPrefix(q.r.UserAgent(), "MinIO (")
}

func (q *request) createBucket() error {
	if err := checkBucketName(q.bucketName); err != nil {
		return err
	}
	s, err := readCreation(q)
	if err != nil {
		return err
	}
	if strings.EqualFold(q.r.Header.Get("X-Amz-Bucket-Object-Lock-Enabled"), "true") {
		s.Versioning, s.Lock = "Enabled", &lockRule{}
	}
	grants, err := q.grantsOf(q.who.Account(), q.who.Account())
	if err != nil {
		return err
	}
	s.Owner, s.Grants, s.Created = q.who.Account(), grants, q.o.Clock.Now().UTC()
	if err := s.ownAsAsked(q.r.Header); err != nil {
		return err
	}
	if b, err := q.openBucket(q.bucketName); err == nil {
		if q.b = b; q.ownerOf(b) == q.who.Account() {
			if !mayCreateAgain(q, &s) {
				return refuse("BucketAlreadyOwnedByYou", "Your previous request to create the named bucket succeeded and you already own it.")
			}
			if grants == nil && b.settings.ACL() == nil {
				q.w.Header().Set("Location", "/"+q.bucketName)
				return q.empty(http.StatusOK)
			}
			return refuse("BucketAlreadyExists", "You have made this bucket already, with another access control list.")
		}
		return refuse("BucketAlreadyExists", "The requested bucket name is not available.")
	} else if asAPI(err).Code != "NoSuchBucket" {
		return err
	}
	fs, _, err := q.o.Volumes.Volume("")
	if err != nil {
		return err
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the settings of a bucket")
	}
	path := "/" + q.bucketName
	attrs, err := fs.Batch(q.ctx, q.root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: path, Mode: q.o.Access.DirMode(), IfAbsent: true},
		{Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Uid: &q.cred.Uid, Gid: &q.cred.Gid}},
		{Kind: vfs.OpXattr, Path: path, To: bucketXattr, Data: text},
	})
	if errors.Is(err, fsapi.Precondition) {
		return refuse("BucketAlreadyExists", "The requested bucket name is not available.")
	}
	if err != nil {
		return err
	}
	if err := vfs.SyncDir(q.ctx, fs, fsapi.Root, attrs[0].Ino); err != nil {
		return err
	}
	q.w.Header().Set("Location", "/"+q.bucketName)
	return q.empty(200)
}

// ownerOf is the account that is shown as the owner of a bucket: who made it, or who has its directory's
// uid. access.Bucket.OwnedBy decides who has an owner's rights.
func (q *request) ownerOf(b *bucket) string {
	if b.settings.Owner != "" {
		return b.settings.Owner
	}
	return q.o.Users.Named(b.root.Uid)
}

func (q *request) headBucket() error {
	q.w.Header().Set("X-Amz-Bucket-Region", q.o.regionOf(&q.b.settings))
	return q.empty(200)
}

func (q *request) deleteBucket() error {
	if q.b.path == "" {
		return refuse("AccessDenied", "The bucket %s is a volume: strake volume delete removes it", q.b.name)
	}
	q.cred = q.root // what the user cannot list keeps the bucket, too
	w := q.newWalk(&walk{versions: true})
	if _, ok, err := w.next(); err != nil || ok {
		if err == nil {
			err = refuse("BucketNotEmpty", "The bucket you tried to delete is not empty")
		}
		return err
	}
	if err := q.clear(q.b.root.Ino, false); err != nil {
		return err
	}
	if err := q.b.fs.Rmdir(q.ctx, q.root, fsapi.RootIno, q.b.name); err != nil {
		if errors.Is(err, fsapi.NotEmpty) {
			return refuse("BucketNotEmpty", "The bucket you tried to delete has files that are not objects, such as symbolic links")
		}
		return err
	}
	if err := vfs.SyncDir(q.ctx, q.b.fs, fsapi.Root, fsapi.RootIno); err != nil {
		return err
	}
	return q.empty(204)
}

// clear removes directories that hold nothing, and what was being received, below a directory
// of a bucket without keys. own: it removes all files. An object that came meanwhile stays, and
// its directories with it.
func (q *request) clear(dir fsapi.Ino, own bool) error {
	h, err := q.b.fs.OpenDir(q.ctx, q.root, dir)
	if err != nil {
		return err
	}
	defer h.Close()
	var below []fsapi.Dirent
	if err := h.ReadNames(q.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool { below = append(below, e); return true }); err != nil {
		return err
	}
	for _, e := range below {
		ours := own || e.Name == uploadsName || strings.HasPrefix(e.Name, tmpPrefix)
		switch {
		case e.Type == fsapi.TypeDirectory:
			if err = q.clear(e.Ino, ours); err == nil {
				err = q.b.fs.Rmdir(q.ctx, q.root, dir, e.Name)
			}
		case ours:
			err = q.b.fs.Unlink(q.ctx, q.root, dir, e.Name)
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.NotEmpty) {
			return err
		}
	}
	return nil
}

// listBuckets answers one's own buckets, and those that a policy of one's own lets one list.
func (q *request) listBuckets() error {
	type entry struct {
		Name         string
		CreationDate string
	}
	out := struct {
		XMLName           xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ ListAllMyBucketsResult"`
		Owner             ownerXML
		Buckets           struct{ Bucket []entry }
		Prefix            string `xml:",omitempty"`
		ContinuationToken string `xml:",omitempty"`
	}{Owner: ownerOf(q.who.Account()), Prefix: q.query.Get("prefix")}
	if q.who.Name == "" {
		return q.xml(http.StatusOK, out) // nobody has none
	}
	if err := q.allow("s3:ListAllMyBuckets", ""); err != nil {
		return err
	}
	most := maxBuckets
	if text := q.query.Get("max-buckets"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxBuckets {
			return refuse("InvalidArgument", "max-buckets must be an integer between 1 and %d", maxBuckets)
		}
		most = n
	}
	names, away, err := q.bucketNames()
	if err != nil {
		return err
	}
	for _, name := range names {
		if name <= q.query.Get("continuation-token") || !strings.HasPrefix(name, out.Prefix) {
			continue
		}
		b, err := q.listed(name, away)
		if err != nil {
			if asAPI(err).Code == "NoSuchBucket" {
				continue // removed meanwhile
			}
			return err
		}
		if !b.rules.OwnedBy(q.who) && q.who.May(&iam.Request{Action: "s3:ListBucket", Resource: name, Context: q.conditions()}, nil, false) != nil &&
			len(b.rules.Way(q.who, "", q.conditions())) == 0 {
			continue
		}
		if region := q.query.Get("bucket-region"); region != "" && region != q.o.regionOf(&b.settings) {
			continue
		}
		if n := len(out.Buckets.Bucket); n == most {
			out.ContinuationToken = out.Buckets.Bucket[n-1].Name
			break
		}
		made := b.settings.Created
		if made.IsZero() {
			made = b.root.Btime
		}
		out.Buckets.Bucket = append(out.Buckets.Bucket, entry{name, stamp(made)})
	}
	return q.xml(http.StatusOK, out)
}

// maxBuckets is the most buckets of one answer, as AWS has it.
const maxBuckets = 10_000

// bucketNames are the names of all buckets: directories of the default volume, then other
// volumes. away are those among them that other servers keep.
func (q *request) bucketNames() (names []string, away map[string]*Away, err error) {
	fs, _, err := q.o.Volumes.Volume("")
	if err != nil {
		return nil, nil, err
	}
	h, err := fs.OpenDir(q.ctx, q.root, fsapi.RootIno)
	if err != nil {
		return nil, nil, err
	}
	defer h.Close()
	err = h.ReadNames(q.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool {
		if e.Type == fsapi.TypeDirectory && !strings.HasPrefix(e.Name, ".") && e.Name != "lost+found" {
			names = append(names, e.Name)
		}
		return true
	})
	names = append(names, q.o.Names()...)
	away = q.awayNow(names)
	names = slices.AppendSeq(names, maps.Keys(away))
	slices.Sort(names)
	return slices.Compact(names), away, err
}
