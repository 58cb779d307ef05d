package released

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/test/harness"
)

// TestExtractReadsAll copies the files out of the drives of each release, without a server.
func TestExtractReadsAll(t *testing.T) {
	harness.Slow(t)
	harness.Root(t)
	stores, clusters := sample(t, "*/*-stopped.tar.gz"), sample(t, "*/cluster.tar.gz", "v9/cluster.tar.gz")
	for _, archive := range append(stores, clusters...) {
		t.Run(strings.TrimSuffix(archive, ".tar.gz"), func(t *testing.T) {
			s := &store{T: t, bin: programs(t), dir: t.TempDir(), record: strings.TrimSuffix(strings.TrimSuffix(archive, ".tar.gz"), "-stopped")}
			unpack(t, archive, s.dir)
			from := s.extractArgs()
			s.strake(append(from, "--to", s.dir+"/out")...)
			records, _ := filepath.Glob(s.record + "/*.txt")
			if len(records) == 0 {
				t.Fatal("nothing is recorded")
			}
			for _, record := range records {
				switch name := strings.TrimSuffix(filepath.Base(record), ".txt"); {
				case name == "site": // another store
				case name == "mnt":
					s.compareExtracted(record, "out/main")
				case strings.HasPrefix(name, "snapshot-"):
					s.strake(append(from, "--snapshot", strings.TrimPrefix(name, "snapshot-"), "--to", s.dir+"/"+name)...)
					s.compareExtracted(record, name+"/main")
				default:
					s.compareExtracted(record, "out/"+name)
				}
			}
			if archive == "v9/cluster.tar.gz" {
				s.extractVersions(from)
				s.extractWithoutGroup(from)
			}
		})
	}
}

// TestExtractWithKit reads a store with a released kit, which is older than its keys.
func TestExtractWithKit(t *testing.T) {
	harness.Slow(t)
	s := &store{T: t, bin: programs(t), dir: t.TempDir()}
	unpack(t, "v9.1/household.tar.gz", s.dir)
	for _, run := range []struct{ flag, want string }{ // the second one finds all files there
		{"--json", `(?s)"path":"/vault/object","reason":"sse_c".*"problems":0,.*"encrypted":2}`},
		{"--json=false", `(?s)/vault/object \(still encrypted.*extracted 0 files.*\(SSE-C\): 2 files,`},
	} {
		c := s.command("extract", s.dir+"/clients/kit.txt", "--no-search", "--drive", s.dir+"/nas.disk", run.flag, "--to", s.dir+"/out")
		if out, err := c.CombinedOutput(); c.ProcessState.ExitCode() != 3 || !regexp.MustCompile(run.want).Match(out) {
			t.Errorf("%s: %v, want exit code 3 and the SSE-C object named:\n%s", run.flag, err, out)
		}
	}
}

func (s *store) extractArgs() []string {
	args := []string{"extract", "--no-search"}
	var disks []string
	switch filepath.Base(s.record) {
	case "bucket":
		args = append(args, "--password-file", s.dir+"/password", "--bucket", "file://"+s.dir+"/objects")
	case "cluster":
		args = append(args, "--password-file", s.dir+"/n1/password")
		disks, _ = filepath.Glob(s.dir + "/n[123].disk")
	default:
		args = append(args, "--key-file", s.dir+"/keep/keyfile")
		disks, _ = filepath.Glob(s.dir + "/dir/drives/*")
	}
	for _, d := range disks {
		args = append(args, "--drive", d)
	}
	return args
}

// notExtracted matches what a record has of the store's own settings, and of earlier versions.
var notExtracted = regexp.MustCompile(`(?m) (user|trusted)\.strake\.\w+="[^"]*"|^"[^"]*\.s3~versions.*\n`)

func (s *store) compareExtracted(record, dir string) {
	s.Helper()
	want, rerr := os.ReadFile(record)
	got, err := exec.Command(filepath.Join(s.bin, "tree"), filepath.Join(s.dir, dir)).CombinedOutput()
	if err := errors.Join(rerr, err); err != nil {
		s.Fatalf("%v: %s", err, got)
	}
	if diff := cmp.Diff(lines(notExtracted.ReplaceAll(want, nil)), lines(got)); diff != "" {
		s.Errorf("%s is not what it was (-then +now):\n%s", dir, diff)
	}
}

func (s *store) extractVersions(from []string) {
	s.strake(append(from, "-V", "main", "--versions", "--to", s.dir+"/history")...)
	for _, dir := range []string{"versions", "versions/folder"} { // the second one was deleted
		if found, _ := filepath.Glob(filepath.Join(s.dir, "history", dir, ".s3~versions/doc/*")); len(found) < 2 {
			s.Errorf("the versions of %s/doc are %q", dir, found)
		}
	}
}

// extractWithoutGroup checks that the volumes of a lost metadata group are named, and the others copied.
func (s *store) extractWithoutGroup(from []string) {
	groups, _ := filepath.Glob(s.dir + "/*.disk/.strake/groups")
	for _, g := range groups {
		os.RemoveAll(g)
	}
	c := s.command(append(from, "--to", s.dir+"/rest")...)
	if out, err := c.CombinedOutput(); c.ProcessState.ExitCode() != 3 || !regexp.MustCompile(`not extracted: volume \w+ \(metadata group 1`).Match(out) {
		s.Errorf("without group 1: %v\n%s", err, out)
	}
	s.compareExtracted(s.record+"/main.txt", "rest/main")
}
