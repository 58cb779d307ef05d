package s3migrate

import (
	"context"
	"crypto/sha256"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// verify reads the versions of a plan that was applied from both sides, and reports each difference.
func (k *keyCopy) verify(ctx context.Context, p *plan) error {
	for _, pair := range p.kept { // update has compared their tags and locks
		if err := k.verifyContent(ctx, &pair.source); err != nil {
			return err
		}
	}
	if len(p.add) == 0 {
		return nil
	}
	stored, err := k.to.lookUp(ctx, k.key)
	if err != nil {
		return err
	}
	byID := map[string]s3import.Version{}
	for _, t := range stored {
		byID[t.ID] = t
	}
	for _, v := range p.add {
		if t, ok := byID[v.ID]; !ok || !sameVersion(&v.Version, &t) || t.Tags != v.Tags || !sameLock(t.Lock, v.Lock) {
			k.differ("version %s is missing in Strake, or has another date, ETag, tag or lock than at the source", v.ID)
		} else if err := k.verifyContent(ctx, &v); err != nil {
			return err
		}
	}
	return nil
}

func (k *keyCopy) differ(format string, args ...any) {
	k.incomplete.Store(true)
	k.report(Differs, k.key, format, args...)
}

func (k *keyCopy) verifyContent(ctx context.Context, v *version) error {
	if v.Marker {
		return nil
	}
	c := call{method: http.MethodGet, bucket: k.from.name, key: k.key, query: k.from.versionQuery(v.ID, "")}
	want, wantHeader, err := digestOf(ctx, k.from.server, c)
	if err != nil {
		return err
	}
	c.header = http.Header{s3import.UncachedHeader: {"1"}}
	got, header, err := digestOf(ctx, k.to.server, c)
	if err != nil {
		return err
	}
	equal := got == want
	if !equal {
		k.differ("version %s has other content in Strake than at the source", v.ID)
	}
	either := metadata(header)
	delete(either, "Content-Type") // Strake has a default
	maps.Copy(either, metadata(wantHeader))
	for _, name := range slices.Sorted(maps.Keys(either)) {
		if a, b := strings.Join(wantHeader[name], ","), strings.Join(header[name], ","); a != b {
			equal = false
			k.differ("version %s has %s %q at the source, and %q in Strake", v.ID, name, a, b)
		}
	}
	if equal {
		k.run.Verified.Add(1)
	}
	return nil
}

func digestOf(ctx context.Context, e *endpoint, c call) (string, http.Header, error) {
	resp, err := e.send(ctx, c)
	if err != nil {
		return "", nil, err
	}
	defer resp.Body.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, resp.Body)
	return string(sum.Sum(nil)), resp.Header, err
}
