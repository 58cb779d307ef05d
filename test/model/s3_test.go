//go:build linux

package model

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"net/http"
	"strings"

	"github.com/minio/crc64nvme"

	"github.com/strakefs/strake/test/s3sign"
)

// s3Door is the S3 door. The path of an object is its bucket and key; in a further volume, which is one bucket, its key.
type s3Door struct{ w *world }

func (s3Door) reaches(p string) bool { return !strings.HasPrefix(p, "/.") }

func (d s3Door) do(method, target string, header http.Header, body []byte) ([]byte, http.Header, error) {
	req, err := http.NewRequest(method, "http://127.0.0.1:7421"+d.w.prefix("/")+target, bytes.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	if header != nil {
		req.Header = header
	}
	if len(body) > 0 {
		sum := md5.Sum(body)
		req.Header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	}
	key := s3sign.Signer{ID: d.w.secrets.keyID, Secret: d.w.secrets.secretKey}
	if err := key.S3(req); err != nil {
		return nil, nil, err
	}
	return exchange(d.w.nextNode(), req)
}

// read also checks what clients rely on: the checksum fits, and an ETag stands for one content.
func (d s3Door) read(target string) ([]byte, error) {
	data, header, err := d.do(http.MethodGet, target, http.Header{"X-Amz-Checksum-Mode": {"ENABLED"}}, nil)
	if err != nil {
		return nil, err
	}
	crc := crc64nvme.New()
	crc.Write(data)
	if sum := header.Get("X-Amz-Checksum-Crc64nvme"); sum != "" && sum != base64.StdEncoding.EncodeToString(crc.Sum(nil)) {
		return nil, violated("etag", "the checksum of %s does not fit its content", target)
	}
	etag, digest := strings.Trim(header.Get("ETag"), `"`), md5.Sum(data)
	if !strings.Contains(etag, "-") && etag != hex.EncodeToString(digest[:]) {
		return nil, violated("etag", "the ETag %q of %s is not the MD5 of its content", etag, target)
	}
	if before, ok := d.w.etags[target+" "+etag]; ok && !bytes.Equal(before, data) {
		return nil, violated("etag", "%s has changed, but not its ETag %s", target, etag)
	}
	d.w.etags[target+" "+etag] = data
	return data, nil
}

func (d s3Door) list(dir string) (files []string, err error) {
	bucket, query := dir, "?list-type=2"
	if d.w.volumeName != mainVolume {
		bucket, query = "", query+"&prefix="+dir[1:]+"%2F"
	}
	body, _, err := d.do(http.MethodGet, bucket+query, nil, nil)
	if err != nil {
		return nil, err
	}
	var page struct {
		Keys []string `xml:"Contents>Key"`
	}
	err = xml.Unmarshal(body, &page)
	for _, key := range page.Keys {
		if !strings.HasSuffix(key, "/") {
			files = append(files, bucket+"/"+key)
		}
	}
	return files, err
}

func (d s3Door) put(target string, data []byte) error {
	_, _, err := d.do(http.MethodPut, target, nil, data)
	return err
}

// putInParts uploads an object as the one part of a multipart upload.
func (d s3Door) putInParts(p string, data []byte) error {
	body, _, err := d.do(http.MethodPost, p+"?uploads=", nil, nil)
	var upload struct {
		ID string `xml:"UploadId"`
	}
	if err == nil {
		err = xml.Unmarshal(body, &upload)
	}
	if err != nil {
		return err
	}
	target := p + "?uploadId=" + upload.ID
	_, header, err := d.do(http.MethodPut, target+"&partNumber=1", nil, data)
	if err == nil {
		parts := "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + header.Get("ETag") + "</ETag></Part></CompleteMultipartUpload>"
		body, _, err = d.do(http.MethodPost, target, nil, []byte(parts))
	}
	if err == nil && bytes.Contains(body, []byte("<Error>")) { // S3 may say so after a 200
		err = streamError(body)
	}
	if err != nil {
		return errors.Join(err, d.remove(target))
	}
	return nil
}

func (d s3Door) remove(target string) error {
	_, _, err := d.do(http.MethodDelete, target, nil, nil)
	return err
}

func (d s3Door) copy(from, to string) error {
	_, _, err := d.do(http.MethodPut, to, http.Header{"X-Amz-Copy-Source": {d.w.prefix("/") + from}}, nil)
	return err
}

// version is a version or a delete marker in a list of versions.
type version struct {
	XMLName  xml.Name
	Key      string
	ID       string `xml:"VersionId"`
	IsLatest bool
}

func (v version) marker() bool { return v.XMLName.Local == "DeleteMarker" }

// target addresses the version.
func (v version) target() string { return versionsDir + "/" + v.Key + "?versionId=" + v.ID }

// versions lists the versions of a path in versionsDir, the newest first.
func (d s3Door) versions(p string) (list []version, err error) {
	body, _, err := d.do(http.MethodGet, versionsDir+"?versions=", nil, nil)
	if err != nil {
		return nil, err
	}
	var page struct {
		All []version `xml:",any"`
	}
	err = xml.Unmarshal(body, &page)
	for _, v := range page.All {
		if versionsDir+"/"+v.Key == p {
			list = append(list, v)
		}
	}
	return list, err
}
