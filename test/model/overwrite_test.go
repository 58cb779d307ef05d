//go:build linux

package model

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// downloader is a door that sends a file in one response.
type downloader interface {
	door
	copier
	remover
	download(p string, header http.Header) ([]byte, error)
}

func (d s3Door) download(p string, header http.Header) ([]byte, error) {
	data, _, err := d.do(http.MethodGet, p, header, nil)
	return data, err
}

func (d davDoor) download(p string, header http.Header) ([]byte, error) {
	return d.do(http.MethodGet, p, header, nil)
}

func (d restDoor) download(p string, header http.Header) ([]byte, error) {
	return d.fetch(client.FilePath("/v1/files", p)+d.w.prefix("?volume="), header)
}

// fetch gets a route from the HTTP port of any node.
func (d restDoor) fetch(route string, header http.Header) ([]byte, error) {
	req, err := http.NewRequest(http.MethodGet, "http://127.0.0.1:7420"+route, nil)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	req.Header.Set("Authorization", "Bearer "+d.w.secrets.token)
	data, _, err := exchange(d.w.nextNode(), req)
	return data, err
}

// overwrite replaces a file s.n times through s.door, while s.via reads it again and again in the way s.how.
// Every read must succeed, and return one of the uploads.
func overwrite(w *world, s step) error {
	if s.via == "" {
		return errSkip
	}
	const name = inboxDir + "/d/f"
	uploads := [][]byte{content(s.salt, s.size), content(s.salt+1, s.size)}
	if s.salt%2 == 0 { // a mix of equal sizes looks complete to a client, and one of different sizes breaks off
		uploads = append(uploads, content(s.salt+2, s.size*2/3))
	}
	if err := store(w, s.door, name, uploads[0]); err != nil {
		return err
	}
	read, err := newReader(w, s, name)
	if err != nil {
		return err
	}
	written := make(chan error, 1)
	go func() {
		var err error
		for i := 1; i <= s.n && err == nil; i++ {
			err = w.doors[s.door].(putter).put(name, uploads[i%len(uploads)])
		}
		written <- err
	}()
	for last := false; !last; {
		if last = len(written) > 0; last {
			uploads = uploads[s.n%len(uploads):][:1]
			if err := <-written; err != nil {
				return err
			}
		}
		data, err := read()
		if err != nil {
			return violated("one version", "a read during an overwrite fails: %v", err)
		}
		if !slices.ContainsFunc(uploads, func(upload []byte) bool { return bytes.Equal(data, upload[s.off:]) }) {
			return violated("one version", "a read during an overwrite returns %d bytes that are none of the uploads", len(data))
		}
	}
	return removeTree(w, inboxDir)
}

// overtake replaces a file through s.door while a download through s.via has begun and stands still. It must go on with the old content.
func overtake(w *world, s step) error {
	if s.via == "" {
		return errSkip
	}
	const name, block = inboxDir + "/d/f", 4096
	const blocks = 8 << 20 / block // more than the sockets hold
	old, next := bytes.Repeat(content(s.salt, block), blocks), bytes.Repeat(content(s.salt+1, block), blocks)
	if err := store(w, s.door, name, old); err != nil {
		return err
	}
	read, err := newReader(w, s, name)
	if err != nil {
		return err
	}
	w.midway = func() { err = store(w, s.door, name, next) }
	if data, err := read(); err != nil || !bytes.Equal(data, old[s.off:]) {
		return violated("one version", "a download that began before an overwrite has %s (%v)", difference(data, old[s.off:]), err)
	}
	return errors.Join(err, removeTree(w, inboxDir))
}

// newReader returns a function that reads p from s.off on. Only REST has archives and links.
func newReader(w *world, s step, p string) (func() ([]byte, error), error) {
	d, rest := w.doors[s.via].(downloader), restDoor{w}
	switch s.how {
	case "range":
		return func() ([]byte, error) { return d.download(p, http.Header{"Range": {fmt.Sprintf("bytes=%d-", s.off)}}) }, nil
	case "copy":
		return func() ([]byte, error) {
			const to = inboxDir + "/copy"
			if err := d.copy(p, to); err != nil {
				return nil, err
			}
			data, err := d.download(to, nil)
			return data, errors.Join(err, d.remove(to))
		}, nil
	case "archive":
		return func() ([]byte, error) {
			data, err := rest.fetch(client.FilePath("/v1/archive", path.Dir(p))+w.prefix("?volume="), nil)
			if err != nil {
				return nil, err
			}
			return unzip(data, path.Base(p))
		}, nil
	case "file-link":
		req := api.ShareCreate{Volume: w.volumeName, Path: p, Expires: time.Now().Add(time.Hour)}
		share, err := client.Call[api.Share](context.Background(), w.front.api, http.MethodPost, "/v1/admin/shares", req)
		return func() ([]byte, error) { return rest.fetch(share.Link, nil) }, err
	case bySelection:
		return func() ([]byte, error) { return selectionDoor{rest}.archived(p) }, nil
	case "link":
		req := api.ShareCreate{Volume: w.volumeName, Path: path.Dir(p), Expires: time.Now().Add(time.Hour)}
		share, err := client.Call[api.Share](context.Background(), w.front.api, http.MethodPost, "/v1/admin/shares", req)
		return func() ([]byte, error) { return rest.fetch(path.Join(share.Link, path.Base(p)), nil) }, err
	}
	return func() ([]byte, error) { return d.download(p, nil) }, nil
}

// unzip returns the file of an archive that has a base name.
func unzip(archive []byte, base string) ([]byte, error) {
	z, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return nil, err
	}
	for _, f := range z.File {
		if path.Base(f.Name) == base {
			return fs.ReadFile(z, f.Name)
		}
	}
	return nil, fmt.Errorf("the archive lacks %s", base)
}
