package s3

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/test/harness"
)

// want is a listing as it is defined: over all keys, sorted.
func want(keys map[string]string, prefix, delimiter string) (contents, prefixes []string) {
	for _, k := range slices.Sorted(maps.Keys(keys)) {
		rest, ok := strings.CutPrefix(k, prefix)
		if !ok {
			continue
		}
		if i := strings.Index(rest, delimiter); delimiter != "" && i >= 0 {
			p := prefix + rest[:i+len(delimiter)]
			if !slices.Contains(prefixes, p) {
				prefixes = append(prefixes, p)
			}
			continue
		}
		contents = append(contents, k)
	}
	return contents, prefixes
}

// pages lists with pages of some size.
func (r *rig) pages(prefix, delimiter string, size int32) (contents, prefixes []string) {
	r.t.Helper()
	in := &s3.ListObjectsV2Input{Bucket: aws.String("box"), Prefix: &prefix, Delimiter: &delimiter, MaxKeys: &size}
	for {
		out, err := r.ListObjectsV2(r.t.Context(), in)
		must(r.t, err)
		for _, c := range out.Contents {
			contents = append(contents, *c.Key)
		}
		for _, p := range out.CommonPrefixes {
			prefixes = append(prefixes, *p.Prefix)
		}
		if !*out.IsTruncated {
			return contents, prefixes
		}
		if int32(len(out.Contents)+len(out.CommonPrefixes)) != size {
			r.t.Fatalf("a page of %d has %d keys and %d prefixes, and says that more follows", size, len(out.Contents), len(out.CommonPrefixes))
		}
		in.ContinuationToken = out.NextContinuationToken
	}
}

// Keys that no file system holds come back as they were, in their order, whatever was put and
// deleted before.
func TestKeys(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	rnd := rand.New(rand.NewPCG(7, 7))
	parts := []string{"a", "b", "a-b", "a.b", "", ".", "..", "a b", "é", ".s3~self", ".s3~0", ".strake", strings.Repeat("x", 300), "a&<>\"'+%20"}
	keys := map[string]string{}
	for i := range 400 {
		key := parts[rnd.IntN(len(parts))]
		for range rnd.IntN(4) {
			key += "/" + parts[rnd.IntN(len(parts))]
		}
		if key == "" || len(key) > keyspace.MaxKeyBytes || strings.HasPrefix(key, "/") && rnd.IntN(2) == 0 {
			continue
		}
		if rnd.IntN(3) == 0 {
			_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("box"), Key: &key})
			must(t, err)
			delete(keys, key)
		} else {
			body := fmt.Sprint("content ", i)
			if strings.HasSuffix(key, "/") && rnd.IntN(2) == 0 {
				body = ""
			}
			r.put(key, body)
			keys[key] = body
		}
		if i%20 != 19 {
			continue
		}
		for _, prefix := range []string{"", "a", "a/", "a/.", "a/b/", "a//a", "a-", "x", "zz"} {
			for _, delimiter := range []string{"", "/", "b", "/a"} {
				contents, prefixes := want(keys, prefix, delimiter)
				gotContents, gotPrefixes := r.pages(prefix, delimiter, int32(1+rnd.IntN(12)))
				if diff := cmp.Diff(contents, gotContents) + cmp.Diff(prefixes, gotPrefixes); diff != "" {
					t.Fatalf("prefix %q, delimiter %q after %d steps (-want +got):\n%s", prefix, delimiter, i+1, diff)
				}
			}
		}
	}
	for key, body := range keys {
		if got := r.get(key); got != body {
			t.Errorf("%q has %q, want %q", key, got, body)
		}
	}
	for key := range keys {
		_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("box"), Key: &key})
		must(t, err)
	}
	_, err := r.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: aws.String("box")})
	must(t, err)
}

// versionsModel is what a bucket with versions should hold: of each key the newest last.
type versionsModel map[string][]oldOne

type oldOne struct {
	id, body string
	marker   bool
}

func TestVersions(t *testing.T) {
	r := newUnversionedRig(t).rig
	m := versionsModel{}
	rnd := rand.New(rand.NewPCG(3, 4))
	state := func(s types.BucketVersioningStatus) {
		_, err := r.PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
			Bucket: aws.String("box"), VersioningConfiguration: &types.VersioningConfiguration{Status: s},
		})
		must(t, err)
	}
	keys := []string{"a", "a/b", "a/b/c", "d", "e//f"}
	enabled := false
	add := func(key string, k oldOne) {
		if k.id == "null" || !enabled {
			m[key] = slices.DeleteFunc(m[key], func(o oldOne) bool { return o.id == "null" })
		}
		m[key] = append(m[key], k)
	}
	for i := range 500 {
		key := keys[rnd.IntN(len(keys))]
		switch n := rnd.IntN(10); {
		case i == 20 || i > 20 && i%90 == 0:
			enabled = true
			state(types.BucketVersioningStatusEnabled)
		case i > 20 && i%90 == 60:
			enabled = false
			state(types.BucketVersioningStatusSuspended)
		case n < 5:
			body := fmt.Sprint("content ", i)
			out := r.put(key, body)
			id := "null"
			if enabled {
				id = aws.ToString(out.VersionId)
			}
			add(key, oldOne{id: id, body: body})
		case n < 7 && i > 20:
			out, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("box"), Key: &key})
			must(t, err)
			add(key, oldOne{id: aws.ToString(out.VersionId), marker: true})
		case i > 20 && len(m[key]) > 0:
			j := rnd.IntN(len(m[key]))
			_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("box"), Key: &key, VersionId: &m[key][j].id})
			must(t, err)
			m[key] = slices.Delete(m[key], j, j+1)
		}
		if i%10 == 9 {
			m.compare(r, i, int32(1+rnd.IntN(9)))
		}
	}
}

// compare lists the versions, and reads the present ones.
func (m versionsModel) compare(r *rig, step int, size int32) {
	r.t.Helper()
	var want, got []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		for i, k := range slices.Backward(m[key]) {
			want = append(want, fmt.Sprint(key, " ", k.id, " ", k.marker, " ", i == len(m[key])-1))
		}
	}
	in := &s3.ListObjectVersionsInput{Bucket: aws.String("box"), MaxKeys: &size}
	for {
		out, err := r.ListObjectVersions(r.t.Context(), in)
		must(r.t, err)
		var page []string
		for _, v := range out.Versions {
			page = append(page, fmt.Sprint(*v.Key, " ", *v.VersionId, " ", false, " ", *v.IsLatest))
		}
		for _, v := range out.DeleteMarkers {
			page = append(page, fmt.Sprint(*v.Key, " ", *v.VersionId, " ", true, " ", *v.IsLatest))
		}
		got = append(got, page...)
		if !*out.IsTruncated {
			break
		}
		if int32(len(page)) > size || len(page) == 0 {
			r.t.Fatalf("a page of %d has %d versions", size, len(page))
		}
		in.KeyMarker, in.VersionIdMarker = out.NextKeyMarker, out.NextVersionIdMarker
	}
	slices.Sort(want)
	slices.Sort(got)
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Fatalf("versions after step %d (-want +got):\n%s", step, diff)
	}
	for key, list := range m {
		if len(list) == 0 || list[len(list)-1].marker {
			_, err := r.GetObject(r.t.Context(), &s3.GetObjectInput{Bucket: aws.String("box"), Key: &key})
			refused(r.t, err, "NoSuchKey")
			continue
		}
		if body := r.get(key); body != list[len(list)-1].body {
			r.t.Fatalf("%q has %q after step %d, want %q", key, body, step, list[len(list)-1].body)
		}
	}
}

// Keys that XML cannot write come as in URLs, where a client asks for it.
func TestUploadsEscaped(t *testing.T) {
	r := newRig(t)
	r.openBox()
	for _, key := range []string{"a b\x01", "d +/x"} {
		_, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: &key})
		must(t, err)
	}
	_, answer := r.do("GET", "/box?uploads&encoding-type=url&delimiter=/", "")
	for _, want := range []string{"<EncodingType>url</EncodingType>", "<Key>a%20b%01</Key>", "<Prefix>d%20%2B/</Prefix>"} {
		if !strings.Contains(answer, want) {
			t.Errorf("no %s in %s", want, answer)
		}
	}
}
