package groups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/strakefs/strake/test/harness"
)

const (
	// firstConfig has the doors that the tests use.
	firstConfig = "[rest]\nlisten = \"127.0.0.1:0\"\n[s3]\nlisten = \"127.0.0.1:0\"\n[webdav]\nlisten = \"127.0.0.1:0\"\n[nfs]\nlisten = \"off\"\n"
	// groupConfig is that of a group, whose volumes have no doors but those of the first.
	groupConfig = "[rest]\nlisten = \"off\"\n[s3]\nlisten = \"off\"\n[webdav]\nlisten = \"off\"\n[nfs]\nlisten = \"off\"\n"
)

// rig is a server of the first group, and one of another.
type rig struct {
	*testing.T
	strake, dir, data string
	first, group      *harness.Process
	command           func(name string, args ...string) *exec.Cmd // of a server
}

func newRig(t *testing.T) *rig { return newRigWith(t, exec.Command, firstConfig) }

func newRigWith(t *testing.T, command func(string, ...string) *exec.Cmd, config string) *rig {
	r := &rig{T: t, strake: harness.Program(t), command: command}
	var err error
	if r.dir, err = os.MkdirTemp("", "groups"); err != nil { // the path of a socket must be short
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(r.dir) })
	r.data = filepath.Join(r.dir, "d")
	r.first = harness.ServeUntilEnd(t, r.serve(r.data, config))
	r.group = r.another(1)
	return r
}

// another starts the server of a further group. It gets the password of the first, as in a cluster.
func (r *rig) another(number int) *harness.Process {
	data := filepath.Join(r.data, "groups", fmt.Sprint(number))
	password, err := os.ReadFile(filepath.Join(r.data, "password"))
	if err := errors.Join(err, os.MkdirAll(data, 0o700), os.WriteFile(filepath.Join(data, "password"), password, 0o600)); err != nil {
		r.Fatal(err)
	}
	return harness.ServeUntilEnd(r, r.serve(data, groupConfig))
}

// startGroup starts the server of group 1 again.
func (r *rig) startGroup() {
	r.Helper()
	if err := r.group.Restart(r.serve(filepath.Join(r.data, "groups", "1"), groupConfig)); err != nil {
		r.Fatal(err)
	}
}

// startFirst starts the first server again, where clients know it.
func (r *rig) startFirst() {
	r.Helper()
	config := firstConfig
	for _, door := range []string{"rest", "s3", "webdav"} {
		at := "[" + door + "]\nlisten = \""
		config = strings.Replace(config, at+"127.0.0.1:0", at+strings.TrimPrefix(r.url(door), "http://"), 1)
	}
	if err := r.first.Restart(r.serve(r.data, config)); err != nil {
		r.Fatal(err)
	}
}

// serve writes the configuration of a server, and returns its command.
func (r *rig) serve(data, config string) *exec.Cmd {
	r.Helper()
	file := filepath.Join(r.dir, "strake.toml")
	if err := errors.Join(os.MkdirAll(filepath.Dir(data), 0o700), os.WriteFile(file, []byte(config), 0o600)); err != nil {
		r.Fatal(err)
	}
	return r.command(r.strake, "serve", "--data", data, "--config", file)
}

// run runs the program with the first server.
func (r *rig) run(args ...string) string {
	r.Helper()
	out, err := r.try(args...)
	if err != nil {
		r.Fatalf("strake %v: %v\n%s", args, err, out)
	}
	return out
}

func (r *rig) try(args ...string) (string, error) {
	out, err := exec.Command(r.strake, append([]string{"--data", r.data}, args...)...).CombinedOutput()
	return string(out), err
}

// url is where a door listens.
func (r *rig) url(door string) string {
	at := r.first.URL(door)
	if at == "" {
		r.Fatalf("the server does not say where %s is", door)
	}
	return at
}

// way is a way to a file of a volume.
type way struct {
	put func(name, text string) error
	get func(name string) (string, error)
}

// byHTTP is a way by requests to a directory.
func byHTTP(sign func(r *http.Request), url func(name string) string) way {
	do := func(method, name, body string) (string, error) {
		q, err := http.NewRequest(method, url(name), strings.NewReader(body))
		if err != nil {
			return "", err
		}
		sign(q)
		resp, err := http.DefaultClient.Do(q)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if resp.StatusCode >= 300 {
			err = fmt.Errorf("%s: %s", resp.Status, b)
		}
		return string(b), err
	}
	return way{
		put: func(name, text string) error { _, err := do(http.MethodPut, name, text); return err },
		get: func(name string) (string, error) { return do(http.MethodGet, name, "") },
	}
}

// admin is an S3 client of the administrator, whose access key is key[1] with the secret key[2].
func (r *rig) admin() (c *s3.Client, key []string) {
	b, err := os.ReadFile(filepath.Join(r.data, "credentials"))
	key = regexp.MustCompile(`(?s)= (\S+).*= (\S+)`).FindStringSubmatch(string(b))
	if err != nil || key == nil {
		r.Fatalf("no access key: %v", err)
	}
	return s3.New(s3.Options{Region: "us-east-1", BaseEndpoint: aws.String(r.url("s3")), UsePathStyle: true, Credentials: credentials.NewStaticCredentialsProvider(key[1], key[2], "")}), key
}

// token is the administrator's, from the first start.
func (r *rig) token() string {
	b, err := os.ReadFile(filepath.Join(r.data, "token"))
	if err != nil {
		r.Error(err) // not Fatal: writers call this from their goroutines
	}
	return strings.TrimSpace(string(b))
}

// ways are all there are to a volume, but by a mount.
func (r *rig) ways(volume string) map[string]way {
	c, key := r.admin()
	token := r.token()
	return map[string]way{
		"rest": byHTTP(func(q *http.Request) { q.Header.Set("Authorization", "Bearer "+token) }, func(name string) string {
			return r.url("rest") + "/v1/files/" + name + "?volume=" + volume
		}),
		"webdav": byHTTP(func(q *http.Request) { q.SetBasicAuth(key[1], key[2]) }, func(name string) string {
			return r.url("webdav") + "/@" + volume + "/" + name
		}),
		"s3": {
			put: func(name, text string) error {
				_, err := c.PutObject(context.Background(), &s3.PutObjectInput{Bucket: &volume, Key: &name, Body: strings.NewReader(text)})
				return err
			},
			get: func(name string) (string, error) {
				o, err := c.GetObject(context.Background(), &s3.GetObjectInput{Bucket: &volume, Key: &name})
				if err != nil {
					return "", err
				}
				defer o.Body.Close()
				b, err := io.ReadAll(o.Body)
				return string(b), err
			},
		},
	}
}

// mounted is the volume by a mount; false: this machine cannot mount.
func (r *rig) mounted(volume string) (way, bool) {
	if f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0); err != nil {
		return way{}, false
	} else if err := f.Close(); err != nil {
		r.Fatal(err)
	}
	dir := filepath.Join(r.dir, "m")
	r.run("mount", dir, "--volume", volume)
	r.Cleanup(func() { r.run("umount", dir) })
	return way{
		put: func(name, text string) error {
			f, err := os.Create(filepath.Join(dir, name))
			if err != nil {
				return err
			}
			_, err = f.WriteString(text)
			return errors.Join(err, f.Sync(), f.Close())
		},
		get: func(name string) (string, error) {
			b, err := os.ReadFile(filepath.Join(dir, name))
			return string(b), err
		},
	}, true
}
