package webdav

import (
	"bufio"
	"crypto/md5" // what clients compare, not a signature
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// sumsXattr is the extended attribute that stores a file's checksums. The package comment gives its format.
const sumsXattr = deadPrefix + "checksums"

// maxChecksumSize is the size in bytes of the largest file that a PROPFIND reads to compute its checksums. The
// client waits during that read.
const maxChecksumSize = 1 << 30

// digest computes the two checksums that ownCloud keeps. rclone sends the SHA-1 and compares the MD5.
type digest struct {
	sha1, md5 hash.Hash
	size      int64
	claimed   string // the client's OC-Checksum header, ALGORITHM:HEX
}

func newDigest(claimed string) *digest {
	return &digest{sha1: sha1.New(), md5: md5.New(), claimed: claimed}
}

// Write implements io.Writer.
func (d *digest) Write(p []byte) (int, error) {
	d.sha1.Write(p)
	d.md5.Write(p)
	d.size += int64(len(p))
	return len(p), nil
}

// verify compares the digest with the client's checksum. Like ownCloud, it ignores unknown algorithms.
func (d *digest) verify() error {
	kind, want, _ := strings.Cut(d.claimed, ":")
	h := map[string]hash.Hash{"SHA1": d.sha1, "MD5": d.md5}[strings.ToUpper(kind)]
	if h == nil {
		return nil
	}
	if got := hex.EncodeToString(h.Sum(nil)); !strings.EqualFold(got, want) {
		return fsapi.Errorf(fsapi.Invalid, "the body has the checksum %s:%s, and OC-Checksum is %s: send the file again", kind, got, d.claimed)
	}
	return nil
}

// record returns the value of sumsXattr without the leading content stamp.
func (d *digest) record() string {
	return fmt.Sprintf("%d SHA1:%x MD5:%x", d.size, d.sha1.Sum(nil), d.md5.Sum(nil))
}

// stamped returns the complete value of sumsXattr. a must describe the content that was digested.
func (d *digest) stamped(a *fsapi.Attr) []byte {
	return fmt.Appendf(nil, "%d %s", a.ContentStamp(), d.record())
}

// sumsOf extracts the checksums from a value of sumsXattr. It returns "" if the content has changed since.
func sumsOf(value []byte, a *fsapi.Attr) string {
	stamp, rest, _ := strings.Cut(string(value), " ")
	size, sums, _ := strings.Cut(rest, " ")
	if at, err := strconv.ParseInt(stamp, 10, 64); err != nil || !a.HasContent(at) || size != strconv.FormatInt(a.Size, 10) {
		return ""
	}
	return sums
}

func showSums(_ *request, x *writer, p *resource) (bool, error) {
	x.raw("<checksum>")
	x.text(p.sums)
	x.raw("</checksum>")
	return p.sums != "", nil
}

// findSums sets p.sums. A file written through another door has no stored checksums, so findSums reads it:
// without checksums, rclone treats files of equal size as identical. An unreadable file is listed without them.
func findSums(q *request, x *writer, p *resource) error {
	value, err := p.fs.Getxattr(q.ctx, cred, p.attr.Ino, sumsXattr)
	if errors.Is(err, fsapi.Stale) {
		return err
	}
	if err != nil && !errors.Is(err, fsapi.NoAttr) { // for example, the caller may not read the file
		return q.ctx.Err()
	}
	if p.sums = sumsOf(value, &p.attr); p.sums == "" {
		p.sums = sumsOf(q.d.sums.get(p), &p.attr)
	}
	if p.sums != "" || p.attr.Size > maxChecksumSize {
		return nil
	}
	if out, ok := x.w.(*bufio.Writer); ok && p.attr.Size > smallPut { // so that the client sees progress
		if err := errors.Join(out.Flush(), http.NewResponseController(q.w).Flush()); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return err
		}
	}
	if value, err = readSums(q, p); errors.Is(err, fsapi.Stale) {
		return err
	} else if err != nil {
		q.d.o.Log.Debug("webdav: a file is listed without checksums", "path", p.path, "err", err)
		return q.ctx.Err()
	}
	p.sums = sumsOf(value, &p.attr)
	saveSums(q, p, value)
	return nil
}

// readSums reads the file and returns a value for sumsXattr. It sets p.attr to the version that it read.
func readSums(q *request, p *resource) ([]byte, error) {
	f, a, err := httpdoor.OpenContent(q.ctx, p.fs, cred, p.attr.Ino, vfs.OpenRead|vfs.OpenNoAtime|vfs.OpenScan)
	if err != nil {
		return nil, err
	}
	defer release(f)
	d := newDigest("")
	if _, err := io.Copy(d, httpdoor.NewContent(q.ctx, f, min(a.Size, maxChecksumSize))); err != nil {
		return nil, err
	}
	p.attr = a
	return d.stamped(&a), nil
}

// saveSums stores checksums so that the next listing need not read the file. Setting the extended attribute
// changes the entity tag, which a lock holder relies on. The checksums are therefore cached in memory if the
// file is locked, and also if the attribute cannot be set.
func saveSums(q *request, p *resource, value []byte) {
	if p.sums == "" {
		return
	}
	if len(q.d.locks.covering(p.key())) > 0 || p.fs.Setxattr(q.ctx, cred, p.attr.Ino, sumsXattr, value, 0) != nil {
		q.d.sums.put(p, value)
		return
	}
	if now, err := p.fs.Getattr(q.ctx, p.attr.Ino); err == nil && vfs.SameContent(&now, &p.attr) {
		p.attr = now
	}
}

// sumCache has values of sumsXattr that could not be stored. The zero value is ready. Safe for concurrent use.
type sumCache struct {
	mu sync.Mutex
	m  map[fileID][]byte // guarded by mu
}

type fileID struct {
	volume string
	ino    fsapi.Ino
}

// maxCachedSums bounds a sumCache to about 6 MiB.
const maxCachedSums = 1 << 15

func (c *sumCache) get(p *resource) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m[fileID{p.volume, p.attr.Ino}]
}

func (c *sumCache) put(p *resource, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil {
		c.m = map[fileID][]byte{}
	}
	for id := range c.m { // evict at random: listings are cyclic, so the oldest entry is needed next
		if len(c.m) < maxCachedSums {
			break
		}
		delete(c.m, id)
	}
	c.m[fileID{p.volume, p.attr.Ino}] = value
}
