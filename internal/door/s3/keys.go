package s3

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Reserved file names: see the package comment.
const (
	reservedPrefix = vfs.S3Prefix
	selfName       = vfs.SelfName
	versionsName   = vfs.VersionsName
	uploadsName    = vfs.UploadsName
	tmpPrefix      = vfs.S3TempPrefix
	emptyName      = reservedPrefix + "0"
	quotePrefix    = reservedPrefix + "q"
	hashPrefix     = reservedPrefix + "l"
)

// nameXattr holds the key component of a file with a hashed name.
const nameXattr = vfs.KeyXattr

// maxKey is the maximum length of a key in bytes.
const maxKey = 1024

// fileName encodes a key component as a file name.
func fileName(part string) string {
	switch {
	case part == "":
		return emptyName
	case part == ".":
		return reservedPrefix + "1"
	case part == "..":
		return reservedPrefix + "2"
	case len(part)+len(quotePrefix) > fsapi.MaxName && len(part) > fsapi.MaxName, strings.Contains(part, "\x00"):
		return hashName(part)
	case part == ".strake" || strings.HasPrefix(part, reservedPrefix):
		if len(part)+len(quotePrefix) > fsapi.MaxName {
			return hashName(part)
		}
		return quotePrefix + part
	}
	return part
}

func hashName(part string) string {
	h := sha256.Sum256([]byte(part))
	return hashPrefix + hex.EncodeToString(h[:20])
}

// isHash reports whether name is hashed, so that its key component is in nameXattr.
func isHash(name string) bool {
	return strings.HasPrefix(name, hashPrefix) && len(name) == len(hashPrefix)+40
}

// decodeName is the inverse of fileName. It reports false for hashed and internal names.
func decodeName(name string) (string, bool) {
	rest, reserved := strings.CutPrefix(name, reservedPrefix)
	switch {
	case !reserved:
		return name, true
	case rest == "0":
		return "", true
	case rest == "1":
		return ".", true
	case rest == "2":
		return "..", true
	case strings.HasPrefix(rest, "q"):
		return rest[1:], true
	}
	return "", false
}

// keyLocation is the path of a key within its bucket.
type keyLocation struct {
	key  string
	dirs []string // names from the bucket's directory down
	name string
	// parts holds the unencoded key components.
	parts []string
}

// locateKey encodes a key as a path, ignoring conflicts with other keys.
func locateKey(key string) (keyLocation, error) {
	if len(key) > maxKey {
		return keyLocation{}, apiErrorf("KeyTooLongError", "Your key is too long: it has %d bytes, and the limit is %d", len(key), maxKey)
	}
	parts := strings.Split(key, "/")
	names := make([]string, len(parts))
	for i, p := range parts {
		names[i] = fileName(p)
	}
	return keyLocation{key: key, dirs: names[:len(names)-1], name: names[len(names)-1], parts: parts}, nil
}

// dirPath is the path of the directory from the volume's root.
func (b *bucket) dirPath(p *keyLocation) string {
	if len(p.dirs) == 0 {
		return b.path
	}
	return b.path + "/" + strings.Join(p.dirs, "/")
}

// filePath is the path of the place from the volume's root.
func (b *bucket) filePath(p *keyLocation) string { return b.dirPath(p) + "/" + p.name }

// historyPath is the path of the directory that keeps other versions of a key.
func (b *bucket) historyPath(p *keyLocation) string {
	return b.dirPath(p) + "/" + versionsName + "/" + p.name
}

// isFolder reports whether the key ends in a slash, so that an empty object is stored as a directory.
func (p *keyLocation) isFolder() bool { return p.name == emptyName && len(p.dirs) > 0 }
