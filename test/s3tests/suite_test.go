package s3tests

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

var (
	suite  = flag.String("suite", "", "a checkout of Ceph's s3-tests")
	python = flag.String("python", "python3", "a Python that has the suite's requirements, pytest-xdist and pytest-timeout")
	keep   = flag.String("keep", "../../bin/s3-tests", "directory for the results and pytest's output")
	again  = flag.Bool("again", false, "run only the tests that the last run complained of, and keep its other results")
)

// selection leaves out what needs Ceph's debug clock, or other services than S3.
const selection = "not (lifecycle_expiration or lifecycle_transition or bucket_logging or bucket_logging_cleanup or cloud_transition" +
	" or cloud_restore or auth_aws2 or iam_account or iam_user or appendobject or s3select or s3website or sns)"

// A pass is one server, and one run of pytest against it.
type pass struct {
	name string
	args []string
}

// passes are the runs for some tests. One counts the user's buckets, so it needs a server of its own.
func passes(tests []string) []pass {
	const alone = "test_list_buckets_paginated"
	return []pass{
		{"alone", append([]string{"-k", alone}, tests...)},
		{"parallel", append([]string{"-k", "not " + alone, "-n", "4"}, tests...)},
	}
}

func TestSuite(t *testing.T) {
	if *suite == "" {
		t.Skip("make s3-tests runs it")
	}
	harness.Root(t)
	dir, err := filepath.Abs(*keep)
	must(t, err)
	must(t, os.MkdirAll(dir, 0o755))
	why, got, saved := readReasons(t), results{}, filepath.Join(dir, "results.json")
	tests := []string{"s3tests/functional/test_s3.py", "s3tests/functional/test_headers.py"}
	if *again {
		must(t, json.Unmarshal(read(t, saved), &got))
		tests = got.nodes(why.surprises(got))
	}
	if len(tests) > 0 {
		program := harness.Program(t)
		for _, p := range passes(tests) {
			if !t.Run(p.name, func(t *testing.T) { maps.Copy(got, p.run(t, program, dir)) }) {
				return
			}
		}
	}
	text, err := json.MarshalIndent(got, "", " ")
	must(t, err)
	must(t, os.WriteFile(saved, text, 0o644))
	surprises := why.surprises(got)
	for _, name := range slices.Sorted(maps.Keys(surprises)) {
		t.Errorf("%s: %s", name, surprises[name])
	}
	if t.Failed() {
		t.Fatalf("the page is not written: see pytest's output in %s, change the server or reasons.txt, and add AGAIN=1", dir)
	}
	commit := output(t, exec.Command("git", "-C", *suite, "log", "-1", "--format=%h of %as"))
	boto := output(t, exec.Command(*python, "-c", "import boto3; print(boto3.__version__)"))
	must(t, os.WriteFile(pageFile, []byte(page(got, why, commit, boto)), 0o644))
}

// run starts a server that reaches nothing but its own loopback interface, and runs pytest beside it.
func (p *pass) run(t *testing.T, program, dir string) results {
	m := harness.NewMachine(t)
	server := "[s3]\nlisten = \"127.0.0.1:8000\"\nkms_key_ids = [\"testkey-1\", \"testkey-2\"]\n"
	must(t, os.WriteFile(m.Path("strake.toml"), []byte(server), 0o600))
	command := func(name string, args ...string) *exec.Cmd {
		c := m.Command(name, args...)
		c.Env = append(c.Env, "STRAKE_DATA="+m.Path("store"), "S3TEST_CONF="+m.Path("s3tests.conf"), "AWS_EC2_METADATA_DISABLED=true", "PYTHONDONTWRITEBYTECODE=1")
		return c
	}
	served := harness.Serve(t, command(program, "serve", "--config", m.Path("strake.toml")))
	conf := "[DEFAULT]\nhost = 127.0.0.1\nport = 8000\nis_secure = False\napi_name = eu-west-1\nemail = nobody@example.com\ntenant = none\n" +
		"user_id = none\ndisplay_name = none\naccess_key = none\nsecret_key = none\n[fixtures]\n[iam]\n[iam root]\n[iam alt root]\n"
	for _, user := range []string{"main", "alt", "tenant"} {
		var made struct {
			Key struct{ ID, Secret string } `json:"access_key"`
		}
		must(t, json.Unmarshal([]byte(output(t, command(program, "user", "create", user, "--policy", "ownbuckets", "--json"))), &made))
		id := output(t, command(*python, "-c", ownerID, made.Key.ID, made.Key.Secret))
		conf += fmt.Sprintf("[s3 %s]\ndisplay_name = %[1]s\nuser_id = %s\naccess_key = %s\nsecret_key = %s\n", user, id, made.Key.ID, made.Key.Secret)
	}
	must(t, os.WriteFile(m.Path("s3tests.conf"), []byte(conf), 0o600))
	log, err := os.Create(filepath.Join(dir, p.name+".log"))
	must(t, err)
	defer log.Close()
	pytest := command(*python, append([]string{"-m", "pytest", "-v", "--tb=short", "-p", "no:cacheprovider", "--timeout=600", "--junitxml", m.Path("junit.xml"), "-m", selection}, p.args...)...)
	pytest.Dir, pytest.Stdout, pytest.Stderr = *suite, log, log
	err = pytest.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); err != nil && (!ok || exit.ExitCode() != 1 && exit.ExitCode() != 5) { // 1: some failed; 5: none was selected
		t.Fatalf("pytest: %v: see %s", err, log.Name())
	}
	if err := served.Stop(); err != nil {
		t.Error(err)
	}
	return readJUnit(t, read(t, m.Path("junit.xml")))
}

// ownerID prints the id by which S3 knows the user of a key.
const ownerID = `import sys, boto3
client = boto3.client("s3", endpoint_url="http://127.0.0.1:8000", aws_access_key_id=sys.argv[1], aws_secret_access_key=sys.argv[2])
print(client.list_buckets()["Owner"]["ID"])`

func output(t *testing.T, c *exec.Cmd) string {
	t.Helper()
	var stderr strings.Builder
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", c, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	must(t, err)
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
