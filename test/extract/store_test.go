//go:build linux

package extract

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

func TestExtract(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	bin := harness.Program(t)
	t.Run("disks", func(t *testing.T) { testDisks(newStore(t, bin)) })
	t.Run("bucket drive", func(t *testing.T) { testBucketDrive(newStore(t, bin)) })
	t.Run("bucket store", func(t *testing.T) { testBucketStore(newStore(t, bin)) })
	t.Run("bucket store behind a disk", func(t *testing.T) { testBucketStoreBehindDisk(newStore(t, bin)) })
	t.Run("clone of a versioned bucket", func(t *testing.T) { testClonedVersions(newStore(t, bin)) })
}

// A deleted directory stays in a versioned S3 bucket, hidden. In a clone it is an ordinary one, which can get files.
func testClonedVersions(s *store) {
	harness.Tool(s, "curl")
	server := harness.Serve(s, s.command(serve))
	s.sh(`echo text >file; $strake mkdir /b
		curl -fsS --unix-socket data/run/strake.sock -X PUT -d '{"versioning":"Enabled"}' 'http://strake/v1/xattr/b?name=user.s3.bucket'
		$strake put file /b/gone/old; $strake rm -r /b/gone; $strake clone /b /c; $strake put file /c/gone/new
		$strake quota set /c --bytes 1GiB; $strake policy set /c compression=none; $strake snapshot create kept; $strake put file /f; $strake rm /f`)
	s.check(server.Stop())
	s.sh(`$strake extract --drive data/drives/main --password-file password --to out
		cmp file out/main/c/gone/new; test -d out/main/b; test ! -e out/main/b/gone`,
		`^left out: main:/c .*compression=none.*quota of 1073741824 bytes`, `^left out: volume main .*trash`, `^left out: volume main .*its snapshots`)
}

// store is a working directory with a data directory, a password and a temporary directory.
type store struct {
	*testing.T
	bin, dir string
}

func newStore(t *testing.T, bin string) *store {
	dir, err := os.MkdirTemp("", "strake") // short, for the path of a socket
	s := &store{t, bin, dir}
	s.check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	s.sh("chmod 755 .; mkdir -m 777 tmp; echo 'correct horse' > password")
	// A slow upload must not be split: the tests count requests, and find segments by their size.
	s.sh(`echo 'write.flush_age = "1h"' > config.toml`)
	return s
}

func (s *store) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *store) sub(name string, fn func(*store)) {
	s.Run(name, func(t *testing.T) { fn(&store{t, s.bin, s.dir}) })
}

func (s *store) path(name string) string { return filepath.Join(s.dir, name) }

// command is a shell script in which $strake is the program.
func (s *store) command(script string) *exec.Cmd {
	c := exec.Command("sh", "-ec", script)
	c.Dir = s.dir
	c.Env = []string{"PATH=" + os.Getenv("PATH"), "strake=" + s.bin, "STRAKE_DATA=" + s.path("data"), "TMPDIR=" + s.path("tmp"), "AWS_EC2_METADATA_DISABLED=true"}
	return c
}

func (s *store) sh(script string, patterns ...string) string {
	s.Helper()
	return s.exits(0, script, patterns...)
}

// exits runs a script, whose output must match all patterns.
func (s *store) exits(code int, script string, patterns ...string) string {
	s.Helper()
	c := s.command(script)
	out, err := c.CombinedOutput()
	if c.ProcessState.ExitCode() != code {
		s.Fatalf("%s: %v, want exit code %d\n%s", script, err, code, out)
	}
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).Match(out) {
			s.Errorf("%s does not print %s:\n%s", script, p, out)
		}
	}
	return string(out)
}

const serve = "exec $strake serve --config config.toml --listen off --password-file password "

// describe has a line for all that is kept of each name below a directory.
func (s *store) describe(root string) (lines []string) {
	s.Helper()
	root = s.path(root)
	s.check(filepath.Walk(root, func(name string, info fs.FileInfo, err error) error {
		if err != nil || name == root {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		target, _ := os.Readlink(name)
		line := fmt.Sprintf("%q %v %d:%d %v links=%d rdev=%d %q", name[len(root):], info.Mode(), st.Uid, st.Gid, st.Mtim, st.Nlink, st.Rdev, target)
		for _, attr := range []string{"user.note", "system.posix_acl_access", "system.posix_acl_default"} {
			value := make([]byte, 256)
			n, _ := unix.Lgetxattr(name, attr, value)
			line += fmt.Sprintf(" %q", value[:max(n, 0)])
		}
		if info.Mode().IsRegular() {
			data, err := os.ReadFile(name)
			s.check(err)
			line += fmt.Sprintf(" sparse=%t %x", st.Blocks*512 < st.Size/2, sha256.Sum256(data))
		}
		lines = append(lines, line)
		return nil
	}))
	return lines
}

func (s *store) same(want, got string) {
	s.Helper()
	s.matches(s.describe(want), got)
}

func (s *store) matches(want []string, dir string) {
	s.Helper()
	if diff := cmp.Diff(want, s.describe(dir)); diff != "" || len(want) == 0 {
		s.Errorf("%s differs (-want +got):\n%s", dir, diff)
	}
}
