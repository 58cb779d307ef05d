package webdav

import (
	"bufio"
	"crypto/md5"  //nolint:gosec // what clients compare, not a signature
	"crypto/sha1" //nolint:gosec // as above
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

// sumsXattr has the checksums of a file: see the package comment.
const sumsXattr = deadPrefix + "checksums"

// maxSummed is the largest file that a PROPFIND reads for its checksums, in bytes. Its client waits meanwhile.
const maxSummed = 1 << 30

// digest computes the two checksums that ownCloud keeps. rclone sends the SHA-1 and compares the MD5.
type digest struct {
	sha1, md5 hash.Hash
	size      int64
	claimed   string // by the client, as KIND:HEX
}

func newDigest(claimed string) *digest {
	return &digest{sha1: sha1.New(), md5: md5.New(), claimed: claimed} //nolint:gosec // see the imports
}

// Write implements io.Writer.
func (d *digest) Write(p []byte) (int, error) {
	d.sha1.Write(p)
	d.md5.Write(p)
	d.size += int64(len(p))
	return len(p), nil
}

// verify compares with what the client claimed. Like ownCloud, it passes over kinds that it does not have.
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

// record is the value of sumsXattr without the stamp.
func (d *digest) record() string {
	return fmt.Sprintf("%d SHA1:%x MD5:%x", d.size, d.sha1.Sum(nil), d.md5.Sum(nil))
}

// stamped is the value of sumsXattr for a file that has the digested content.
func (d *digest) stamped(a *fsapi.Attr) []byte {
	return fmt.Appendf(nil, "%d %s", a.ContentStamp(), d.record())
}

// sumsOf are the checksums in a value of sumsXattr; "" unless they are of the file's present content.
func sumsOf(value []byte, a *fsapi.Attr) string {
	stamp, rest, _ := strings.Cut(string(value), " ")
	size, sums, _ := strings.Cut(rest, " ")
	if at, err := strconv.ParseInt(stamp, 10, 64); err != nil || !a.HasContent(at) || size != strconv.FormatInt(a.Size, 10) {
		return ""
	}
	return sums
}

func showSums(_ *request, x *writer, p *place) (bool, error) {
	x.raw("<checksum>")
	x.text(p.sums)
	x.raw("</checksum>")
	return p.sums != "", nil
}

// findSums sets p.sums. Where another door wrote the file it must be read: without checksums, rclone takes
// files of equal size for equal. A file that cannot be read has none, and is still listed.
func findSums(q *request, x *writer, p *place) error {
	value, err := p.fs.Getxattr(q.ctx, cred, p.attr.Ino, sumsXattr)
	if errors.Is(err, fsapi.Stale) {
		return err
	}
	if err != nil && !errors.Is(err, fsapi.NoAttr) { // also for who may not read the file
		return q.ctx.Err()
	}
	if p.sums = sumsOf(value, &p.attr); p.sums == "" {
		p.sums = sumsOf(q.d.sums.get(p), &p.attr)
	}
	if p.sums != "" || p.attr.Size > maxSummed {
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
	keepSums(q, p, value)
	return nil
}

// readSums reads a file, and returns a value of sumsXattr. It brings p.attr up to date.
func readSums(q *request, p *place) ([]byte, error) {
	f, a, err := httpdoor.OpenContent(q.ctx, p.fs, cred, p.attr.Ino, vfs.OpenRead|vfs.OpenNoAtime|vfs.OpenScan)
	if err != nil {
		return nil, err
	}
	defer release(f)
	d := newDigest("")
	if _, err := io.Copy(d, httpdoor.NewContent(q.ctx, f, min(a.Size, maxSummed))); err != nil {
		return nil, err
	}
	p.attr = a
	return d.stamped(&a), nil
}

// keepSums saves the next listing from reading the file. To set the attribute changes the file's entity tag,
// which a client that has locked the file relies on. Then, or if the caller may not, memory must do.
func keepSums(q *request, p *place, value []byte) {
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

func (c *sumCache) get(p *place) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m[fileID{p.volume, p.attr.Ino}]
}

func (c *sumCache) put(p *place, value []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.m == nil {
		c.m = map[fileID][]byte{}
	}
	for id := range c.m { // any will do: listings go round, so the oldest would be wanted next
		if len(c.m) < maxCachedSums {
			break
		}
		delete(c.m, id)
	}
	c.m[fileID{p.volume, p.attr.Ino}] = value
}
