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

// quota returns the quota of a MinIO bucket in bytes, or 0 if it has none. For other servers it returns
// errNoAdminAPI.
func (s *sourceBucket) quota(ctx context.Context) (int64, error) {
	if amazonHost.MatchString(s.server.base.Host) { // where the path would name a stranger's bucket
		return 0, errNoAdminAPI
	}
	text, _, err := s.server.fetch(ctx, call{
		method: http.MethodGet, bucket: "minio", key: "admin/v3/get-bucket-quota", query: url.Values{"bucket": {s.name}},
	})
	var doc struct {
		Quota *int64
		Size  int64
	}
	switch r := responseOf(err); {
	case err == nil && json.Unmarshal(text, &doc) == nil && doc.Quota != nil:
		return cmp.Or(doc.Size, *doc.Quota), nil
	case r.inJSON && r.Code == "XMinioAdminNoSuchQuotaConfiguration":
		return 0, nil
	case r.inJSON && r.status != http.StatusNotImplemented, errors.Is(err, errConnection):
		return 0, err
	}
	return 0, errNoAdminAPI
}

// detectMinIO sets s.minio. It recognizes MinIO by its admin API or, if a proxy blocks that, by its bucket ACL,
// which has no owner. The Server header is useless for this, because proxies replace it.
func (s *sourceBucket) detectMinIO(ctx context.Context) error {
	_, err := s.quota(ctx)
	s.minio = !errors.Is(err, errNoAdminAPI)
	if transient(err) {
		return err
	} else if s.minio {
		return nil
	}
	text, err := readSetting(ctx, s.server, s.name, "acl")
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
	_, seen := r.noted.Load(hidesKeys)
	return seen
}

// shadowTracker watches a sorted stream of keys for folder objects "a/" beside an object "a". MinIO omits the
// keys below such a folder from its listings.
type shadowTracker struct {
	prefixes []string // the keys seen so far that are prefixes of the latest one
	folders  []string
}

func (s *shadowTracker) see(key string) {
	s.prefixes = slices.DeleteFunc(s.prefixes, func(p string) bool { return !strings.HasPrefix(key, p) })
	if name, folder := strings.CutSuffix(key, "/"); folder && slices.Contains(s.prefixes, name) {
		s.folders = append(s.folders, key)
	}
	s.prefixes = append(s.prefixes, key)
}

// listHidden returns listers for the keys below a shadowed folder "a/".
//
// MinIO stores the object "a" as the file a/xl.meta, and stops listing a directory when it meets that file. So
// the keys that sort before "xl.meta" are listed by prefixes that cannot match it, and the rest from a marker
// just after it. This works only if the folder object exists.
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
			if err != nil && responseOf(err).status != http.StatusBadRequest { // a prefix that no key can have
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
