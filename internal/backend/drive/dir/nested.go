package dir

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"strings"
	"sync"
)

// Additional metadata groups keep their own drives inside a drive's Private directory. The outer drive and the
// nested ones share one quota.

// quotaUsers holds, by path, every drive with a quota that this process has opened. Closed drives are kept,
// because their blobs still take space.
var quotaUsers struct {
	sync.Mutex
	byPath map[string]*Drive // replaced, never changed in place
}

// outermost returns the path of the enclosing drive, or at itself if the drive is not nested.
func outermost(at string) string {
	root, _, _ := strings.Cut(at, "/"+privateDir+"/")
	return root
}

// shareQuota makes the blobs of d count for the drives that share its quota.
func shareQuota(d *Drive) {
	quotaUsers.Lock()
	defer quotaUsers.Unlock()
	all := map[string]*Drive{}
	maps.Copy(all, quotaUsers.byPath)
	all[path.Clean(d.opts.Path)] = d
	quotaUsers.byPath = all
}

// usedByOthers returns the bytes of the other drives that share the quota of d.
func usedByOthers(d *Drive) (sum int64) {
	quotaUsers.Lock()
	all, own := quotaUsers.byPath, path.Clean(d.opts.Path)
	quotaUsers.Unlock()
	for at, other := range all {
		if at == own || outermost(at) != outermost(own) {
			continue
		}
		if _, err := d.fs.Stat(at); !errors.Is(err, fs.ErrNotExist) { // its group may have been removed
			n, _ := other.used.Bytes()
			sum += n
		}
	}
	return sum
}
