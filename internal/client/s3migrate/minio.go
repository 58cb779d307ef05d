package s3migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"
)

var errNoAdminAPI = errors.New("the source does not answer as MinIO's admin API does")

// quota returns the quota of a MinIO bucket in bytes; 0: none. errNoAdminAPI.
func (s *sourceBucket) quota(ctx context.Context) (int64, error) {
	if amazonHost.MatchString(s.from.base.Host) { // where the path would name a stranger's bucket
		return 0, errNoAdminAPI
	}
	text, _, err := s.from.fetch(ctx, call{method: http.MethodGet, bucket: "minio", key: "admin/v3/get-bucket-quota", query: url.Values{"bucket": {s.name}}})
	var doc struct {
		Quota *int64
		Size  int64
	}
	switch r := refusalOf(err); {
	case err == nil && json.Unmarshal(text, &doc) == nil && doc.Quota != nil:
		return cmp.Or(doc.Size, *doc.Quota), nil
	case r.inJSON && r.Code == "XMinioAdminNoSuchQuotaConfiguration":
		return 0, nil
	case r.inJSON && r.status != http.StatusNotImplemented, errors.Is(err, errConnection):
		return 0, err
	}
	return 0, errNoAdminAPI
}

// recognize finds out whether the server behaves as MinIO does: it has its admin API or, where a proxy blocks
// that, its access control list without an owner. The Server header is whatever the last proxy makes it.
func (s *sourceBucket) recognize(ctx context.Context) error {
	_, err := s.quota(ctx)
	s.minio = !errors.Is(err, errNoAdminAPI)
	if transient(err) {
		return err
	} else if s.minio {
		return nil
	}
	text, err := readSetting(ctx, s.from, s.name, "acl")
	if transient(err) {
		return err
	}
	var acl struct {
		Owner string   `xml:"Owner>ID"`
		Types []string `xml:"AccessControlList>Grant>Grantee>Type"`
	}
	s.minio = xml.Unmarshal(text, &acl) == nil && acl.Owner == "" && slices.Equal(acl.Types, []string{"CanonicalUser"})
	return nil
}

const hidesKeys = "MinIO hides a key a/b from its listings while there is a key a: such keys are neither copied nor verified"

// MayHideKeys reports whether the run has met a source that can serve keys which it does not list.
func (r *Run) MayHideKeys() bool {
	_, said := r.noted.Load(hidesKeys)
	return said
}

// shadows finds the folder objects "a/" beside an object "a", in keys that come in order.
type shadows struct {
	prefixes []string // the keys so far that begin the last one
	folders  []string
}

func (s *shadows) see(key string) {
	s.prefixes = slices.DeleteFunc(s.prefixes, func(p string) bool { return !strings.HasPrefix(key, p) })
	if name, folder := strings.CutSuffix(key, "/"); folder && slices.Contains(s.prefixes, name) {
		s.folders = append(s.folders, key)
	}
	s.prefixes = append(s.prefixes, key)
}

// listHidden returns listers for the keys below a folder of shadows. MinIO stops at the file that describes
// the object "a", unless a prefix or a marker leaves that file out. Without the folder object it lists nothing.
func (s *sourceBucket) listHidden(folder string, pageSize int) (listers []*sourceLister) {
	const file = "xl.meta"
	addAll := func(prefix string, end byte) {
		for c := byte(' '); c < end; c++ {
			if name := prefix + string(c); !slices.Contains([]string{"/", ".", "./", ".."}, name) { // which MinIO refuses
				listers = append(listers, s.list(folder+name, pageSize))
			}
		}
	}
	addAll(".", utf8.RuneSelf)
	for i := range file {
		addAll(file[:i], file[i])
	}
	rest, marker := s.list(folder, pageSize), "start-after"
	if s.versioned {
		marker = "key-marker"
	}
	rest.query.Set(marker, folder+file+" ")
	return append(listers, rest)
}

// eachHiddenKey calls fn for the hidden keys that can be listed.
func (b *bucketCopy) eachHiddenKey(ctx context.Context, fn func(*keyCopy)) error {
	for i := 0; b.from.minio && i < len(b.shadows.folders); i++ {
		for _, l := range b.from.listHidden(b.shadows.folders[i], b.run.o.PageSize) {
			err := b.eachLateKey(ctx, l, fn)
			if err != nil && refusalOf(err).status != http.StatusBadRequest { // a prefix that no key can have
				return err
			}
		}
	}
	return nil
}

func (b *bucketCopy) eachLateKey(ctx context.Context, l *sourceLister, fn func(*keyCopy)) error {
	for {
		var h history
		err := b.run.retry(ctx, func() (err error) { h, err = l.next(ctx); return err })
		if err != nil || h.key == "" {
			return err
		}
		b.shadows.see(h.key)
		if err := b.lateKey(ctx, h, fn); err != nil {
			return err
		}
	}
}
