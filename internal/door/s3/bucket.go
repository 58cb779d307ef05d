package s3

import (
	"bytes"
	"context"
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
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// bucket is a directory or volume opened as a bucket, with its settings as of the start of the request.
type bucket struct {
	name       string
	volume     string
	fs         vfs.FS
	root       fsapi.Attr // its directory
	path       string     // from the volume's root; "" for a whole volume
	settings   bucketSettings
	authorizer *access.Bucket // authorizes requests
}

// bucketSettings is the stored configuration of a bucket.
type bucketSettings struct {
	access.Rules
	Created         time.Time        `json:"created,omitzero"`
	Versioning      string           `json:"versioning,omitempty"` // Enabled or Suspended; "" if never enabled
	Lock            *lockRule        `json:"lock,omitempty"`       // nil: objects cannot be locked
	Tags            []objectmeta.Tag `json:"tags,omitempty"`
	CORS            []corsRule       `json:"cors,omitempty"`
	SSE             string           `json:"sse,omitempty"` // default encryption algorithm reported for new objects
	SSERule         encryptionRule   `json:"sse_rule,omitzero"`
	Lifecycle       []lifecycleRule  `json:"life,omitempty"`
	TransitionSmall bool             `json:"move_small,omitempty"` // lifecycles move small objects to the cold tier
	MFADelete       string           `json:"mfa_delete,omitempty"` // Disabled, once a client has set it
	Webhooks        []eventRule      `json:"hooks,omitempty"`
	Website         *website         `json:"website,omitempty"`
	Region          string           `json:"region,omitempty"` // location constraint; "" for the server's region

	// OwnVolume marks a volume that CreateBucket has made, and that DeleteBucket may therefore delete.
	OwnVolume bool `json:"own_volume,omitempty"`

	Import s3import.State `json:"import,omitzero"`
}

// lockRule is the default retention of new objects.
type lockRule struct {
	Mode  string `json:"mode,omitempty"` // GOVERNANCE or COMPLIANCE; "": none
	Days  int    `json:"days,omitempty"`
	Years int    `json:"years,omitempty"`
}

func (s *bucketSettings) versioningEnabled() bool { return s.Versioning == "Enabled" }

// errNoSuchBucket uses the exact message of AWS, which clients compare. The response names the bucket separately.
func errNoSuchBucket() error {
	return apiErrorf("NoSuchBucket", "The specified bucket does not exist")
}

// openBucket looks up a bucket and parses its settings. It returns NoSuchBucket if there is none.
func (d *Door) openBucket(ctx context.Context, name string) (*bucket, error) {
	if strings.HasPrefix(name, ".") {
		return nil, errNoSuchBucket()
	}
	found, err := d.opts.Access.Bucket(ctx, name)
	if errors.Is(err, fsapi.NotExist) {
		return nil, errNoSuchBucket()
	}
	if err != nil {
		return nil, err
	}
	return parseBucket(d, found)
}

func parseBucket(d *Door, found *access.Bucket) (*bucket, error) {
	name := found.Name
	b := &bucket{name: name, volume: found.Volume, fs: found.FS, root: found.Root, authorizer: found}
	if b.root.Ino != fsapi.RootIno {
		b.path = "/" + name
	}
	if len(found.Settings) == 0 {
		return b, nil
	}
	if err := d.settingsCache.parse(name, found.Settings, &b.settings); err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the settings of bucket "+name)
	}
	return b, nil
}

// keysOf returns the keys of b as a user sees them.
func (d *Door) keysOf(b *bucket, user *fsapi.Cred) *keyspace.Bucket {
	return &keyspace.Bucket{
		FS: b.fs, Root: &b.root, Path: b.path, Versioned: b.settings.Versioning != "", UserCred: user, ServerCred: d.serverCred,
		Access: b.authorizer, Index: &d.versionIndex, UploadIndex: &d.uploadIndex,
	}
}

// keys returns the keys of the request's bucket. Do not keep the result: authorization can change the credentials.
func (q *request) keys() *keyspace.Bucket {
	keys := q.keysOf(q.bucket, q.cred)
	keys.Lookahead = q.lookahead
	// A source may have a/b beside a locked a. With versions, a locked file has no fixed path anyway.
	keys.MovesRetained = q.importer != nil && q.bucket.settings.Lock != nil
	return keys
}

// newKeyIterator lists the keys of the request's bucket. The caller must close the iterator.
func (q *request) newKeyIterator(o keyspace.ListOptions) *keyspace.Iterator {
	o.Now, o.Pool, o.Deleted = q.opts.Clock.Now(), &q.dirPagePool, &q.deletedFolders
	return q.keys().List(q.ctx, o)
}

// settingsCache caches parsed bucket settings. Every request still fetches the JSON and compares it with the cached
// text, so an entry is never stale. Safe for concurrent use.
type settingsCache [64]atomic.Pointer[cachedSettings]

type cachedSettings struct {
	text     []byte
	settings bucketSettings
}

// parse unmarshals text into s. The slices and pointers in s are shared: replace them, never modify them.
func (c *settingsCache) parse(bucket string, text []byte, s *bucketSettings) error {
	slot := &c[crc32.ChecksumIEEE([]byte(bucket))%uint32(len(c))]
	cached := slot.Load()
	if cached == nil || !bytes.Equal(cached.text, text) {
		cached = &cachedSettings{text: text}
		if err := json.Unmarshal(text, &cached.settings); err != nil {
			return err
		}
		slot.Store(cached)
	}
	*s = cached.settings
	return nil
}

// reloadBucket rereads the settings, since versioning may have been enabled during the request. It returns NoSuchBucket
// if the bucket was deleted or recreated.
func (q *request) reloadBucket() error {
	current, err := q.openBucket(q.ctx, q.bucket.name)
	if err == nil && (current.root.Ino != q.bucket.root.Ino || current.volume != q.bucket.volume) {
		err = errNoSuchBucket()
	}
	if err == nil {
		q.bucket.settings, q.bucket.authorizer = current.settings, current.authorizer
	}
	return err
}

// updateSettings applies change to the stored settings and syncs them. It holds a lock because provisioning tools send
// all their settings concurrently.
func (q *request) updateSettings(change func(*bucketSettings)) error {
	done, err := q.locks.LockContext(q.ctx, "bucket/"+q.bucket.name)
	if err != nil {
		return err
	}
	defer done()
	if err := q.reloadBucket(); err != nil {
		return err
	}
	s := q.bucket.settings
	change(&s)
	// The handlers check this too, but before the lock. A bucket that is in this state already accepts other changes.
	if s.lockLacksVersioning() && !q.bucket.settings.lockLacksVersioning() {
		return apiErrorf("InvalidBucketState", "Versioning must be 'Enabled' on a bucket with an Object Lock configuration")
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the settings of a bucket")
	}
	if err := q.bucket.fs.Setxattr(q.ctx, q.serverCred, q.bucket.root.Ino, vfs.BucketXattr, text, 0); err != nil {
		return err
	}
	q.bucket.settings = s
	return q.syncBucket()
}

func (s *bucketSettings) lockLacksVersioning() bool { return s.Lock != nil && !s.versioningEnabled() }

// updateSettingsAndReply updates the settings and sends an empty response with status.
func (q *request) updateSettingsAndReply(status int, change func(*bucketSettings)) error {
	if err := q.updateSettings(change); err != nil {
		return err
	}
	return q.replyEmpty(status)
}

// updateAccessRules is updateSettings for a change that may revoke a permission. It returns after the requests that
// relied on that permission have ended.
func (q *request) updateAccessRules(change func(*bucketSettings)) error {
	return q.opts.Access.Revoke(q.ctx, func() error { return q.updateSettings(change) })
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
	if !ok || looksLikeIPv4(name) {
		return apiErrorf("InvalidBucketName", "The specified bucket is not valid: give 3 to 63 small letters, digits, dots and hyphens, "+
			"beginning and ending with a letter or digit.")
	}
	return nil
}

func looksLikeIPv4(name string) bool {
	parts := strings.Split(name, ".")
	for _, p := range parts {
		if p == "" || strings.Trim(p, "0123456789") != "" {
			return false
		}
	}
	return len(parts) == 4
}

// mayCreateAgain reports whether the owner's CreateBucket succeeds on an existing bucket, as it does in us-east-1. The request must
// not ask for settings that the bucket lacks. MinIO's clients are excluded: they assume that success means a new bucket.
func mayCreateAgain(q *request, s *bucketSettings) bool {
	old := &q.bucket.settings
	addsSettings := s.Tags != nil || s.Lock != nil && old.Lock == nil || s.Ownership() != "" && s.Ownership() != old.Ownership()
	return !addsSettings && q.opts.regionOf(s) == usEast1 && q.opts.regionOf(old) == usEast1 && !strings.HasPrefix(q.r.UserAgent(), "MinIO (")
}

// createExistingBucket answers a CreateBucket with the settings s for q.bucket, and changes nothing.
//
// A user whose own policies reach the bucket is like an IAM user of the owner's account, and gets the answer that AWS
// and MinIO give to those. rclone creates the bucket before an upload, and gives up on BucketAlreadyExists.
func createExistingBucket(q *request, s *bucketSettings, withACL bool) error {
	owner := q.bucketOwner(q.bucket) == q.user.Account()
	switch {
	case !owner && q.user.May(&iam.Request{Action: "s3:ListBucket", Resource: q.bucketName, Context: q.conditionKeys()}, nil, false) != nil:
		return apiErrorf("BucketAlreadyExists", "The requested bucket name is not available.")
	case !owner || !mayCreateAgain(q, s):
		return apiErrorf("BucketAlreadyOwnedByYou", "Your previous request to create the named bucket succeeded and you already own it.")
	case withACL || q.bucket.settings.ACL() != nil:
		return apiErrorf("BucketAlreadyExists", "You have made this bucket already, with another access control list.")
	}
	q.w.Header().Set("Location", "/"+q.bucketName)
	return q.replyEmpty(http.StatusOK)
}

func (q *request) createBucket() error {
	if err := checkBucketName(q.bucketName); err != nil {
		return err
	}
	s, err := readCreateBucketBody(q)
	if err != nil {
		return err
	}
	switch lock := q.r.Header.Get("X-Amz-Bucket-Object-Lock-Enabled"); strings.ToLower(lock) {
	case "", "false":
	case "true":
		s.Versioning, s.Lock = "Enabled", &lockRule{}
	default:
		return apiErrorf("InvalidArgument", "x-amz-bucket-object-lock-enabled is %q: give true or false", lock)
	}
	grants, err := q.parseACLHeaders(q.user.Account(), q.user.Account())
	if err == nil && grants != nil && q.user.LimitedKey() { // the owner may, but the key's own policy must allow it, too
		err = q.authorizeWith("s3:PutBucketAcl", "", nil, true)
	}
	if err != nil {
		return err
	}
	s.Owner, s.Grants, s.Created = q.user.Account(), grants, q.opts.Clock.Now().UTC()
	if err := s.initOwnership(q.r.Header); err != nil {
		return err
	}
	done, err := q.locks.LockContext(q.ctx, "bucket/"+q.bucketName) // a volume is made in several steps
	if err != nil {
		return err
	}
	defer done()
	if b, err := q.openBucket(q.ctx, q.bucketName); err == nil {
		q.bucket = b
		return createExistingBucket(q, &s, grants != nil)
	} else if toAPIError(err).Code != "NoSuchBucket" {
		return err
	}
	if made, err := createBucketVolume(q, s); made || err != nil {
		return err
	}
	fs, _, err := q.opts.Volumes.Volume("")
	if err != nil {
		return err
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the settings of a bucket")
	}
	path := "/" + q.bucketName
	attrs, err := fs.Batch(q.ctx, q.serverCred, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: path, Mode: q.opts.Access.DirMode(), IfAbsent: true},
		{Kind: vfs.OpSetattr, Path: path, Set: vfs.OwnedBy(q.cred)},
		{Kind: vfs.OpXattr, Path: path, To: vfs.BucketXattr, Data: text},
	})
	if errors.Is(err, fsapi.Precondition) {
		return apiErrorf("BucketAlreadyExists", "The requested bucket name is not available.")
	}
	if err != nil {
		return err
	}
	if err := vfs.SyncDir(q.ctx, fs, fsapi.Root, attrs[0].Ino); err != nil {
		return err
	}
	q.w.Header().Set("Location", "/"+q.bucketName)
	return q.replyEmpty(200)
}

// bucketOwner returns the account displayed as the owner: the creator, or else the user with the directory's uid.
// access.Bucket.OwnedBy decides who has the owner's permissions.
func (q *request) bucketOwner(b *bucket) string {
	if b.settings.Owner != "" {
		return b.settings.Owner
	}
	return q.opts.Users.AccountOfUid(b.root.Uid)
}

func (q *request) headBucket() error {
	q.w.Header().Set("X-Amz-Bucket-Region", q.opts.regionOf(&q.bucket.settings))
	return q.replyEmpty(200)
}

func (q *request) deleteBucket() error {
	if q.bucket.path == "" && (!q.bucket.settings.OwnVolume || q.opts.BucketVolumes == nil) {
		return apiErrorf("AccessDenied", "The bucket %s is a volume: strake volume remove removes it", q.bucket.name)
	}
	q.cred = q.serverCred // keys that the user cannot list also block the deletion
	w := q.newKeyIterator(keyspace.ListOptions{Versions: true})
	defer w.Close()
	if _, ok, err := w.Next(); err != nil || ok {
		if err == nil {
			err = apiErrorf("BucketNotEmpty", "The bucket you tried to delete is not empty")
		}
		return err
	}
	if err := q.keys().RemoveLeftovers(q.ctx); err != nil {
		return err
	}
	if q.bucket.path == "" {
		return deleteBucketVolume(q)
	}
	if err := q.bucket.fs.Rmdir(q.ctx, q.serverCred, fsapi.RootIno, q.bucket.name); err != nil {
		if errors.Is(err, fsapi.NotEmpty) {
			return apiErrorf("BucketNotEmpty", "The bucket you tried to delete has files that are not objects, such as symbolic links")
		}
		return err
	}
	if err := vfs.SyncDir(q.ctx, q.bucket.fs, fsapi.Root, fsapi.RootIno); err != nil {
		return err
	}
	return q.replyEmpty(204)
}

// listBuckets implements ListBuckets. It lists the buckets that the user owns, may list or has a shared folder in.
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
	}{Owner: ownerOf(q.user.Account()), Prefix: q.query.Get("prefix")}
	if q.user.Name == "" {
		return q.replyXML(http.StatusOK, out) // anonymous users own no buckets
	}
	if err := q.authorize("s3:ListAllMyBuckets", ""); err != nil {
		return err
	}
	limit := maxBuckets
	if text := q.query.Get("max-buckets"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxBuckets {
			return apiErrorf("InvalidArgument", "max-buckets must be an integer between 1 and %d", maxBuckets)
		}
		limit = n
	}
	names, remote, err := q.bucketNames()
	if err != nil {
		return err
	}
	for _, name := range names {
		if name <= q.query.Get("continuation-token") || !strings.HasPrefix(name, out.Prefix) {
			continue
		}
		b, err := q.bucketForListing(name, remote)
		if err != nil {
			if toAPIError(err).Code == "NoSuchBucket" {
				continue // removed meanwhile
			}
			return err
		}
		user, err := b.authorizer.Locate(q.user)
		if err != nil {
			return err
		}
		if !b.authorizer.OwnedBy(user) &&
			user.May(&iam.Request{Action: "s3:ListBucket", Resource: name, Context: q.conditionKeys()}, nil, false) != nil &&
			len(b.authorizer.NavigablePrefixes(q.user, "", q.conditionKeys())) == 0 {
			continue
		}
		if region := q.query.Get("bucket-region"); region != "" && region != q.opts.regionOf(&b.settings) {
			continue
		}
		if n := len(out.Buckets.Bucket); n == limit {
			out.ContinuationToken = out.Buckets.Bucket[n-1].Name
			break
		}
		created := b.settings.Created
		if created.IsZero() {
			created = b.root.Btime
		}
		out.Buckets.Bucket = append(out.Buckets.Bucket, entry{name, xmlTime(created)})
	}
	return q.replyXML(http.StatusOK, out)
}

// maxBuckets is the largest page of ListBuckets, as at AWS.
const maxBuckets = 10_000

// bucketNames returns the sorted names of all buckets: the top directories of the default volume, and the other
// volumes. remote describes those in other metadata groups.
func (q *request) bucketNames() (names []string, remote map[string]*RemoteBucket, err error) {
	fs, _, err := q.opts.Volumes.Volume("")
	if err != nil {
		return nil, nil, err
	}
	h, err := fs.OpenDir(q.ctx, q.serverCred, fsapi.RootIno)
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
	names = append(names, q.opts.VolumeNames()...)
	remote = q.remoteBuckets(names)
	names = slices.AppendSeq(names, maps.Keys(remote))
	slices.Sort(names)
	return slices.Compact(names), remote, err
}
