package daemon

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/strakefs/strake/internal/core/api"
)

// wantsTrash compares the paths in the trash of the volume, oldest first.
func (f *family) wantsTrash(want ...string) {
	f.t.Helper()
	var list api.Trash
	f.must(json.Unmarshal([]byte(f.as("", 200, "", "GET /v1/admin/trash", "")), &list))
	var got []string
	for _, e := range list.Entries {
		got = append(got, e.Path)
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("the trash has %q, want %q", got, want)
	}
}

func (f *family) beginUpload(c *s3.Client, key string) *string {
	f.t.Helper()
	u, err := c.CreateMultipartUpload(f.t.Context(), &s3.CreateMultipartUploadInput{Bucket: aws.String("home"), Key: &key})
	f.must(err)
	return u.UploadId
}

func TestUnfinishedUploadsLeaveNothing(t *testing.T) {
	t.Parallel()
	f := newFamily(t) // anna has a quota of 1 MB
	ctx, c, home := t.Context(), f.s3("anna"), aws.String("home")
	dav, _, _ := strings.Cut(f.server.said["webdav"], " ")
	dav, rest := strings.TrimSuffix(dav, "/"), f.s.restURL()+"/v1/files"
	anna := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("anna:anna's password"))
	send := func(status int, method, url, body string, headers ...string) {
		t.Helper()
		if got, text := f.ask("", method, url, body, append(headers, anna)...); got != status {
			t.Errorf("%s %s: %d %s; want %d", method, url, got, text, status)
		}
	}
	piece := strings.Repeat("x", 400_000)
	send(400, "PUT", rest+"/home/anna/f", piece, "Content-MD5: 1B2M2Y8AsgTpgAmY7PhCfg==")
	send(400, "PUT", dav+"/home/anna/f", piece, "OC-Checksum: MD5:d41d8cd98f00b204e9800998ecf8427e")

	// A resumed upload leaves none of its earlier states, and a refused copy none of its files.
	send(201, "PUT", rest+"/home/anna/dir/a", piece[:300_000], "Content-Range: bytes 0-299999/400000")
	send(200, "PUT", rest+"/home/anna/dir/a", piece[300_000:], "Content-Range: bytes 300000-399999/400000")
	send(201, "PUT", rest+"/home/anna/dir/b", piece[:150_000])
	send(507, "COPY", dav+"/home/anna/dir", "", "Destination: "+dav+"/home/anna/copy")

	// Parts that are refused, replaced, aborted or joined.
	for _, complete := range []bool{false, true} {
		key, one := aws.String("anna/joined"), aws.Int32(1)
		id := f.beginUpload(c, *key)
		var part *s3.UploadPartOutput
		for _, body := range []string{piece + piece, "first", "second"} {
			var err error
			part, err = c.UploadPart(ctx, &s3.UploadPartInput{Bucket: home, Key: key, UploadId: id, PartNumber: one, Body: strings.NewReader(body)})
			if (err != nil) != (len(body) > 10) {
				t.Fatalf("a part of %d bytes: %v", len(body), err)
			}
		}
		var err error
		if complete {
			_, err = c.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
				Bucket: home, Key: key, UploadId: id, IfNoneMatch: aws.String("*"),
				MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: one, ETag: part.ETag}}},
			})
		} else {
			_, err = c.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: home, Key: key, UploadId: id})
		}
		f.must(err)
	}

	// A length that cannot fit is refused before the body is asked for.
	signed, err := s3.NewPresignClient(c).PresignPutObject(ctx, &s3.PutObjectInput{Bucket: home, Key: aws.String("anna/film")},
		s3.WithPresignClientFromClientOptions(s3.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware)))
	f.must(err)
	for target, sign := range map[string]string{rest + "/home/anna/film": anna, dav + "/home/anna/film": anna, signed.URL: "Accept: */*"} {
		u, err := url.Parse(target)
		f.must(err)
		conn, err := net.Dial("tcp", u.Host)
		f.must(err)
		fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: %s\r\n%s\r\nContent-Length: 9000000\r\nExpect: 100-continue\r\n\r\n", u.RequestURI(), u.Host, sign)
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		f.must(err)
		text := make([]byte, 1000)
		n, _ := answer.Body.Read(text)
		if !strings.Contains(string(text[:n]), "quota") {
			t.Errorf("%s: %s %s", target, answer.Status, text[:n])
		}
		f.must(conn.Close())
		_ = answer.Body.Close()
	}

	f.lacks(f.as("", 200, "joined", "GET /v1/ls/home/anna", ""), ".strake-", ".s3~")
	f.wantsTrash()
	send(200, "PUT", rest+"/home/anna/dir/a", "y", "Content-Range: bytes 0-0/400000") // this one loses a byte
	f.wantsTrash("/home/anna/dir/a")
}

func TestMemberTrash(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	const empty = "POST /v1/admin/trash/empty"
	discard := func(who, path, content string) {
		t.Helper()
		f.as(who, 201, "", "PUT /v1/files"+path, content)
		f.as(who, 204, "", "DELETE "+path, "")
	}
	f.as("anna", 201, "", "MKCOL /home/anna/both", "")
	f.share("anna", 200, "/home/anna/both", `"user": "ben"`, api.FolderWrite)
	f.as("anna", 201, "", "PUT /home/anna/both/keep", "") // S3 removes an empty folder
	piece := strings.Repeat("x", 600_000)
	discard("anna", "/home/anna/both/hers", piece)
	discard("ben", "/home/ben/his", "his")

	// Neither by filling it, through any door, nor by asking does a recipient empty the owner's trash.
	c := f.s3("ben")
	for i := range 3 {
		discard("ben", fmt.Sprint("/home/anna/both/dav", i), piece)
		f.as("ben", 201, "", "PUT /home/anna/both/s3", piece)
		_, err := c.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: aws.String("home"), Key: aws.String("anna/both/s3")})
		f.must(err)
	}
	var list api.Trash
	f.must(json.Unmarshal([]byte(f.as("ben", 200, "hers", "GET /v1/admin/trash?path=/home/anna/both/", "")), &list))
	for _, e := range list.Entries {
		f.as("ben", 404, "not in the trash", empty, fmt.Sprintf(`{"ino": %d}`, e.Ino))
	}
	f.as("ben", 403, "private folder", empty, `{"path": "/home/anna/both/hers"}`)
	f.as("ben", 403, "private folder", empty, `{"path": "/home/ben/../anna/both/hers"}`)
	f.as("ben", 200, `"count":1`, empty, `{}`)
	f.wantsTrash("/home/anna/both/hers", "/home/anna/both/dav2", "/home/anna/both/s3")

	discard("ben", "/home/ben/his", "his")
	f.as("anna", 201, "", "PUT /v1/files/home/anna/tree/in/it", "it")
	f.as("anna", 204, "", "DELETE /v1/files/home/anna/tree?recursive", "")
	f.as("anna", 200, `"count":3`, empty, `{"path": "/home/anna/tree"}`)
	f.as("anna", 200, `"count":0`, empty, `{"before": "2020-01-01T00:00:00Z"}`)
	f.as("anna", 200, `"count":3`, empty, `{}`)
	f.wantsTrash("/home/ben/his")
}

func TestEmptyTrashRefusesCombinedSelectors(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "PUT /v1/files/home/anna/new", "new")
	f.as("anna", 204, "", "DELETE /v1/files/home/anna/new", "")
	var list api.Trash
	f.must(json.Unmarshal([]byte(f.as("", 200, "new", "GET /v1/admin/trash", "")), &list))
	const path, before = `"path": "/home/anna/new"`, `"before": "2020-01-01T00:00:00Z"`
	ino := fmt.Sprintf(`"ino": %d`, list.Entries[0].Ino)
	for _, who := range []string{"", "anna"} {
		for _, fields := range []string{ino + "," + before, path + "," + before, path + `, "ino": 99999`} {
			f.as(who, 400, "only one of", "POST /v1/admin/trash/empty", "{"+fields+"}")
		}
	}
	f.wantsTrash("/home/anna/new")
}

func TestMembersListOwnUploads(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("anna", 201, "", "MKCOL /home/anna/both", "")
	f.share("anna", 200, "/home/anna/both", `"user": "ben"`, api.FolderWrite)
	anna, ben, home := f.s3("anna"), f.s3("ben"), aws.String("home")
	wants := func(c *s3.Client, want ...string) {
		t.Helper()
		list, err := c.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: home})
		f.must(err)
		var got []string
		for _, u := range list.Uploads {
			got = append(got, *u.Key)
		}
		if !slices.Equal(got, want) {
			t.Errorf("listed %q, want %q", got, want)
		}
	}
	f.beginUpload(anna, "anna/both/hers")
	f.beginUpload(anna, "anna/private")
	f.beginUpload(ben, "ben/private")
	his := f.beginUpload(ben, "anna/both/his")
	wants(ben, "anna/both/his", "ben/private")

	// What a recipient leaves takes the owner's quota, so the owner can find and abort it.
	f.share("anna", 200, "/home/anna/both", `"user": "ben"`, api.FolderNone)
	wants(ben, "ben/private")
	wants(anna, "anna/both/hers", "anna/both/his", "anna/private")
	_, err := anna.AbortMultipartUpload(t.Context(), &s3.AbortMultipartUploadInput{Bucket: home, Key: aws.String("anna/both/his"), UploadId: his})
	f.must(err)
	wants(anna, "anna/both/hers", "anna/private")

	f.as("", 201, "", "MKCOL /other", "")
	if _, err := anna.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: aws.String("other")}); err == nil || !strings.Contains(err.Error(), "AccessDenied") {
		t.Errorf("in a bucket without a folder of hers: %v", err)
	}
}

// A folder takes its trash along, but not the right to empty it.
func TestRecipientCannotEmptyTrashOfMovedFolder(t *testing.T) {
	t.Parallel()
	f := newFamily(t)
	f.as("ben", 201, "", "PUT /v1/files/home/ben/both/sub/his", "his")
	f.share("ben", 200, "/home/ben/both", `"user": "anna"`, api.FolderWrite)
	f.as("ben", 204, "", "DELETE /home/ben/both/sub/his", "")
	f.as("", 200, "", "POST /v1/admin/quota", `{"path": "/home/anna", "bytes": 0}`) // no directory moves into a quota
	f.as("anna", 200, "", "POST /v1/batch", `{"ops": [{"op": "rename", "path": "/home/ben/both/sub", "to": "/home/anna/sub"}]}`)
	f.as("anna", 204, "", "DELETE /v1/files/home/anna/sub", "")
	f.as("anna", 200, `"count":0`, "POST /v1/admin/trash/empty", `{}`)
	f.wantsTrash("/home/anna/sub/his", "/home/anna/sub")
}
