package s3

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// maxImportState bounds the JSON of a s3import.State, in bytes.
const maxImportState = 4 << 10

// putImportState stores the posted s3import.State in the bucket's settings.
func putImportState(q *request) error {
	if err := authorizeImport(q); err != nil {
		return err
	}
	text, err := q.readBody(maxImportState)
	if err != nil {
		return err
	}
	var state s3import.State
	if err := json.Unmarshal(text, &state); err != nil {
		return apiErrorf("InvalidArgument", "The state of the import is not understood: %v", err)
	}
	return q.updateSettingsAndReply(http.StatusOK, func(s *bucketSettings) {
		if s.Import = state; state.Created.Year() > 1970 && state.Created.Before(s.Created) {
			s.Created = state.Created
		}
	})
}

// listImported replies with an s3import.Page. The versions of a key are never split across pages.
func listImported(q *request) error {
	if err := authorizeImport(q); err != nil {
		return err
	}
	page := s3import.Page{State: q.bucket.settings.Import, Encrypted: q.opts.IsEncrypted(q.bucket.volume)}
	var err error
	if q.query.Has("key") {
		_, err = appendImported(q, &page, q.query.Get("key"))
	} else {
		err = fillImported(q, &page)
	}
	if err != nil {
		return err
	}
	text, err := json.Marshal(page)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode a listing")
	}
	q.w.Header().Set("Content-Type", "application/json")
	return q.writeBytes(text)
}

func fillImported(q *request, page *s3import.Page) error {
	w := q.newKeyIterator(keyspace.ListOptions{After: q.query.Get("after"), Versions: true})
	defer w.Close()
	for count := 0; ; {
		e, ok, err := w.Next()
		if err != nil || !ok {
			return err
		}
		if page.More = count >= maxKeys; page.More {
			return nil
		}
		n, err := appendImported(q, page, e.Key)
		if err != nil {
			return err
		}
		count += n
	}
}

// appendImported adds a key to a page, if it has versions, and returns their number.
func appendImported(q *request, page *s3import.Page, key string) (int, error) {
	all, err := q.keys().Versions(q.ctx, key)
	if err != nil || len(all) == 0 {
		return 0, err
	}
	k := s3import.Key{Name: []byte(key), Versions: make([]s3import.Version, len(all))}
	for i, o := range all {
		if k.Versions[i], err = importedVersion(q, o); err != nil {
			return 0, err
		}
	}
	page.Keys = append(page.Keys, k)
	return len(all), nil
}

func importedVersion(q *request, o *keyspace.Object) (s3import.Version, error) {
	v := s3import.Version{
		ID: o.ID, Modified: o.Attr.Mtime.UTC(), Marker: o.Record.IsDeleteMarker, Folder: o.Record.IsFolder,
		Imported: importedFrom(o, q.query.Get("source")),
	}
	if v.Marker {
		return v, nil
	}
	v.Size, v.ETag, v.Tags, v.Retagged = o.Size(), o.ETag(), encodeTags(o.Record.Tags), retagged(o)
	if q.bucket.settings.Lock == nil || v.Folder {
		return v, nil
	}
	r, err := q.retentionOf(o)
	v.Lock = s3import.Lock{Mode: strings.ToUpper(string(r.Mode)), Until: r.Until, Hold: r.Hold}
	return v, err
}
