package s3

import (
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/internal/vfs"
)

// These tests store what other object stores allow: their large metadata and their keys.

func (r *rig) putInParts(key, body string, meta map[string]string) *string {
	r.t.Helper()
	u, err := r.CreateMultipartUpload(r.t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: &key, Metadata: meta})
	must(r.t, err)
	p, err := r.UploadPart(r.t.Context(), &s3.UploadPartInput{Bucket: box(), Key: &key, UploadId: u.UploadId, PartNumber: aws.Int32(1), Body: strings.NewReader(body)})
	must(r.t, err)
	out, err := r.CompleteMultipartUpload(r.t.Context(), &s3.CompleteMultipartUploadInput{
		Bucket: box(), Key: &key, UploadId: u.UploadId, MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: aws.Int32(1), ETag: p.ETag}}},
	})
	must(r.t, err)
	return out.VersionId
}

func TestLargeMetadata(t *testing.T) {
	many := map[string]string{}
	for i := range 500 {
		many[fmt.Sprint("k", i)] = `<a href="b">`
	}
	for _, meta := range []map[string]string{{"a": strings.Repeat("x", 3000)}, {"a": strings.Repeat("x", 32<<10-1)}, many} {
		m := newMigration(t)
		m.from.versioning("Enabled")
		_, err := m.from.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("put"), Metadata: meta, Body: strings.NewReader("x")})
		must(t, err)
		m.from.putInParts("parts", "x", meta)
		_, err = m.from.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("copy"), CopySource: aws.String("box/put")})
		must(t, err)
		m.from.setTag("copy", "v")
		m.run(s3migrate.Options{Verify: true}, 0)
		for _, key := range []string{"put", "parts", "copy"} {
			h, err := m.to.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: &key})
			if must(t, err); !maps.Equal(h.Metadata, meta) {
				t.Errorf("%s has other metadata", key)
			}
		}
	}
	r := newRig(t)
	for _, value := range []string{strings.Repeat("x", 32<<10), strings.Repeat("<", 10<<10)} {
		_, err := r.CreateMultipartUpload(t.Context(), &s3.CreateMultipartUploadInput{Bucket: box(), Key: aws.String("k"), Metadata: map[string]string{"a": value}})
		refused(t, err, "MetadataTooLarge")
	}
}

// allVersions reads every version of box, one to a page. Each key has its newest last; "-" is a delete marker.
func (r *rig) allVersions() map[string][]string {
	r.t.Helper()
	all, last := map[string][]string{}, ""
	add := func(encoded string, read func(key string) string) {
		key, err := url.QueryUnescape(encoded)
		if must(r.t, err); key < last {
			r.t.Fatalf("%q is listed after %q", key, last)
		}
		all[key], last = slices.Insert(all[key], 0, read(key)), key
	}
	in := &s3.ListObjectVersionsInput{Bucket: box(), MaxKeys: aws.Int32(1), EncodingType: types.EncodingTypeUrl}
	for more := true; more; {
		out, err := r.ListObjectVersions(r.t.Context(), in)
		must(r.t, err)
		for _, m := range out.DeleteMarkers {
			add(*m.Key, func(string) string { return "-" })
		}
		for _, v := range out.Versions {
			add(*v.Key, func(key string) string {
				o, err := r.GetObject(r.t.Context(), &s3.GetObjectInput{Bucket: box(), Key: &key, VersionId: v.VersionId})
				must(r.t, err)
				body, err := io.ReadAll(o.Body)
				must(r.t, err)
				return string(body)
			})
		}
		more, in.KeyMarker, in.VersionIdMarker = *out.IsTruncated, aws.String(last), out.NextVersionIdMarker
	}
	return all
}

func TestOddKeysWithVersions(t *testing.T) {
	long := strings.Repeat("L", 300)
	keys := []string{
		"a", "a/", "a//", "a/b", "a//b", "a/b/", "a-b", "/", "//", "/a", "//a", ".", "..", "./a", "../a", "a/.", "a/..", "a/../b", "a/./b",
		long, long + "/", long + "/" + long, long + "x", "a/" + long + "/b", strings.Repeat("z", 1024), strings.Repeat("w/", 40) + "x",
		"nul\x00", "nul\x00/x", "ctl\x01\x7f\r\n", "latin\xe9", "sp ", `back\slash`, ".s3~versions", ".s3~versions/a", "a/.s3~self", ".strake/x",
	}
	m, rnd := newMigration(t), rand.New(rand.NewPCG(1, 2))
	m.from.versioning("Enabled")
	want, ids := map[string][]string{}, map[string][]*string{}
	for round := range 4 {
		for _, i := range rnd.Perm(len(keys)) {
			key, body := keys[i], fmt.Sprint(round, ":", i)
			var id *string
			switch n := len(ids[key]); rnd.IntN(6) {
			case 0:
				body, id = "-", m.from.drop(key, nil)
			case 1:
				id = m.from.putInParts(key, body, nil)
			case 2:
				if n > 1 {
					m.from.drop(key, ids[key][n-1])
					want[key], ids[key] = want[key][:n-1], ids[key][:n-1]
				}
				continue
			default:
				id = m.from.put(key, body).VersionId
			}
			want[key], ids[key] = append(want[key], body), append(ids[key], id)
		}
		m.run(s3migrate.Options{}, 0)
	}
	for _, r := range []*rig{m.from, m.to} {
		if diff := cmp.Diff(want, r.allVersions()); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	}
	for key, bodies := range want {
		if newest := bodies[len(bodies)-1]; newest != "-" {
			_, err := m.from.CopyObject(t.Context(), &s3.CopyObjectInput{Bucket: box(), Key: aws.String("copy"), CopySource: aws.String("box/" + url.PathEscape(key))})
			if must(t, err); m.to.get(key) != newest || m.from.get("copy") != newest {
				t.Errorf("%q or its copy is not %s", key, newest)
			}
		}
	}
	m.to.setRules(allInThreeDays, deletedForThreeDays)
	m.to.expireAfter(5)
	_, err := m.to.DeleteBucket(t.Context(), &s3.DeleteBucketInput{Bucket: box()})
	must(t, err)
}

func TestImportBelowLockedKey(t *testing.T) {
	m := newMigration(t)
	m.from.versioning("Enabled")
	m.from.lockByDefault()
	keys := []string{"small", "large", "deleted"}
	for _, key := range keys { // so that the source has room for the keys below
		m.from.mounted(vfs.Op{Kind: vfs.OpMkdir, Path: inBox(key)})
		m.from.put(key, "locked")
	}
	m.run(s3migrate.Options{}, 0)
	_, err := m.to.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: aws.String("small/b"), Body: strings.NewReader("x")})
	refused(t, err, "AccessDenied")
	m.from.put("small/b", "x")
	m.from.put("large/b", strings.Repeat("x", maxSmallPutBytes+1))
	m.from.drop("deleted/b", nil)
	m.run(s3migrate.Options{Verify: true}, 0)
	m.equal()
	for _, key := range keys {
		h, err := m.to.HeadObject(t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: &key})
		must(t, err)
		_, err = m.to.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: &key, VersionId: h.VersionId})
		refused(t, err, "AccessDenied")
	}
}

// SeaweedFS does not limit the tags of an upload.
func TestImportManyTags(t *testing.T) {
	m := newMigration(t)
	m.from.put("k", "x")
	for _, count := range []int{30, 40} { // a new object, then a change
		tags := func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path != "/box/k" || !r.URL.Query().Has("tagging") {
				return false
			}
			text := ""
			for i := range count {
				text += fmt.Sprintf("<Tag><Key>k%d</Key><Value>%s</Value></Tag>", i, strings.Repeat("v", 400))
			}
			fmt.Fprintf(w, "<Tagging><TagSet>%s</TagSet></Tagging>", text)
			return true
		}
		m.fromFilter.Store(&tags)
		m.run(s3migrate.Options{Verify: true}, 0)
		got, err := m.to.GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: box(), Key: aws.String("k")})
		if must(t, err); len(got.TagSet) != count {
			t.Errorf("%d tags, want %d", len(got.TagSet), count)
		}
	}
}
