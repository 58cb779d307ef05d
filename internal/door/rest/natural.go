package rest

import (
	"bytes"
	"context"
	"encoding/base64"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/vfs"
)

// maxNaturalEntries limits a directory that is listed in natural order (img2 before img10), because each page reads all
// its entries.
const maxNaturalEntries = 200_000

// naturalToken is the prefix of continuation tokens in natural order. The rest is the last entry's sort key in base64.
const naturalToken = "n"

// naturalPage returns the first limit entries after a token, directories first, and buffers at most twice as many. ok
// is false if the directory is too large, or was for the first page.
func naturalPage(ctx context.Context, dh vfs.Dir, token string, limit int) (p dirPage, ok bool, err error) {
	text, natural := strings.CutPrefix(token, naturalToken)
	if token != "" && !natural {
		return p, false, nil
	}
	after, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return p, false, badToken(token)
	}
	maxEntries := maxNaturalEntries
	if natural { // a listing that has begun survives some growth
		maxEntries *= 2
	}
	first, key := lowestEntries{limit: limit}, []byte(nil)
	err = dh.ReadNames(vfs.WithNamesWanted(ctx, maxEntries), "", "", func(e fsapi.Dirent, _ []byte) bool {
		if key = append(key[:0], 1); e.Type == fsapi.TypeDirectory {
			key[0] = 0
		}
		if key = namekey.AppendNatural(key, e.Name); bytes.Compare(key, after) > 0 {
			first.add(key, &e)
		}
		p.total++
		return p.total <= maxEntries && ctx.Err() == nil
	})
	if err == nil {
		err = vfs.Interrupted(ctx)
	}
	if err != nil || p.total > maxEntries {
		return dirPage{}, false, err
	}
	first.trim()
	for _, e := range first.list {
		p.entries = append(p.entries, e.entry)
	}
	p.order = api.OrderNatural
	if first.bound != nil {
		p.next = naturalToken + base64.RawURLEncoding.EncodeToString(first.bound)
	}
	return p, true, nil
}

// lowestEntries selects the entries with the lowest keys.
type lowestEntries struct {
	limit int
	list  []*keyedEntry
	bound []byte // the highest key that can be among them; nil until one was left out
}

type keyedEntry struct {
	key   []byte
	entry fsapi.Dirent
}

func (le *lowestEntries) add(key []byte, e *fsapi.Dirent) {
	if le.bound != nil && bytes.Compare(key, le.bound) > 0 {
		return
	}
	if le.list = append(le.list, &keyedEntry{bytes.Clone(key), *e}); len(le.list) > 2*le.limit {
		le.trim()
	}
}

func (le *lowestEntries) trim() {
	slices.SortFunc(le.list, func(a, b *keyedEntry) int { return bytes.Compare(a.key, b.key) })
	if len(le.list) > le.limit {
		le.list, le.bound = le.list[:le.limit], le.list[le.limit-1].key
	}
}
