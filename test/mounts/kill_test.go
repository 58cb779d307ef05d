//go:build linux

package mounts

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/s3sign"
)

var realTree = flag.String("tree", "", "directory that TestRealDataSurvivesKill copies, of any size (default: Go's src/image)")

// TestRealDataSurvivesKill writes a real tree and an ext4 image of it through the mount and S3, and the image through NBD.
// The server is killed as soon as each door has acknowledged its data as durable. Then every door must return the same bytes.
func TestRealDataSurvivesKill(t *testing.T) {
	harness.Slow(t)
	harness.FUSE(t)
	nbdcopy, strake := harness.Tool(t, "nbdcopy"), harness.Program(t)
	source, names := realData(t)
	image := filepath.Join(source, "image")

	for _, door := range []string{"mount", "nbd", "s3"} {
		t.Run(door, func(t *testing.T) {
			// Each door gets a new store. In a shared one, only the first would write chunks, and the others find duplicates.
			dir, err := os.MkdirTemp("", "kill") // a socket's path is bounded
			must(t, err)
			r, mnt := &rig{t: t, strake: strake, data: dir + "/data"}, dir+"/mnt"
			t.Cleanup(func() {
				unix.Unmount(mnt, unix.MNT_DETACH) // if the test has failed
				os.RemoveAll(dir)
			})
			must(t, os.WriteFile(dir+"/strake.toml", []byte("[s3]\nlisten = \"127.0.0.1:0\"\n"), 0o600))
			command := func() *exec.Cmd {
				return exec.Command(strake, "serve", "--data", r.data, "--config", dir+"/strake.toml", "--listen", "off", "--mount", mnt)
			}
			server := harness.Serve(t, command())
			info, err := os.Stat(image)
			must(t, err)
			r.run("mkdir", "/box")
			r.run("device", "create", "disk", fmt.Sprintf("%dMiB", info.Size()>>20))
			disk := func(name string) string { return "nbd+unix:///" + name + "?socket=" + r.data + "/run/nbd.sock" }
			object := func(name string) string {
				// Signatures need all reserved characters escaped, which url.PathEscape does not do.
				return server.URL("s3") + "/box/" + strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(name))
			}

			written := names
			switch door {
			case "mount":
				must(t, os.CopyFS(mnt+"/box", os.DirFS(source)))
				for _, name := range names {
					f, err := os.Open(mnt + "/box/" + name)
					must(t, err)
					must(t, errors.Join(f.Sync(), f.Close()))
				}
			case "nbd":
				output(t, nbdcopy, "--flush", image, disk("disk"))
				written = []string{"image"}
			case "s3":
				for _, name := range names {
					r.s3(http.MethodPut, object(name), filepath.Join(source, name))
				}
			}
			must(t, server.Restart(command())) // by SIGKILL

			if door == "nbd" {
				r.run("clone", "/.nbd/disk", "/box/image")
			}
			for _, name := range written {
				want := fileDigest(t, filepath.Join(source, name))
				if r.s3(http.MethodGet, object(name), "") != want {
					t.Errorf("%s differs through S3", name)
				}
				if fileDigest(t, mnt+"/box/"+name) != want {
					t.Errorf("%s differs through the mount", name)
				}
			}

			// After another restart nothing is cached, so that small requests read parts of chunks from the drive.
			r.run("clone", "/box/image", "/.nbd/copy")
			must(t, server.Stop())
			must(t, server.Restart(command()))
			output(t, nbdcopy, "--request-size=16384", disk("copy"), dir+"/back")
			if fileDigest(t, dir+"/back") != fileDigest(t, image) {
				t.Error("the image differs through NBD")
			}
			must(t, server.Stop())
			r.run("fsck")
		})
	}
}

// realData returns a directory with a tree and the file "image", an ext4 that holds this tree, and the names of all its
// regular files. The tree has source code, pictures and a program, so some of it can be compressed and some cannot.
func realData(t *testing.T) (dir string, names []string) {
	mkfs := harness.Tool(t, "mkfs.ext4")
	dir, goroot := t.TempDir(), output(t, "go", "env", "GOROOT")
	must(t, os.CopyFS(dir+"/tree", os.DirFS(cmp.Or(*realTree, goroot+"/src/image"))))
	output(t, "cp", goroot+"/bin/go", dir+"/tree/a program")
	size, inodes := int64(8<<20), 100 // for ext4 itself
	must(t, fs.WalkDir(os.DirFS(dir), "tree", func(name string, e fs.DirEntry, err error) error {
		must(t, err)
		info, err := e.Info()
		must(t, err)
		size += info.Size()*5/4 + 8192
		inodes++
		if e.Type().IsRegular() {
			names = append(names, name)
		}
		return nil
	}))
	output(t, mkfs, "-q", "-b", "4096", "-N", strconv.Itoa(inodes), "-d", dir+"/tree", dir+"/image", fmt.Sprintf("%dM", size>>20))
	return dir, append(names, "image")
}

var accessKey = regexp.MustCompile(`aws_access_key_id = (\S+)\s+aws_secret_access_key = (\S+)`)

// s3 makes a request with the server's first key, and returns the digest of the response. The body is the file upload, if any.
func (r *rig) s3(method, object, upload string) string {
	t := r.t
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, object, nil)
	must(t, err)
	if upload != "" {
		info, err := os.Stat(upload)
		must(t, err)
		if req.ContentLength = info.Size(); req.ContentLength > 0 {
			req.Body, err = os.Open(upload)
			must(t, err)
		}
	}
	text, err := os.ReadFile(r.data + "/credentials")
	must(t, err)
	key := accessKey.FindStringSubmatch(string(text))
	must(t, s3sign.Signer{ID: key[1], Secret: key[2]}.S3(req))
	res, err := http.DefaultClient.Do(req)
	must(t, err)
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s", method, object, res.Status)
	}
	return digest(t, res.Body)
}

func digest(t *testing.T, r io.Reader) string {
	t.Helper()
	h := sha256.New()
	_, err := io.Copy(h, r)
	must(t, err)
	return string(h.Sum(nil))
}

func fileDigest(t *testing.T, path string) string {
	t.Helper()
	f, err := os.Open(path)
	must(t, err)
	defer f.Close()
	return digest(t, f)
}

// output runs a program that must succeed, and returns what it prints.
func output(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}
