package groups

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// member is a user with an access key.
type member struct{ name, key, secret string }

func (r *rig) member(name string, flags ...string) member {
	r.Helper()
	out := r.run(append([]string{"user", "create", name}, flags...)...)
	key, secret := regexp.MustCompile(`(?m)^access key +(\S+)`).FindStringSubmatch(out), regexp.MustCompile(`(?m)^secret +(\S+)`).FindStringSubmatch(out)
	if key == nil || secret == nil {
		r.Fatalf("no key in %s", out)
	}
	return member{name, key[1], secret[1]}
}

func (r *rig) file(name, text string) string {
	r.Helper()
	path := filepath.Join(r.dir, name)
	r.ok(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// mountFar mounts as another machine does.
func (r *rig) mountFar(name string, flags ...string) string {
	r.Helper()
	dir := filepath.Join(r.dir, name)
	r.run(append([]string{"mount", dir, "--server", r.url("rest")}, flags...)...)
	r.Cleanup(func() { _, _ = r.try("umount", "--force", dir) }) // after a revocation it reports unsaved files
	return dir
}

func (r *rig) mountAs(m member, flags ...string) string {
	r.Helper()
	return r.mountFar(m.name, append(flags, "--user", m.name, "--secret-file", r.file(m.name+".secret", m.secret+"\n"))...)
}

func (r *rig) refused(what string, err error) {
	r.Helper()
	if !errors.Is(err, unix.EACCES) {
		r.Errorf("%s: %v, want EACCES", what, err)
	}
}

// familyPolicy lets everybody read the photos, and gives each a directory below /home.
const familyPolicy = `{"Version": "2012-10-17", "Statement": [
	{"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]},
	{"Effect": "Allow", "Action": "s3:*", "Resource": ["arn:aws:s3:::home/${aws:username}", "arn:aws:s3:::home/${aws:username}/*"]},
	{"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::home",
	 "Condition": {"StringLike": {"s3:prefix": "${aws:username}/*"}}}]}`

// Under one policy, everybody makes and uses a folder of their own, and learns nothing of the others'.
func TestFamilyPolicy(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("mkdir", "/photos", "/home")
	r.run("access-policy", "put", "family", r.file("family.json", familyPolicy))
	r.run("group", "create", "family", "--policy", "family")
	ann, anna, bob := r.member("ann", "--group", "family"), r.member("anna", "--group", "family"), r.member("bob", "--group", "family")
	r.run("put", r.file("cat.jpg", "cat"), "/photos/cat.jpg")

	dav := func(m member, method, path string, want int) string {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, r.url("webdav")+path, nil)
		r.ok(err)
		req.SetBasicAuth(m.name, m.secret)
		if method == "PROPFIND" {
			req.Header.Set("Depth", "1")
		}
		resp, err := http.DefaultClient.Do(req)
		r.ok(err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if r.ok(err); resp.StatusCode != want {
			t.Errorf("%s: %s %s: %s %s", m.name, method, path, resp.Status, body)
		}
		return string(body)
	}
	dav(anna, "MKCOL", "/home/anna/", 201)
	dav(anna, "PUT", "/home/anna/diary", 201)
	dav(anna, "GET", "/photos/cat.jpg", 200)
	dav(anna, "MKCOL", "/home/bob/", 403)
	dav(bob, "PROPFIND", "/home/anna/", 403)
	dav(bob, "GET", "/home/anna/diary", 403)

	bucket := aws.String("home")
	c := s3.New(s3.Options{
		BaseEndpoint: aws.String(r.url("s3")), UsePathStyle: true, Region: "us-east-1", RetryMaxAttempts: 1,
		Credentials: credentials.NewStaticCredentialsProvider(ann.key, ann.secret, ""),
	})
	for key, allowed := range map[string]bool{"ann/note": true, "anna/note": false, "note": false} {
		if _, err := c.PutObject(t.Context(), &s3.PutObjectInput{Bucket: bucket, Key: &key, Body: strings.NewReader("x")}); (err == nil) != allowed {
			t.Errorf("ann puts %s: %v", key, err)
		}
	}
	for prefix, allowed := range map[string]bool{"ann/": true, "": false, "ann": false, "anna/": false} {
		if _, err := c.ListObjectsV2(t.Context(), &s3.ListObjectsV2Input{Bucket: bucket, Prefix: &prefix}); (err == nil) != allowed {
			t.Errorf("ann lists %q: %v", prefix, err)
		}
	}
	if list := dav(anna, "PROPFIND", "/home/", 207); !strings.Contains(list, "/home/anna") || strings.Contains(list, "/home/ann/") {
		t.Errorf("anna sees %s", list)
	}

	if _, ok := r.mounted("main"); !ok || os.Getuid() != 0 {
		t.Log("this machine cannot mount for another user")
		return
	}
	const local = 4242
	r.ok(os.Chmod(r.dir, 0o755))
	mount := r.mountAs(bob, "-o", fmt.Sprintf("uid=%d,gid=%d", local, local))
	sh := func(uid uint32, script string) (string, error) {
		cmd := exec.Command("sh", "-exc", "cd "+mount+"\n"+script)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + mount + "/home/bob"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if out, err := sh(local, `
		no() { if "$@"; then exit 1; fi; }
		mkdir home/bob
		test "$(ls home)" = bob
		test "$(cat photos/cat.jpg)" = cat
		no ls home/anna; no cat home/anna/diary; no mkdir home/eve; no ls .strake
		no sh -c ': >> photos/cat.jpg'; no touch photos/new; no rm -f photos/cat.jpg
		cd home/bob
		mkdir -p a/b; echo text > a/b/f; ln a/b/f a/hard; ln -s b/f a/soft; chmod 400 a/b/f
		test "$(stat -c %u:%g a/b/f)" = 4242:4242
		chown -R 4242:4242 a; cp -a a copy; diff -r a copy; mv copy moved; rm -rf moved
		if command -v rsync; then rsync -aH a/ synced/; diff -r a synced; fi
		if command -v git; then
			cd a; git init -q; git add .; git -c user.name=b -c user.email=b@example.org commit -qm first
			git gc -q; git clone -q . ../clone; git -C ../clone fsck
		fi`); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
	if out, err := sh(local+1, "ls"); err == nil {
		t.Errorf("another local user gets in:\n%s", out)
	}
}

// Mounts of a user and of a token for a directory stay confined in every group that their volume moves to, and end with
// their credentials.
func TestConfinedMountsInGroups(t *testing.T) {
	harness.Slow(t)
	r := newRig(t)
	r.run("volume", "create", "v", "--group", "1")
	near, far := r.mounts("v")
	for _, dir := range []string{"own", "other"} {
		r.ok(errors.Join(os.Mkdir(filepath.Join(near, dir), 0o777), os.WriteFile(filepath.Join(near, dir, "f"), []byte(dir), 0o666)))
	}
	r.run("access-policy", "put", "own", r.file("own.json", `{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::v/own/*"}}`))
	ann := r.member("ann", "--policy", "own")
	token := regexp.MustCompile(`strake-[A-Z0-9]{20,}`).FindString(r.run("token", "create", "dir", "--role", "write", "--volume", "v", "--path", "/own"))
	mounts := []string{r.mountAs(ann, "--volume", "v"), r.mountFar("dir", "--volume", "v", "--token", token)}
	var held []*os.File
	for i, mount := range append(mounts, far) {
		held = append(held, r.open(mount, fmt.Sprint("own/lock", i)))
		r.ok(flock(held[i], unix.LOCK_EX))
	}
	for _, group := range []string{"0", "1"} {
		r.run("volume", "move", "v", "--group", group, "--without-history", "--wait")
		for i, mount := range mounts {
			_, err := held[i].WriteString("mine")
			r.ok(errors.Join(err, held[i].Sync()))
			_, err = os.ReadFile(filepath.Join(mount, "own/f"))
			r.ok(err)
			_, err = os.ReadFile(filepath.Join(mount, "other/f"))
			r.refused("another's file in group "+group, err)
		}
	}
	for i, revoke := range [][]string{{"access-key", "delete", ann.key}, {"token", "delete", "dir"}, {"token", "delete", "far"}} {
		mine := r.open(near, fmt.Sprint("own/lock", i))
		if err := flock(mine, unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EAGAIN) {
			t.Errorf("the lock before %v: %v", revoke, err)
		}
		r.run(revoke...)
		r.ok(flock(mine, unix.LOCK_EX|unix.LOCK_NB))
		_, err := os.ReadFile(filepath.Join(append(mounts, far)[i], "own/f"))
		r.refused(fmt.Sprint("a read after ", revoke), err)
		_, err = held[i].WriteString("late")
		r.refused(fmt.Sprint("a write after ", revoke), err)
	}
}
