package keyspace

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Prefixes of escaped names: see the package comment.
const (
	quotePrefix = vfs.S3Prefix + "q"
	hashPrefix  = vfs.S3Prefix + "l"
)

// MaxKeyBytes is the maximum length of a key in bytes.
const MaxKeyBytes = 1024

// fileName encodes a key component as a file name.
func fileName(part string) string {
	switch {
	case part == "":
		return vfs.EmptyName
	case part == ".":
		return vfs.S3Prefix + "1"
	case part == "..":
		return vfs.S3Prefix + "2"
	case len(part) > fsapi.MaxName, strings.Contains(part, "\x00"):
		return hashName(part)
	case part == ".strake" || strings.HasPrefix(part, vfs.S3Prefix):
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

// isHash reports whether name is hashed, so that its key component is in vfs.KeyXattr.
func isHash(name string) bool {
	return strings.HasPrefix(name, hashPrefix) && len(name) == len(hashPrefix)+40
}

// decodeName is the inverse of fileName. It reports false for hashed and internal names.
func decodeName(name string) (string, bool) {
	rest, reserved := strings.CutPrefix(name, vfs.S3Prefix)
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

// Location is the path of a key within its bucket.
type Location struct {
	Key  string
	Dirs []string // names from the bucket's directory down
	Base string
	// parts holds the unencoded key components.
	parts []string
}

// Locate encodes a key as a path, ignoring conflicts with other keys.
func Locate(key string) (Location, error) {
	if len(key) > MaxKeyBytes {
		return Location{}, errorf("KeyTooLongError", "Your key is too long: it has %d bytes, and the limit is %d", len(key), MaxKeyBytes)
	}
	parts := strings.Split(key, "/")
	names := make([]string, len(parts))
	for i, p := range parts {
		names[i] = fileName(p)
	}
	return Location{Key: key, Dirs: names[:len(names)-1], Base: names[len(names)-1], parts: parts}, nil
}

// dirPath returns the path in the volume of the key's parent directory.
func (b *Bucket) dirPath(p *Location) string {
	if len(p.Dirs) == 0 {
		return b.Path
	}
	return b.Path + "/" + strings.Join(p.Dirs, "/")
}

func (b *Bucket) filePath(p *Location) string { return b.dirPath(p) + "/" + p.Base }

// historyPath returns the path of the directory with the key's noncurrent versions.
func (b *Bucket) historyPath(p *Location) string {
	return b.dirPath(p) + "/" + vfs.VersionsName + "/" + p.Base
}

// IsFolder reports whether the key ends in a slash, so that an empty object is stored as a directory.
func (l *Location) IsFolder() bool { return l.Base == vfs.EmptyName && len(l.Dirs) > 0 }

// KeyOf decodes a path into a key, or returns "" if it is not a key. It looks up only hashed names, because the files
// of a removed key may be gone.
func (b *Bucket) KeyOf(ctx context.Context, names []string) (string, error) {
	if names[len(names)-1] == vfs.SelfName {
		names = names[:len(names)-1]
	}
	parts := make([]string, len(names))
	for i, name := range names {
		part, ok := decodeName(name)
		if isHash(name) {
			a, err := vfs.Walk(ctx, b.FS, b.ServerCred, b.Path+"/"+strings.Join(names[:i+1], "/"), false)
			if err != nil {
				return "", err
			}
			v, err := b.FS.Getxattr(ctx, b.ServerCred, a.Ino, vfs.KeyXattr)
			if err != nil {
				return "", err
			}
			part, ok = string(v), true
		}
		if !ok {
			return "", nil
		}
		parts[i] = part
	}
	return strings.Join(parts, "/"), nil
}
