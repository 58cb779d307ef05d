package guides

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/strakefs/strake/test/servers"
)

// provide puts programs of MinIO on the PATH of m. The client must lie beside the server: mc is also a file manager.
func provide(m *machine, programs ...string) {
	m.t.Helper()
	server, err := exec.LookPath("minio")
	if err != nil {
		server = servers.Find(m.t, "minio.env/bin/minio")
	}
	dir := filepath.Dir(server)
	for _, name := range programs {
		m.run("ln -s " + filepath.Join(dir, name) + " ~/bin/" + name)
	}
}

// accessKey finds the id and the secret in the output of the command that made a key.
func accessKey(t *testing.T, out string) (id, key string) {
	t.Helper()
	m := regexp.MustCompile(`(?s)\b(SK[A-Z0-9]{18})\b.*?(?i:secret)[^\n]*?(\S{40})`).FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("there is no access key in:\n%s", out)
	}
	return m[1], m[2]
}

func TestS3(t *testing.T) {
	all := machines(t, "nas", "laptop")
	nas, laptop := all[0], all[1]
	provide(nas, "mc")
	provide(laptop, "mc")
	p := read(t, "guides/s3.md")
	nas.serve("strake serve")
	app, appSecret := accessKey(t, nas.run(p.sh("Turn S3 on and get a key")))
	for _, m := range all {
		m.run("mkdir -p ~/.mc/certs/CAs")
		m.write("~/.mc/certs/CAs/ca.pem", nas.run("cat /var/lib/strake/tls/ca.pem"))
	}
	laptop.run("mc alias set -- nas https://nas:7421 " + app + " " + appSecret + "; mc mb nas/photos; echo purr | mc pipe nas/photos/cat.jpg")
	nas.run("strake cat /photos/cat.jpg", "purr")

	nas.write("team.json", strings.Replace(p.next("Access policies", "json"), "192.168.1.0/24", "10.0.0.2/32", 1))
	carol, carolSecret := accessKey(t, nas.run(p.sh("Access policies")))
	for _, m := range all {
		m.run("mc alias set -- carol https://nas:7421 " + carol + " " + carolSecret)
	}
	laptop.run("mc cp README.md carol/builds/a; mc cp README.md carol/home/carol/notes; mc ls carol/home/carol/", "notes")
	laptop.run("! mc ls carol/home/", "no policy of carol allows s3:ListBucket")
	laptop.run("! mc cat carol/photos/cat.jpg", "Insufficient permissions")
	nas.run("! mc cat carol/builds/a", "Insufficient permissions")

	laptop.run("mc version enable nas/photos; echo hiss | mc pipe nas/photos/cat.jpg")
	p.skip("Keep versions and lock objects", "it needs the AWS CLI")
	nas.run("cp /var/lib/strake/tls/ca.pem .; TOKEN=$(cat /var/lib/strake/token)\n" + p.sh("Keep versions and lock objects"))
	laptop.run("mc version info nas/photos", "un-versioned")

	nas.run(strings.ReplaceAll(p.sh("Users and access keys"), "SKOLD", app))
	laptop.run("! mc ls nas/photos")
	for _, heading := range []string{"Use a client", "Expire objects, or move them to slower drives", "SSE-C", "Publish a website", "Get events"} {
		p.skip(heading, "it needs the AWS CLI")
	}
}

func TestREST(t *testing.T) {
	nas := machines(t, "nas")[0]
	p := borrow(t, "reference/rest.md")
	nas.serve("strake serve")
	nas.run("rm /var/lib/strake/token; echo purr >photo.jpg") // a recovered server has no token file
	nas.run(p.sh("Make a request"), `{"entries":[{"name":"photo.jpg"`)
}
