//go:build linux

package gate

import (
	"encoding/xml"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

// s3Client takes the bucket and key of an object as its path.
type s3Client struct{ httpFiles }

const assumeRole = "Action=AssumeRole&Version=2011-06-15"

func connectS3(r *rig, who *identity) (client, error) { return newS3Client(r, who), nil }

func newS3Client(r *rig, who *identity) s3Client {
	key := s3sign.Signer{ID: who.id, Secret: who.secret, SessionToken: who.sessionToken}
	return s3Client{httpFiles{newSession(r, s3URL, "", func(req *http.Request) {
		switch { // after an error the controls would fail
		case who.by != byKey:
		case req.URL.Path == "/":
			_ = key.STS(req, assumeRole)
		default:
			_ = key.S3(req)
		}
	})}}
}

func askS3[Resp any](c s3Client, method, target string, header http.Header, body string) (resp Resp, err error) {
	text, err := c.do(method, target, header, []byte(body))
	if err == nil {
		err = xml.Unmarshal(text, &resp)
	}
	return resp, err
}

// split is the bucket, with its slash, and the key of a path.
func split(p string) (bucket, key string) {
	bucket, key, _ = strings.Cut(p[1:], "/")
	return "/" + bucket, key
}

// object is split for a request. In a further volume, session.locate adds the bucket.
func object(p string) (bucket, key string) {
	if harness.InGroup() {
		return "", p[1:]
	}
	return split(p)
}

func (c s3Client) list(dir string) ([]byte, error) {
	bucket, key := object(dir)
	return c.read(bucket + "?list-type=2&delimiter=%2F&prefix=" + url.QueryEscape(key+"/"))
}

func (c s3Client) mkdir(p string) error {
	if _, key := object(p); key != "" {
		p += "/"
	}
	return c.put(p, nil)
}

func (c s3Client) copy(from, to string) error {
	return c.change(http.MethodPut, to, http.Header{"X-Amz-Copy-Source": {prefix("/") + from}}, nil)
}

func (c s3Client) enableVersioning(bucket string) error {
	return c.put(bucket+"?versioning=", []byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"))
}

// versions are the targets of an object's versions, the newest first.
func (c s3Client) versions(p string) (targets []string, err error) {
	bucket, key := object(p)
	page, err := askS3[struct {
		IDs []string `xml:"Version>VersionId"`
	}](c, http.MethodGet, bucket+"?versions=&prefix="+url.QueryEscape(key), nil, "")
	for _, id := range page.IDs {
		targets = append(targets, p+"?versionId="+id)
	}
	return targets, err
}

// putPart begins a multipart upload, sends one part, and leaves it at that.
func (c s3Client) putPart(p string, data []byte) error {
	upload, err := askS3[struct {
		ID string `xml:"UploadId"`
	}](c, http.MethodPost, p+"?uploads=", nil, "")
	if err != nil {
		return err
	}
	return c.put(p+"?partNumber=1&uploadId="+upload.ID, data)
}

// derive gets temporary credentials.
func (c s3Client) derive(string) (client, error) {
	got, err := askS3[struct {
		ID     string `xml:"AssumeRoleResult>Credentials>AccessKeyId"`
		Secret string `xml:"AssumeRoleResult>Credentials>SecretAccessKey"`
		Token  string `xml:"AssumeRoleResult>Credentials>SessionToken"`
	}](c, http.MethodPost, "/", http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, assumeRole)
	return newS3Client(c.rig, &identity{by: byKey, id: got.ID, secret: got.Secret, sessionToken: got.Token}), err
}
