//go:build linux

package model

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"

	public "github.com/strakefs/strake/client"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// restDoor is the REST door, through the public package where that has the operation.
type restDoor struct{ w *world }

func (restDoor) reaches(string) bool { return true }

func (d restDoor) do(method, p string, query url.Values, body []byte) ([]byte, error) {
	return d.call(method, client.FilePath("/v1/files", p), query, body)
}

func (d restDoor) call(method, route string, query url.Values, body []byte) ([]byte, error) {
	inVolume := url.Values{"volume": {d.w.volumeName}}
	maps.Copy(inVolume, query)
	resp, err := d.w.front.api.Do(context.Background(), method, route, inVolume, nil, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func (d restDoor) volume() *public.Volume { return d.w.front.library.Volume(d.w.volumeName) }

func (d restDoor) read(p string) ([]byte, error) { return d.volume().ReadFile(context.Background(), p) }

func (d restDoor) readRange(p string, off, size int) ([]byte, error) {
	header := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", off, off+size-1)}}
	resp, err := d.w.front.api.Do(context.Background(), http.MethodGet, client.FilePath("/v1/files", p), url.Values{"volume": {d.w.volumeName}}, header, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func (d restDoor) list(dir string) ([]string, error) {
	return walk(dir, func(dir string) (list []entry, _ error) {
		for info, err := range d.volume().List(context.Background(), path.Join("/", dir)) {
			if err != nil {
				return nil, err
			}
			list = append(list, entry{info.Name(), info.IsDir()})
		}
		return list, nil
	})
}

func (d restDoor) put(p string, data []byte) error {
	_, err := d.volume().Put(context.Background(), p, bytes.NewReader(data), nil)
	return err
}

func (d restDoor) patch(p string, off int, data []byte, sync bool) error {
	_, err := d.do(http.MethodPatch, p, url.Values{"offset": {strconv.Itoa(off)}, "sync": {strconv.FormatBool(sync)}}, data)
	return err
}

func (d restDoor) truncate(p string, size int) error {
	return d.w.batch(api.BatchOp{Op: "setattr", Path: p, Size: new(int64(size))})
}

func (d restDoor) remove(p string) error {
	_, err := d.do(http.MethodDelete, p, nil, nil) // the public package sends a batch, as rename does
	return err
}

func (d restDoor) rename(from, to string) error {
	return d.volume().Rename(context.Background(), from, to)
}

func (d restDoor) link(from, to string) error {
	return d.w.batch(api.BatchOp{Op: "link", Path: from, To: to})
}

func (d restDoor) copy(from, to string) error {
	return post(d.w.front, "/v1/admin/clone", api.Clone{Volume: d.w.volumeName, From: from, To: to})
}

func (d restDoor) chmod(p string, mode uint32) error {
	return d.w.batch(api.BatchOp{Op: "setattr", Path: p, Mode: &mode})
}

func (d restDoor) setXattr(p, name, value string) error {
	method := http.MethodPut
	if value == "" {
		method = http.MethodDelete
	}
	_, err := d.call(method, client.FilePath("/v1/xattr", p), url.Values{"name": {name}}, []byte(value))
	return err
}

func (d restDoor) attributes(p string) (attributes, error) {
	meta, err := d.w.stat(p)
	a := attributes{mode: meta.Mode}
	for _, name := range xattrNames {
		a = a.withXattr(name, string(meta.Xattrs[name]))
	}
	return a, err
}

func (d restDoor) symlink(target, p string) error {
	return d.w.batch(api.BatchOp{Op: "symlink", Path: p, Target: target})
}

func (d restDoor) readlink(p string) (string, error) {
	meta, err := d.w.stat(p)
	return meta.Target, err
}

// cliDoor is the commands of the program.
type cliDoor struct{ w *world }

func (cliDoor) reaches(string) bool { return true }

func (d cliDoor) run(args ...string) error {
	if err := d.w.front.command(append(args, "--volume", d.w.volumeName)...); err != nil {
		return streamError(err.Error())
	}
	return nil
}

func (d cliDoor) read(p string) ([]byte, error) {
	local := d.w.root + "/download"
	defer os.Remove(local)
	if err := d.run("get", p, local); says(err, "no such file") {
		return nil, errors.Join(err, fsapi.NotExist)
	} else if err != nil {
		return nil, err
	}
	return os.ReadFile(local)
}

func (d cliDoor) remove(p string) error        { return d.run("rm", p) }
func (d cliDoor) rename(from, to string) error { return d.run("mv", from, to) }
func (d cliDoor) copy(from, to string) error   { return d.run("cp", from, to) }

// exchange sends a request to a port of the node that clients use. A status that stands for an
// errno comes back as that.
func exchange(m *machine, req *http.Request) ([]byte, http.Header, error) {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return m.dial(ctx, req.URL.Port())
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	if fn := m.w.midway; fn != nil {
		m.w.midway = nil
		fn()
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode < 300 {
		return body, resp.Header, err
	}
	var cause error = streamError(body)
	switch resp.StatusCode {
	case http.StatusNotFound:
		cause = errors.Join(syscall.ENOENT, cause)
	case http.StatusForbidden:
		cause = errors.Join(syscall.EPERM, cause)
	case http.StatusInsufficientStorage:
		cause = errors.Join(syscall.EDQUOT, cause)
	case http.StatusServiceUnavailable:
		cause = errors.Join(fsapi.CodeOutage, cause)
	case http.StatusBadRequest:
		cause = errors.Join(syscall.EINVAL, cause)
	}
	return nil, resp.Header, fmt.Errorf("%s %s: %s: %w", req.Method, req.URL.RequestURI(), resp.Status, cause)
}

// davDoor is the WebDAV door.
type davDoor struct{ w *world }

func (d davDoor) url(p string) string { return "http://127.0.0.1:7422" + d.w.prefix("/@") + p }

func (davDoor) reaches(p string) bool { return !strings.HasPrefix(p, "/.") }

func (d davDoor) do(method, p string, header http.Header, body []byte) ([]byte, error) {
	req, err := http.NewRequest(method, d.url(p), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if header != nil {
		req.Header = header
	}
	if req.Header.Set("Authorization", "Bearer "+d.w.secrets.token); d.w.secrets.token == "" {
		req.SetBasicAuth(d.w.secrets.keyID, d.w.secrets.secretKey)
	}
	body, _, err = exchange(d.w.nextNode(), req)
	return body, err
}

func (d davDoor) read(p string) ([]byte, error) { return d.do(http.MethodGet, p, nil, nil) }

func (d davDoor) list(dir string) ([]string, error) {
	return walk(dir, func(dir string) (list []entry, err error) {
		body, err := d.do("PROPFIND", dir+"/", http.Header{"Depth": {"1"}}, nil)
		if err != nil {
			return nil, err
		}
		var found struct {
			Hrefs []string `xml:"response>href"`
		}
		err = xml.Unmarshal(body, &found)
		for _, href := range found.Hrefs {
			if path.Clean(href) != d.w.prefix("/@")+dir {
				list = append(list, entry{path.Base(href), strings.HasSuffix(href, "/")})
			}
		}
		return list, err
	})
}

func (d davDoor) put(p string, data []byte) error {
	_, err := d.do(http.MethodPut, p, nil, data)
	return err
}

func (d davDoor) remove(p string) error {
	_, err := d.do(http.MethodDelete, p, nil, nil)
	return err
}

func (d davDoor) rename(from, to string) error {
	_, err := d.do("MOVE", from, http.Header{"Destination": {d.url(to)}}, nil)
	return err
}

func (d davDoor) copy(from, to string) error {
	_, err := d.do("COPY", from, http.Header{"Destination": {d.url(to)}}, nil)
	return err
}
